//! The S3 API on the same namespace, on a port of its own (ADR 26).
//!
//! The crate `s3s` parses requests, verifies signatures and writes XML. Every write becomes visible
//! in one log entry that also checks its conditions, so a gateway keeps no state that must outlive it.
//!
//! | module | what |
//! |---|---|
//! | `front` | surrounds `s3s`: runs the guards, corrects responses, writes metrics and the audit log |
//! | `guard`, `body`, `framing` | refuse what `s3s` would let through or ignore; bound request bodies |
//! | `range` | serves the whole object if its `Range` is malformed |
//! | `auth`, `call` | access keys and virtual hosts; one authenticated request |
//! | `api` | the operations that are served |
//! | `buckets`, `list`, `get`, `put`, `copy`, `delete`, `tags` | those operations |
//! | `uploads`, `parts`, `complete` | multipart uploads |
//! | `conditions`, `checksum`, `metadata`, `record` | what operations share |
//! | `claims` | keeps a replaced file until its download ends |
//! | `error` | the cluster's errors as S3's |

mod api;
mod auth;
mod body;
mod buckets;
mod call;
mod checksum;
mod claims;
mod complete;
mod conditions;
mod copy;
mod delete;
mod error;
mod framing;
mod front;
mod get;
mod guard;
mod list;
mod metadata;
mod parts;
mod put;
mod range;
mod record;
mod tags;
mod uploads;

pub(crate) use auth::Secret;
pub(crate) use front::router;
