//! Who is believed, and what proves it: the table `[security]`, the same in namenodes, datanodes and clients.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::path::{BadPath, resolve};
use super::{ConfigError, MachineDirectory, text};
use crate::net::{Openness, Tls, TlsError};

/// Who is believed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Auth {
    /// The users of this machine, as the kernel names them. Other machines are refused.
    #[default]
    Local,
    /// Everybody, about who they are; nothing is encrypted.
    Simple,
    /// Nodes with a certificate of the cluster's CA and users with a token; everything is under TLS.
    Tokens,
}

/// Settings of security. All but `auth` need `auth = "tokens"`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct SecuritySettings {
    /// `local`: only this machine is served. `simple`: everybody is believed, nothing is encrypted. `tokens`: TLS on every port,
    /// certificates between namenodes and datanodes, tokens for users. The same in all processes of a cluster. Default `local`.
    pub auth: Auth,
    /// Certificate of the cluster's CA, from `dfs admin ca init`.
    pub ca: PathBuf,
    /// This node's certificate, from `dfs admin ca issue`. It is read again when it changes.
    pub certificate: PathBuf,
    /// The key of this node's certificate; only its owner may read it.
    pub key: PathBuf,
    /// The directory of `dfs setup` or `dfs join`, instead of the three files.
    #[serde(skip_serializing_if = "is_unset")]
    pub machine: PathBuf,
}

fn is_unset(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

/// What the files hold, all PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct SecurityFiles {
    /// Certificate of the CA.
    pub ca: Vec<u8>,
    /// Own certificate and its key.
    pub own: Option<(Vec<u8>, Vec<u8>)>,
    /// How far the cluster has been secured.
    pub openness: Openness,
}

impl SecurityFiles {
    /// The TLS settings that they make up.
    pub fn tls(&self) -> Result<Tls, TlsError> {
        Ok(Tls::new(&self.ca, self.own())?.with_openness(self.openness))
    }

    /// Own certificate and its key.
    pub fn own(&self) -> Option<(&[u8], &[u8])> {
        let own = self.own.as_ref();
        own.map(|(certificate, key)| (certificate.as_slice(), key.as_slice()))
    }
}

/// Settings that do not work. Says which file, and the way out.
#[derive(Debug, thiserror::Error)]
pub enum BadSecurity {
    /// A setting is missing.
    #[error("security.{key} is not set, and auth = \"tokens\" needs it; {way_out}")]
    Missing {
        /// The key in `[security]`.
        key: &'static str,
        /// What to do.
        way_out: &'static str,
    },
    /// A setting would be ignored.
    #[error("security.{key} is set, but {cause}")]
    Unused {
        /// The key in `[security]`.
        key: &'static str,
        /// Why it would have no effect.
        cause: &'static str,
    },
    /// The machine's state cannot be read.
    #[error("security.machine: {0}; {FROM_JOIN}")]
    Machine(ConfigError),
    /// A path cannot be understood.
    #[error("security.{key}: {source}")]
    Path {
        /// The key in `[security]`.
        key: &'static str,
        /// Why.
        source: BadPath,
    },
    /// A file cannot be read.
    #[error("security.{key}: {}: {source}; {way_out}", path.display())]
    Unreadable {
        /// The key in `[security]`.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
        /// What to do.
        way_out: &'static str,
    },
    /// Others than its owner may read the key.
    #[error("security.key: others may read {}: chmod 600 it, and issue a new one if they may have done so", path.display())]
    OpenKey {
        /// The file.
        path: PathBuf,
    },
}

const FROM_INIT: &str =
    "every node and client needs a readable copy of the one that `dfs admin ca init` created";
const FROM_ISSUE: &str = "`dfs admin ca issue` creates it for each node";

const FROM_JOIN: &str = "`sudo dfs setup` or `sudo dfs join` creates it";

impl SecuritySettings {
    /// The directory of a joined machine, if that is set.
    pub fn machine(&self) -> Option<MachineDirectory> {
        (!is_unset(&self.machine)).then(|| MachineDirectory(self.machine.clone()))
    }

    /// Fails if a credential is set that would not be used.
    pub fn check(&self) -> Result<(), BadSecurity> {
        let files = [
            ("ca", &self.ca),
            ("certificate", &self.certificate),
            ("key", &self.key),
        ];
        let file = files.iter().find(|it| !is_unset(it.1)).map(|it| it.0);
        let unused = |key, cause| Err(BadSecurity::Unused { key, cause });
        match (file, self.machine().map(|_| "machine")) {
            (Some(key), _) | (_, Some(key)) if self.auth != Auth::Tokens => unused(
                key,
                "only auth = \"tokens\" uses it: set that, or remove the path",
            ),
            (Some(key), Some(_)) => unused(key, "security.machine provides it: remove one of them"),
            _ => Ok(()),
        }
    }

    /// What a namenode or datanode needs; `None` without tokens. Reads the files, which may block.
    pub fn read_for_node(&self) -> Result<Option<SecurityFiles>, BadSecurity> {
        self.check()?;
        if self.auth != Auth::Tokens {
            return Ok(None);
        }
        let (ca, openness) = self.read_trust()?;
        let own = match self.machine() {
            Some(it) => read_identity(&it.certificate(), &it.key(), FROM_JOIN)?,
            None => read_identity(&self.certificate, &self.key, FROM_ISSUE)?,
        };
        Ok(Some(SecurityFiles {
            ca,
            own: Some(own),
            openness,
        }))
    }

    /// What a client needs: the CA, and a certificate only if it is an operator's. `None` without
    /// tokens, and until all namenodes of a cluster that is being secured speak TLS.
    pub fn read_for_client(&self) -> Result<Option<SecurityFiles>, BadSecurity> {
        if self.auth != Auth::Tokens {
            return self.check().map(|()| None);
        }
        let (ca, openness) = self.read_trust()?;
        let own = (!is_unset(&self.certificate))
            .then(|| read_identity(&self.certificate, &self.key, FROM_ISSUE))
            .transpose()?;
        Ok((openness != Openness::Open).then_some(SecurityFiles { ca, own, openness }))
    }

    fn read_trust(&self) -> Result<(Vec<u8>, Openness), BadSecurity> {
        let Some(machine) = self.machine() else {
            return Ok((read("ca", &self.ca, FROM_INIT)?, Openness::Closed));
        };
        let state = machine.state().map_err(BadSecurity::Machine)?;
        Ok((read("machine", &machine.ca(), FROM_JOIN)?, state.openness))
    }
}

/// A certificate, and its key, which other users must not be able to read. May block.
pub fn read_identity(
    certificate: &Path,
    key: &Path,
    way_out: &'static str,
) -> Result<(Vec<u8>, Vec<u8>), BadSecurity> {
    Ok((
        read("certificate", certificate, way_out)?,
        read_key(key, way_out)?,
    ))
}

fn read(key: &'static str, path: &Path, way_out: &'static str) -> Result<Vec<u8>, BadSecurity> {
    if path.as_os_str().is_empty() {
        return Err(BadSecurity::Missing { key, way_out });
    }
    let path = resolved(key, path)?;
    text::read(&path).map_err(|source| BadSecurity::Unreadable {
        key,
        path,
        source,
        way_out,
    })
}

/// Paths are resolved when they are used, because they come from files, options and variables.
fn resolved(key: &'static str, path: &Path) -> Result<PathBuf, BadSecurity> {
    resolve(path.to_path_buf()).map_err(|source| BadSecurity::Path { key, source })
}

/// Whether a file with this owner and mode may hold a key or a token. Only root may share one with a group,
/// and only for reading: that is how Kubernetes gives a Secret to a pod with an `fsGroup`.
pub fn may_hold_secret(owner: u32, mode: u32) -> bool {
    let forbidden = if owner == 0 { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

fn read_key(path: &Path, way_out: &'static str) -> Result<Vec<u8>, BadSecurity> {
    use std::os::unix::fs::MetadataExt;
    let path = &resolved("key", path)?;
    let key = read("key", path, way_out)?;
    if std::fs::metadata(path).is_ok_and(|it| !may_hold_secret(it.uid(), it.mode())) {
        return Err(BadSecurity::OpenKey {
            path: path.to_path_buf(),
        });
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::path::PathBuf;

    use super::{Auth, SecuritySettings, may_hold_secret};

    #[test]
    fn only_root_may_let_a_group_read_a_secret() {
        for (mode, of_root, of_user) in [
            (0o600, true, true),
            (0o440, true, false),
            (0o640, true, false),
            (0o660, false, false),
            (0o604, false, false),
        ] {
            assert_eq!(may_hold_secret(0, mode), of_root, "{mode:o}");
            assert_eq!(may_hold_secret(1000, mode), of_user, "{mode:o}");
        }
    }

    #[test]
    fn what_is_missing_is_named_with_the_way_out() {
        let mut settings = SecuritySettings::default();
        assert!(settings.read_for_node().unwrap().is_none());
        assert!(settings.read_for_client().unwrap().is_none());
        settings.auth = Auth::Tokens;
        let text = settings.read_for_client().err().unwrap().to_string();
        assert!(
            text.contains("security.ca") && text.contains("dfs admin ca init"),
            "{text}"
        );
        settings.ca = PathBuf::from("/nowhere/ca.pem");
        let text = settings.read_for_node().err().unwrap().to_string();
        assert!(text.contains("/nowhere/ca.pem: No such file"), "{text}");
    }

    #[test]
    fn certificates_without_tokens_are_refused() {
        for auth in [Auth::Local, Auth::Simple] {
            let settings = SecuritySettings {
                auth,
                ca: "/etc/cairn/ca.pem".into(),
                ..SecuritySettings::default()
            };
            for read in [settings.read_for_node(), settings.read_for_client()] {
                let text = read.err().unwrap().to_string();
                assert!(text.contains("only auth = \"tokens\" uses it"), "{text}");
            }
        }
    }

    #[test]
    fn a_certificate_may_be_named_by_a_url_and_have_a_byte_order_mark() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("ca.pem");
        std::fs::write(&file, "\u{feff}ca").unwrap();
        let settings = SecuritySettings {
            auth: Auth::Tokens,
            ca: format!("file://{}", file.display()).into(),
            ..SecuritySettings::default()
        };
        assert_eq!(settings.read_for_client().unwrap().unwrap().ca, b"ca");
    }

    #[test]
    fn a_key_that_others_may_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, mode| {
            let path = directory.path().join(name);
            std::fs::write(&path, name).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            path
        };
        let mut settings = SecuritySettings {
            auth: Auth::Tokens,
            ca: file("ca", 0o644),
            certificate: file("certificate", 0o644),
            key: file("key", 0o644),
            ..SecuritySettings::default()
        };
        let text = settings.read_for_node().err().unwrap().to_string();
        assert!(text.contains("chmod 600"), "{text}");
        settings.key = file("key2", 0o600);
        let files = settings.read_for_node().unwrap().unwrap();
        assert_eq!(files.ca, b"ca");
        assert_eq!(
            files.own.unwrap(),
            (b"certificate".to_vec(), b"key2".to_vec())
        );
    }
}
