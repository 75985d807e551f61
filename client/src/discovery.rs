//! Finds the cluster and the credentials as `dfs` does. The first of these that names namenodes
//! counts:
//!
//! 1. [`Overrides`], such as command-line options;
//! 2. `CAIRN_CLUSTER`;
//! 3. `cairn/cluster.toml` in `XDG_CONFIG_HOME` or `~/.config`, then in `/etc`;
//! 4. `127.0.0.1:9000`, where `dfs up` listens. [`local_namenode`] also tries its other ports.
//!
//! The credentials in a file apply only if the namenodes come from that file, so they never reach
//! another cluster. The synchronous functions read small local files, and may block.

mod local;

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cairn_protocol::config::address::{self, Purpose};
use cairn_protocol::config::{self, Auth, SecuritySettings, TracingSettings};
use cairn_protocol::messages::common::Caller;
use cairn_protocol::net::Tls;
use cairn_protocol::user_token::UserToken;
use serde::Deserialize;

pub use self::local::local_namenode;
use crate::config::ClusterConfig;

/// The port of a namenode whose address has none.
pub const DEFAULT_PORT: u16 = 9000;

/// A setting that cannot be used. The message names the setting and the cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DiscoveryError(String);

type Result<T> = std::result::Result<T, DiscoveryError>;

fn bad(cause: impl std::fmt::Display) -> DiscoveryError {
    DiscoveryError(cause.to_string())
}

/// Settings that take precedence over `cluster.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `host[:port]` of namenodes. Variable: `CAIRN_CLUSTER`, with commas.
    pub namenodes: Vec<String>,
    /// The cluster's CA certificate, which enables TLS. Variable: `CAIRN_CA`.
    pub ca: Option<PathBuf>,
    /// A file with a token, used instead of `CAIRN_TOKEN`. Variable: `CAIRN_TOKEN_FILE`.
    pub token_file: Option<PathBuf>,
    /// An operator's certificate. Variable: `CAIRN_CERTIFICATE`.
    pub certificate: Option<PathBuf>,
    /// The key of that certificate. Variable: `CAIRN_KEY`.
    pub key: Option<PathBuf>,
    /// Present no certificate, wherever one is configured.
    pub token_only: bool,
}

/// Where the addresses of the namenodes came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// [`Overrides`] or `CAIRN_CLUSTER`.
    Override,
    /// This `cluster.toml`.
    File(PathBuf),
    /// Nothing is configured.
    Default,
}

/// A cluster's addresses, and the names of the files with the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// `host:port` of at least one namenode.
    pub namenodes: Vec<String>,
    /// Where they came from.
    pub source: Source,
    /// The table `[tracing]` of the file. The library itself exports no traces.
    pub tracing: TracingSettings,
    security: SecuritySettings,
    token_file: Option<PathBuf>,
    /// The token file is an override, so it takes precedence over `CAIRN_TOKEN`.
    is_token_file_override: bool,
    /// It has a file of its own, so `CAIRN_TOKEN` belongs to another cluster.
    is_named: bool,
}

/// `cluster.toml`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterFile {
    namenodes: Vec<String>,
    #[serde(default)]
    security: SecuritySettings,
    #[serde(default)]
    token_file: Option<PathBuf>,
    #[serde(default)]
    tracing: TracingSettings,
}

impl ClusterConfig {
    /// The cluster and credentials that `dfs` would use, for the user who runs this process: see
    /// [`crate::discovery`]. `CAIRN_USER` is not read; set `caller` instead. May block.
    pub fn from_environment() -> Result<Self> {
        let cluster = Overrides::default().or_variables(variable).find()?;
        cluster.secure(Self {
            host: host_name(),
            ..Self::new(cluster.namenodes.clone(), process_caller())
        })
    }
}

impl Overrides {
    /// Fills what is not set from environment variables, which `variable` looks up.
    #[must_use]
    pub fn or_variables(mut self, variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let path = |name| variable(name).map(PathBuf::from);
        if self.namenodes.is_empty() {
            let all = variable("CAIRN_CLUSTER").unwrap_or_default();
            let all = all.to_string_lossy();
            let several = all.split(',').filter(|one| !one.is_empty());
            self.namenodes = several.map(str::to_owned).collect();
        }
        self.ca = self.ca.or_else(|| path("CAIRN_CA"));
        self.token_file = self.token_file.or_else(|| path("CAIRN_TOKEN_FILE"));
        // A certificate from the environment or a file may do far more than the chosen token.
        let has_token = self.token_file.is_some() || variable("CAIRN_TOKEN").is_some();
        self.token_only |= has_token && self.certificate.is_none();
        if !self.token_only {
            self.certificate = self.certificate.or_else(|| path("CAIRN_CERTIFICATE"));
            self.key = self.key.or_else(|| path("CAIRN_KEY"));
        }
        self
    }

    /// The cluster that these settings, a file or the default name.
    pub fn find(self) -> Result<Cluster> {
        self.find_in(&config_files())
    }

    fn find_in(self, files: &[PathBuf]) -> Result<Cluster> {
        let (file, source) = locate(&self.namenodes, files)?;
        let mut security = match self.ca {
            Some(ca) => SecuritySettings {
                auth: Auth::Tokens,
                ca,
                ..SecuritySettings::default()
            },
            None => file.security,
        };
        match (self.certificate, self.key) {
            _ if self.token_only => (security.certificate, security.key) = Default::default(),
            (Some(_), Some(_)) if security.auth != Auth::Tokens => {
                return Err(bad(
                    "a certificate is set, but no CA: give the cluster's CA with --ca or CAIRN_CA, or unset the certificate",
                ));
            }
            (Some(certificate), Some(key)) => {
                (security.certificate, security.key) = (certificate, key);
            }
            (None, None) => {}
            _ => {
                return Err(bad(
                    "a certificate (CAIRN_CERTIFICATE) and its key (CAIRN_KEY) must be set together",
                ));
            }
        }
        Ok(Cluster {
            namenodes: file.namenodes,
            source,
            tracing: file.tracing,
            security,
            is_token_file_override: self.token_file.is_some(),
            is_named: false,
            token_file: self.token_file.or(file.token_file),
        })
    }
}

/// The settings of the first source that names namenodes, with complete addresses.
fn locate(named: &[String], files: &[PathBuf]) -> Result<(ClusterFile, Source)> {
    let mut file = ClusterFile::default();
    if !named.is_empty() {
        file.namenodes = addresses(named)
            .map_err(|cause| bad(format_args!("--cluster or CAIRN_CLUSTER: {cause}")))?;
        return Ok((file, Source::Override));
    }
    let Some(path) = files.iter().find(|path| path.exists()) else {
        file.namenodes = vec![format!("127.0.0.1:{DEFAULT_PORT}")];
        return Ok((file, Source::Default));
    };
    file = config::load(path).map_err(bad)?;
    if let Some(machine) = file.security.machine() {
        file.namenodes = machine.state().map_err(bad)?.namenodes;
    }
    file.namenodes = addresses(&file.namenodes)
        .map_err(|cause| bad(format_args!("namenodes in {}: {cause}", path.display())))?;
    Ok((file, Source::File(path.clone())))
}

impl Cluster {
    /// The cluster of `cairn/clusters/NAME.toml`, which has the format of `cluster.toml` and is looked
    /// for in the same directories. No option or variable applies to it.
    pub fn named(name: &str) -> Result<Self> {
        let is_valid = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
        if name.is_empty() || name.starts_with('.') || !name.chars().all(is_valid) {
            return Err(bad(format_args!(
                "{name:?} is not the name of a cluster: use letters, digits, `.`, `_` and `-`, and put its addresses into clusters/NAME.toml"
            )));
        }
        let beside = |file: &PathBuf| file.with_file_name(format!("clusters/{name}.toml"));
        let files: Vec<PathBuf> = config_files().iter().map(beside).collect();
        let cluster = Overrides::default().find_in(&files)?;
        if cluster.source == Source::Default {
            let files = Vec::from_iter(files.iter().map(|it| it.display().to_string()));
            return Err(bad(format_args!(
                "no cluster is named `{name}`: describe it in {}",
                files.join(" or ")
            )));
        }
        Ok(Self {
            is_named: true,
            ..cluster
        })
    }

    /// Reads the credentials into `config`, if the cluster needs any.
    pub fn secure(&self, config: ClusterConfig) -> Result<ClusterConfig> {
        let Some(tls) = self.tls()? else {
            if self.has_credentials() && self.security.machine().is_none() {
                return Err(bad(
                    "a token is set, but no CA, and a token is sent only over TLS: give the cluster's CA with --ca or CAIRN_CA, or unset the token",
                ));
            }
            return Ok(config);
        };
        let machine = self.security.machine().filter(|_| !self.has_credentials());
        Ok(ClusterConfig {
            tls: Some(tls),
            agent: machine.map(|it| it.socket()),
            token: self.token()?,
            ..config
        })
    }

    /// Reads the certificates; `None` if the cluster has no TLS. A long-running program follows a
    /// change of the CA by passing the result to [`Tls::renew`] now and then.
    pub fn tls(&self) -> Result<Option<Tls>> {
        let files = self.security.read_for_client().map_err(bad)?;
        let tls = files.map(|files| files.tls()).transpose();
        tls.map_err(|cause| bad(format_args!("[security]: {cause}")))
    }

    /// The same with absolute paths of the certificates, for a program that changes its directory.
    #[must_use]
    pub fn with_absolute_paths(mut self) -> Self {
        for path in [
            &mut self.security.ca,
            &mut self.security.certificate,
            &mut self.security.key,
            &mut self.security.machine,
        ] {
            if let Ok(Ok(absolute)) = config::path::resolve(path.clone()).map(std::path::absolute) {
                *path = absolute;
            }
        }
        self
    }

    /// Where `dfs login` stores the token for this cluster; `None` without a home directory.
    pub fn login_file(&self) -> Option<PathBuf> {
        let path = |name| {
            variable(name)
                .map(PathBuf::from)
                .filter(|it| it.is_absolute())
        };
        let state = path("XDG_STATE_HOME").or_else(|| Some(path("HOME")?.join(".local/state")))?;
        Some(state.join(format!(
            "cairn/logins/{}.token",
            self.namenodes.iter().min()?
        )))
    }

    /// Whether a token or a certificate is configured. Either takes precedence over a login.
    pub fn has_credentials(&self) -> bool {
        self.token_file.is_some()
            || self.token_variable().is_some()
            || !self.security.certificate.as_os_str().is_empty()
    }

    fn token_variable(&self) -> Option<OsString> {
        variable("CAIRN_TOKEN").filter(|_| !self.is_named)
    }

    fn token(&self) -> Result<Option<UserToken>> {
        if !self.has_credentials() {
            return self
                .login_file()
                .filter(|it| it.exists())
                .as_deref()
                .map(read_token)
                .transpose();
        }
        let text = self
            .token_variable()
            .filter(|_| !self.is_token_file_override);
        let Some(text) = text else {
            return self.token_file.as_deref().map(read_token).transpose();
        };
        // `$(cat FILE)` keeps a byte order mark.
        let token = text
            .to_string_lossy()
            .trim_start_matches('\u{feff}')
            .parse();
        token
            .map(Some)
            .map_err(|cause| bad(format_args!("CAIRN_TOKEN: {cause}")))
    }
}

/// The token in a file that other users cannot read.
fn read_token(path: &Path) -> Result<UserToken> {
    let path = config::path::resolve(path.to_path_buf())
        .map_err(|cause| bad(format_args!("token file: {cause}")))?;
    let name = path.display();
    let unreadable = |cause| bad(format_args!("read the token in {name}: {cause}"));
    let file = File::open(&path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    // The mode of a pipe from a shell means nothing.
    if metadata.is_file() && !config::may_hold_secret(metadata.uid(), metadata.mode()) {
        return Err(bad(format_args!(
            "the token in {name} can be read by others, who could use it: chmod 600 {name}"
        )));
    }
    let text = config::text::read_from(file).map_err(unreadable)?;
    let token = String::from_utf8_lossy(&text).parse();
    token.map_err(|cause| bad(format_args!("token in {name}: {cause}")))
}

/// The user and groups of this process.
pub fn process_caller() -> Caller {
    let groups = rustix::process::getgroups().unwrap_or_default();
    Caller {
        uid: rustix::process::getuid().as_raw(),
        gid: rustix::process::getgid().as_raw(),
        groups: groups.into_iter().map(|group| group.as_raw()).collect(),
        ..Caller::default()
    }
}

/// The name of this machine; empty if it is unknown.
pub fn host_name() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    host.trim().to_owned()
}

/// `host:port`, the port being 9000 if there is none.
pub fn addresses(texts: &[String]) -> Result<Vec<String>> {
    let texts: Vec<&str> = texts
        .iter()
        .map(|text| text.trim())
        .filter(|text| !text.is_empty())
        .collect();
    if texts.is_empty() {
        return Err(bad(
            "no address: write host:port, or a comma-separated list",
        ));
    }
    texts.into_iter().map(address).collect()
}

fn address(text: &str) -> Result<String> {
    // As /etc/fstab has it for NFS: the whole of it.
    let text = text.strip_suffix(":/").unwrap_or(text);
    if text.contains(":/") && !text.contains("://") {
        return Err(bad(format_args!(
            "`{text}` is not host:port. Only the whole cluster can be mounted, as `cairn:/`; `mount --bind` shows a part of it elsewhere"
        )));
    }
    let (host, port) = address::split(text).map_err(bad)?;
    let complete = format!("{host}:{}", port.unwrap_or(DEFAULT_PORT));
    address::check(&complete, Purpose::Connect).map_err(bad)?;
    Ok(complete)
}

/// A variable that is set, and to something.
fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The user's file, then the machine's.
fn config_files() -> Vec<PathBuf> {
    let path = |name| variable(name).map(PathBuf::from);
    let user = path("XDG_CONFIG_HOME").or_else(|| path("HOME").map(|home| home.join(".config")));
    let user = user.map(|directory| directory.join("cairn/cluster.toml"));
    // A path that is refused does not exist.
    let user = user.and_then(|file| config::path::resolve(file).ok());
    user.into_iter()
        .chain([Path::new("/etc/cairn/cluster.toml").to_path_buf()])
        .collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::path::PathBuf;

    use super::{Cluster, Overrides, Result, Source, address, addresses, read_token};

    fn find_in(namenodes: &[String], files: &[PathBuf]) -> Result<Cluster> {
        let namenodes = namenodes.to_vec();
        Overrides {
            namenodes,
            ..Overrides::default()
        }
        .find_in(files)
    }

    #[test]
    fn addresses_get_the_default_port() {
        assert_eq!(address("a").unwrap(), "a:9000");
        assert_eq!(address("a:1").unwrap(), "a:1");
        assert_eq!(address("[::1]:5").unwrap(), "[::1]:5");
        assert_eq!(address("[::1]").unwrap(), "[::1]:9000");
        for bad in [
            "",
            ":1",
            "a:",
            "a:0",
            "a:99999",
            "::1",
            "hdfs://a:1",
            "a b:1",
            "a,b",
            "9000",
            "a:1/",
        ] {
            assert!(address(bad).is_err(), "{bad}");
        }
        let several = ["a:1".to_owned(), " b ".to_owned(), String::new()];
        assert_eq!(addresses(&several).unwrap(), ["a:1", "b:9000"]);
    }

    #[test]
    fn the_first_that_says_something_counts() {
        let directory = tempfile::tempdir().unwrap();
        let (user, machine) = (
            directory.path().join("user.toml"),
            directory.path().join("machine.toml"),
        );
        let files = [user.clone(), machine.clone()];
        assert_eq!(find_in(&[], &files).unwrap().namenodes[0], "127.0.0.1:9000");
        std::fs::write(&machine, "namenodes = [\"m\"]").unwrap();
        assert_eq!(find_in(&[], &files).unwrap().namenodes, ["m:9000"]);
        std::fs::write(&user, "namenodes = [\"u:1\", \"v:2\"]").unwrap();
        let found = find_in(&[], &files).unwrap();
        assert_eq!(found.namenodes, ["u:1", "v:2"]);
        assert_eq!(found.source, Source::File(user));
        let asked = find_in(&["x:3".to_owned()], &files).unwrap();
        assert_eq!(
            (asked.namenodes, asked.source),
            (vec!["x:3".to_owned()], Source::Override)
        );
    }

    #[test]
    fn a_bad_file_is_named_and_not_passed_over() {
        let directory = tempfile::tempdir().unwrap();
        let file: PathBuf = directory.path().join("cluster.toml");
        std::fs::write(&file, "namenode = \"a\"").unwrap();
        let error = find_in(&[], std::slice::from_ref(&file)).unwrap_err();
        assert!(
            format!("{error:#}").contains("unknown field `namenode`"),
            "{error:#}"
        );
        std::fs::write(&file, "namenodes = []").unwrap();
        let error = find_in(&[], std::slice::from_ref(&file)).unwrap_err();
        assert!(
            format!("{error:#}").contains("cluster.toml: no address"),
            "{error:#}"
        );
    }

    #[test]
    fn the_credentials_in_a_file_are_only_for_its_own_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let files = [directory.path().join("cluster.toml")];
        let text = "namenodes = ['a']\ntoken_file = 't'\n[security]\ncertificate = 'c'\nkey = 'k'";
        std::fs::write(&files[0], text).unwrap();
        let find = |overrides: Overrides, name: &str, value: &str| {
            let variable = |asked: &str| (asked == name).then(|| value.into());
            overrides.or_variables(variable).find_in(&files)
        };
        let credentials = |found: Cluster| (found.token_file, found.security.key);
        let own = find(Overrides::default(), "", "").unwrap();
        assert_eq!(credentials(own), (Some("t".into()), "k".into()));
        let other = find(Overrides::default(), "CAIRN_CLUSTER", "b,c:1").unwrap();
        assert_eq!(other.namenodes, ["b:9000", "c:1"]);
        assert_eq!(credentials(other), (None, "".into()));
        let chosen = Overrides {
            token_file: Some("mine".into()),
            ..Overrides::default()
        };
        let chosen = find(chosen, "CAIRN_KEY", "x").unwrap();
        assert_eq!(credentials(chosen), (Some("mine".into()), "".into()));
        assert!(find(Overrides::default(), "CAIRN_KEY", "x").is_err());
    }

    #[test]
    fn a_token_file_that_others_can_read_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file()
            .set_permissions(PermissionsExt::from_mode(0o644))
            .unwrap();
        let error = read_token(file.path()).unwrap_err().to_string();
        assert!(error.contains("chmod 600"), "{error}");
    }
}
