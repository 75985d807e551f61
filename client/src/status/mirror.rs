//! The part of the status document about mirrors.

use cairn_protocol::messages::mirror::Mirror;
use serde::Serialize;

use crate::error::Subject;

/// A directory that is one side of a mirror.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MirrorStatus {
    /// The directory.
    pub path: String,
    /// `source`, `demoting`, `demoted`, `target` or `promoting`. Only a source is writable.
    pub state: &'static str,
    /// The other side, as the operator last named it.
    pub peer: String,
    /// The id that both sides share.
    pub pair: String,
    /// When the last mirrored snapshot was taken, in milliseconds since 1970; null before the first.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub data_time_ms: Option<u64>,
    /// The age of that snapshot; before the first, that of the mirror.
    pub lag_seconds: u64,
}

impl MirrorStatus {
    /// The status at the cluster's time `now_ms`.
    pub fn new(mirror: &Mirror, now_ms: u64) -> Self {
        Self {
            path: Subject::Path(mirror.path.clone()).to_string(),
            state: mirror.state().name(),
            peer: mirror.peer.clone(),
            pair: format!("{:016x}", mirror.pair),
            data_time_ms: (mirror.data_time_ms != 0).then_some(mirror.data_time_ms),
            lag_seconds: mirror.lag_ms(now_ms) / 1000,
        }
    }
}
