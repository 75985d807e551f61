//! What a bucket's owner can open to others. Nothing is cached, so a change applies at once on all gateways.
//!
//! | module | what |
//! |---|---|
//! | `setting` | stores and fetches a bucket's documents |
//! | `cors` | the rules for pages of other origins |
//! | `policy`, `anonymous` | the policy that publishes a bucket; the requests that it admits |
//! | `wildcard` | the patterns in both documents |

pub(super) mod anonymous;
pub(super) mod cors;
pub(super) mod policy;
mod setting;
mod wildcard;
