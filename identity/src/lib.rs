//! Verifies Kerberos tickets and OIDC tokens, and maps them to user names (ADR 34). It knows nothing
//! of Cairn's tokens, which the namenode issues afterwards.
//!
//! | module | job |
//! |---|---|
//! | `providers` | all that a namenode is configured to trust |
//! | `identity` | the result of a verification |
//! | `kerberos` | accepts tickets with a keytab |
//! | `keytab` | finds keys that two services share |
//! | `rules` | Hadoop's `auth_to_local` |
//! | `proxy` | which services may act for which users |
//! | [`gssapi`] | calls MIT's library, which is loaded on first use |
//! | [`oidc`] | verifies JWTs, and obtains them from an issuer |

mod error;
pub mod gssapi;
mod identity;
mod kerberos;
mod keytab;
pub mod oidc;
mod providers;
mod proxy;
mod rules;

pub use error::IdentityError;
pub use identity::{DroppedGroups, Identity, MappedName};
pub use kerberos::{Accepted, Kerberos, KerberosSettings, Service, prove_login};
pub use providers::Providers;
pub use proxy::{ProxyUser, ProxyUserSettings};
pub use rules::Rules;

/// The longest ticket or JWT. Active Directory's tickets reach 48,000 bytes.
pub const CREDENTIAL_BYTES_MAX: usize = 64 << 10;
