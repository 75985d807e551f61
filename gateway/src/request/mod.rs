//! What all protocols do with a request before and after its operation.
//!
//! | module | job |
//! |---|---|
//! | `context` | the connection to the cluster, the settings and the caches |
//! | `auth`, `hadoop_token` | authenticates the user; tokens in Hadoop's format |
//! | `rates` | limits each user's requests |
//! | `budget` | shares memory among users |
//! | `download` | reads a file within the budget |
//! | `headers`, `conditions` | refuses headers that would be ignored; entity tags |
//! | `params` | parses query strings |
//! | `audit` | the entries of the audit log |
//! | `error` | why a request is rejected; each protocol maps this to its own error |

mod audit;
pub(crate) mod auth;
pub(crate) mod budget;
pub(crate) mod conditions;
mod context;
pub(crate) mod download;
mod error;
pub(crate) mod hadoop_token;
pub(crate) mod headers;
mod params;
mod rates;

pub(crate) use audit::{Entry, Notes, Outcome, TokenFacts};
pub(crate) use auth::Who;
pub(crate) use context::Shared;
pub use context::{GatewayOptions, Leads, Readiness};
pub(crate) use error::Rejection;
pub(crate) use params::Params;

/// More of an unwanted body is not read: the connection is closed instead.
pub(crate) const DRAINED_BYTES_MAX: usize = 64 << 20;
