//! The table `[security]` of a namenode: that of every process, and the sources of logins.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use cairn_daemon::config::duration;
use cairn_identity::oidc::OidcSettings;
use cairn_identity::{KerberosSettings, Providers, ProxyUserSettings};
use cairn_protocol::config::{Auth, SecuritySettings, path};
use serde::Deserialize;

use super::{BadSetting, bad};

/// `deploy/config/namenode.toml` describes the keys.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NamenodeSecurity {
    /// The security mode.
    pub auth: Auth,
    /// The certificate of the cluster's CA.
    pub ca: PathBuf,
    /// This node's certificate.
    pub certificate: PathBuf,
    /// The key of that certificate.
    pub key: PathBuf,
    /// The directory of `dfs setup` or `dfs join`.
    pub machine: PathBuf,
    /// How long a login is valid, 2s to 168h. Default 1h.
    #[serde(with = "duration")]
    pub login_lifetime: Duration,
    /// The highest uid and gid of system accounts, which only an explicit rule maps to. Default 999.
    pub system_id_max: u32,
    /// Logins by Kerberos.
    pub kerberos: Option<KerberosSettings>,
    /// The services that may act for other users, by name.
    pub proxy_users: BTreeMap<String, ProxyUserSettings>,
    /// Logins by OpenID Connect.
    pub oidc: Vec<OidcSettings>,
}

impl Default for NamenodeSecurity {
    fn default() -> Self {
        Self {
            auth: Auth::default(),
            ca: PathBuf::new(),
            certificate: PathBuf::new(),
            key: PathBuf::new(),
            machine: PathBuf::new(),
            login_lifetime: Duration::from_secs(3600),
            system_id_max: 999,
            kerberos: None,
            proxy_users: BTreeMap::new(),
            oidc: Vec::new(),
        }
    }
}

impl NamenodeSecurity {
    /// The part that every process has.
    pub fn tls_settings(&self) -> SecuritySettings {
        SecuritySettings {
            auth: self.auth,
            ca: self.ca.clone(),
            certificate: self.certificate.clone(),
            key: self.key.clone(),
            machine: self.machine.clone(),
        }
    }

    pub(super) fn validate(&self) -> Result<(), BadSetting> {
        if self.auth != Auth::Tokens && (self.kerberos.is_some() || !self.oidc.is_empty()) {
            return Err(bad(
                "security.auth",
                "\"tokens\" if Kerberos or OIDC is configured",
                format!("{:?}", self.auth).to_lowercase(),
            ));
        }
        if !(2..=168 * 3600).contains(&self.login_lifetime.as_secs()) {
            return Err(bad(
                "security.login_lifetime",
                "2s to 168h",
                duration::display(self.login_lifetime),
            ));
        }
        Ok(())
    }

    /// Checks the keytab, the rules and the issuers of the namenode at `address`. Blocks.
    pub fn providers(&self, address: &str) -> anyhow::Result<Providers> {
        let Self {
            mut kerberos,
            proxy_users,
            mut oidc,
            ..
        } = self.clone();
        let files = oidc
            .iter_mut()
            .flat_map(|it| [&mut it.ca, &mut it.jwks_file, &mut it.client_secret_file])
            .flatten();
        for file in files.chain(kerberos.as_mut().map(|it| &mut it.keytab)) {
            *file = path::resolve(file.clone())?;
        }
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Ok(Providers::new(kerberos, proxy_users, oidc, host)?)
    }
}
