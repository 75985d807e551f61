//! OpenID Connect.
//!
//! | module | job |
//! |---|---|
//! | `issuer` | verifies JWTs, and maps their claims to a user |
//! | `keys` | caches an issuer's keys and endpoints |
//! | `client` | the HTTP requests to an issuer |
//! | `signature` | RS256 and ES256 from `ring`, for `jsonwebtoken` |

mod client;
mod issuer;
mod keys;
mod signature;
#[cfg(test)]
mod tests;

pub use client::{DeviceCode, Endpoints, IssuerClient, Tokens};
pub(crate) use issuer::claimed_issuer;
pub use issuer::{Issuer, OidcSettings, escape_name};
