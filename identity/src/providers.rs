//! The sources of identities that one namenode trusts.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::{Result, refused, setting};
use crate::oidc::{Issuer, OidcSettings, claimed_issuer};
use crate::{Kerberos, KerberosSettings, ProxyUser, ProxyUserSettings};

/// An authenticated user, before the name is resolved to ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The Kerberos principal, or the URL of the issuer.
    pub subject: String,
    /// The user's name in the cluster.
    pub user: String,
    /// The groups that the issuer asserts.
    pub groups: Vec<String>,
    /// The principal is listed in `superusers`.
    pub is_superuser: bool,
}

/// Kerberos, proxy users and OIDC issuers. The default has none.
#[derive(Debug, Default)]
pub struct Providers {
    kerberos: Option<Arc<Kerberos>>,
    proxy_users: BTreeMap<String, ProxyUser>,
    issuers: Vec<Issuer>,
}

impl Providers {
    /// Checks the settings and their files, without using the network. Blocks.
    pub fn new(
        kerberos: Option<KerberosSettings>,
        proxy_users: BTreeMap<String, ProxyUserSettings>,
        issuers: Vec<OidcSettings>,
        host: &str,
    ) -> Result<Self> {
        let mut providers = Self::default();
        if let Some(settings) = kerberos {
            providers.kerberos = Some(Arc::new(Kerberos::new(settings, host)?));
        } else if !proxy_users.is_empty() {
            return Err(setting("proxy_users", "needs [security.kerberos]"));
        }
        for (name, settings) in proxy_users {
            let proxy = ProxyUser::new(&name, settings)?;
            providers.proxy_users.insert(name, proxy);
        }
        for settings in issuers {
            if providers.issuer(&settings.issuer).is_ok() {
                return Err(setting(
                    "oidc.issuer",
                    format_args!("{} is listed twice", settings.issuer),
                ));
            }
            providers.issuers.push(Issuer::new(settings)?);
        }
        Ok(providers)
    }

    /// `None` unless Kerberos is configured.
    pub fn kerberos(&self) -> Option<&Arc<Kerberos>> {
        self.kerberos.as_ref()
    }

    /// The limits of a user that may act for others.
    pub fn proxy_user(&self, name: &str) -> Option<&ProxyUser> {
        self.proxy_users.get(name)
    }

    /// All configured issuers.
    pub fn issuers(&self) -> &[Issuer] {
        &self.issuers
    }

    /// The configured issuer with exactly this URL.
    pub fn issuer(&self, url: &str) -> Result<&Issuer> {
        let found = self.issuers.iter().find(|it| it.settings().issuer == url);
        found.ok_or_else(|| refused(format_args!("the issuer `{url:.200}` is not configured")))
    }

    /// The user of a JWT from any configured issuer.
    pub async fn verify_jwt(&self, jwt: &str) -> Result<Identity> {
        let jwt = jwt.trim();
        self.issuer(&claimed_issuer(jwt)?)?.verify(jwt).await
    }
}
