//! The files of the cluster's certificate authority: `ca.pem` and `ca.key` in a directory, and what is issued with them.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use cairn_daemon::Clock;
use cairn_daemon::authority::{Authority, Issued};
use cairn_protocol::config;
use cairn_protocol::net::Role;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Certificate and key of the authority in its directory.
pub(crate) fn authority_files(directory: &Path) -> (PathBuf, PathBuf) {
    (directory.join("ca.pem"), directory.join("ca.key"))
}

/// A new authority in `directory`, which is made if need be. One that is there is left alone: what it issued would be worthless.
pub fn init(directory: &Path, name: &str, days: u32) -> anyhow::Result<PathBuf> {
    let (certificate, key) = authority_files(directory);
    for path in [&certificate, &key] {
        if path.exists() {
            bail!(
                "{} exists: a new CA would invalidate every certificate that it issued; move it away to replace it",
                path.display()
            );
        }
    }
    fs::create_dir_all(directory).with_context(|| format!("make {}", directory.display()))?;
    let made = Authority::create(name, DAY * days, &Clock::system()).context("create a CA")?;
    write_key(&key, &made.key)?;
    write(&certificate, &made.certificate, 0o644)?;
    Ok(certificate)
}

/// Whether `directory` holds a usable authority.
pub fn exists(directory: &Path) -> bool {
    load(directory).is_ok()
}

/// Copies the authority's certificate and revocation list, but not its key, to `out`.
pub fn copy_certificate(authority: &Path, out: &Path) -> anyhow::Result<()> {
    let (_, text) = load(authority)?;
    write(&authority_files(out).0, &text, 0o644)
}

/// What a new certificate shall say.
pub struct Request<'a> {
    /// Whom it is about, and how its files are called.
    pub name: &'a str,
    /// What its holder may act as.
    pub roles: &'a [Role],
    /// Host names and addresses.
    pub hosts: &'a [String],
    /// How long it is valid.
    pub days: u32,
}

/// A certificate and its key, as `NAME.pem` and `NAME.key` in `out`; those that are there are replaced: a renewal.
pub fn issue(
    authority: &Path,
    out: &Path,
    request: &Request<'_>,
) -> anyhow::Result<(PathBuf, PathBuf)> {
    let name = request.name;
    if name.is_empty() || name.len() > 64 || name.contains(['/', '\0']) || name == "ca" {
        bail!("`{name}` is not a valid name: use 1 to 64 bytes without a slash, other than `ca`");
    }
    let (loaded, _) = load(authority)?;
    let roles = request.roles.iter().map(|role| role.dns_name().to_owned());
    let names = request.hosts.iter().cloned().chain(roles).collect();
    let issued: Issued = loaded
        .issue(name, names, DAY * request.days, &Clock::system())
        .with_context(|| format!("issue a certificate for {name}"))?;
    fs::create_dir_all(out).with_context(|| format!("make {}", out.display()))?;
    let (certificate, key) = (
        out.join(format!("{name}.pem")),
        out.join(format!("{name}.key")),
    );
    write_key(&key, &issued.key)?;
    write(&certificate, &issued.certificate, 0o644)?;
    Ok((certificate, key))
}

/// Puts certificates on the list in the CA's file, which is what all nodes have. Its path.
pub fn revoke(authority: &Path, certificates: &[PathBuf]) -> anyhow::Result<PathBuf> {
    let (loaded, mut text) = load(authority)?;
    for path in certificates {
        let read = config::text::read(path);
        let read = read.with_context(|| format!("read {}", path.display()))?;
        let revoked = loaded.revoke(&text, &read, &Clock::system());
        text = revoked.with_context(|| format!("revoke {}", path.display()))?;
    }
    let (file, _) = authority_files(authority);
    write(&file, &text, 0o644)?;
    Ok(file)
}

/// The authority in its directory, and the text of its `ca.pem`.
fn load(directory: &Path) -> anyhow::Result<(Authority, String)> {
    let (certificate, key) = authority_files(directory);
    let read = |path: &Path| {
        config::text::read_to_string(path).with_context(|| {
            format!(
                "read {}; run this where `dfs admin ca init` created it",
                path.display()
            )
        })
    };
    let text = read(&certificate)?;
    let loaded = Authority::load(&text, &read(&key)?);
    let loaded = loaded.with_context(|| format!("CA in {}", directory.display()))?;
    Ok((loaded, text))
}

/// A secret, for its owner alone.
pub fn write_key(path: &Path, text: &(impl AsRef<[u8]> + ?Sized)) -> anyhow::Result<()> {
    write(path, text, 0o600)
}

/// Replaces the file as a whole: a process that reads it anew sees the old or the new one.
pub(crate) fn write(
    path: &Path,
    text: &(impl AsRef<[u8]> + ?Sized),
    mode: u32,
) -> anyhow::Result<()> {
    // A name that is nobody's: `ada.new` beside `ada.token` could be.
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{:016x}.new", rand::random::<u64>()));
    let temporary = PathBuf::from(temporary);
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&temporary)
        .and_then(|mut file| {
            // The umask must not hide a CA's certificate from the users.
            file.set_permissions(fs::Permissions::from_mode(mode))?;
            file.write_all(text.as_ref())?;
            file.sync_all()
        })
        .and_then(|()| fs::rename(&temporary, path));
    if written.is_err() {
        // It may not even have been made.
        let _ = fs::remove_file(&temporary);
    }
    written.with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::path::{Path, PathBuf};

    use cairn_daemon::authority::describe;
    use cairn_protocol::net::{self, Role, Tls};

    use super::{Request, init, issue, revoke};

    #[test]
    fn what_is_issued_works_and_its_key_is_private() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let ca = init(path, "Cairn CA", 10).unwrap();
        let again = init(path, "Cairn CA", 10).unwrap_err().to_string();
        assert!(again.contains("ca.pem exists"), "{again}");
        let request = Request {
            name: "nn1",
            roles: &[Role::Namenode],
            hosts: &["nn1.example".to_owned()],
            days: 5,
        };
        let (certificate, key) = issue(path, path, &request).unwrap();
        for secret in [&key, &path.join("ca.key")] {
            let mode = std::fs::metadata(secret).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{}", secret.display());
        }
        let read = |path: &std::path::Path| std::fs::read(path).unwrap();
        let said = describe(&read(&certificate)).unwrap();
        assert_eq!(said.names, ["nn1.example", Role::Namenode.dns_name()]);
        assert!(Tls::node(&read(&ca), &read(&certificate), &read(&key)).is_ok());
        // A renewal replaces both, and nothing else.
        let (beside, count) = (path.join("nn1.new"), 5);
        std::fs::write(&beside, "mine").unwrap();
        let before = read(&key);
        issue(path, path, &request).unwrap();
        assert_ne!(before, read(&key));
        assert_eq!(read(&beside), b"mine");
        assert_eq!(std::fs::read_dir(path).unwrap().count(), count);
        let bad = Request {
            name: "a/b",
            ..request
        };
        assert!(issue(path, path, &bad).is_err());
    }

    #[tokio::test]
    async fn whoever_has_the_list_refuses_what_is_revoked() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let ca = init(path, "Cairn CA", 10).unwrap();
        let read = |path: &Path| std::fs::read(path).unwrap();
        let node = |name| {
            let request = Request {
                name,
                roles: &[Role::Datanode],
                hosts: &["127.0.0.1".to_owned()],
                days: 5,
            };
            issue(path, path, &request).unwrap()
        };
        let (good, stolen) = (node("good"), node("stolen"));
        // Each reads the CA's file when it starts.
        let start = |(certificate, key): &(PathBuf, PathBuf)| {
            Tls::node(&read(&ca), &read(certificate), &read(key)).unwrap()
        };
        let meet = async |listening: &Tls, dialling: &Tls| {
            let listener = net::listen("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let dialled = async {
                let stream = net::connect(&address).await.unwrap();
                dialling.connect(&address, stream).await
            };
            let accepted = async { listening.accept(listener.accept().await.unwrap().0).await };
            let (dialled, accepted) = tokio::join!(dialled, accepted);
            (dialled.is_ok(), accepted.is_ok())
        };
        let thief = start(&stolen);
        assert_eq!(meet(&start(&good), &thief).await, (true, true));
        assert_eq!(revoke(path, &[stolen.0]).unwrap(), ca);
        let knows = start(&good);
        assert!(!meet(&knows, &thief).await.1, "it is let in");
        assert!(!meet(&thief, &knows).await.0, "it is believed");
        assert_eq!(meet(&knows, &start(&good)).await, (true, true));
        let strange = path.join("ca.key");
        assert!(revoke(path, &[strange]).is_err());
    }
}
