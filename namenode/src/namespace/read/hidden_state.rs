//! Reads what a backup needs of inodes beyond their attributes (ADR 60).

use cairn_protocol::ErrorCode;
use cairn_protocol::limits::HEADER_BYTES_MAX;
use cairn_protocol::messages::backup_job::{
    HIDDEN_STATES_MAX, HiddenState, HiddenStateReply, InodeSettings,
};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::snapshot::GetDirectorySettings;
use prost::Message;

use super::snapshots;
use crate::namespace::{OpError, inode, object_state, path};
use crate::store::{Read, SnapshotReader};

/// The caller must be the superuser.
pub fn hidden_states(read: &impl Read, inodes: &[u64]) -> Result<HiddenStateReply, OpError> {
    if inodes.len() > HIDDEN_STATES_MAX {
        return Err(ErrorCode::TooLarge.into());
    }
    let defaults = read.cluster_record()?.settings.clone().unwrap_or_default();
    let (read, superuser) = (&SnapshotReader::new(read), Caller::default());
    let (mut reply, mut bytes) = (HiddenStateReply::default(), 0);
    for &id in inodes {
        let location = Location::inode(id.into());
        let node = path::resolve(read, &superuser, &location, false)?;
        let (record, mut settings) = (&node.inode, InodeSettings::default());
        if inode::is_directory(record) {
            let own = snapshots::settings(read, &superuser, &GetDirectorySettings { location })?;
            (settings.quota, settings.is_trash_exempt) = (own.quota, own.is_trash_exempt);
            settings.storage_policy = record.storage_policy.as_deref().copied();
            settings.replication = record.replication;
        } else if record.replication != defaults.replication {
            settings.replication = record.replication;
        }
        if record.block_size != defaults.chunk_size {
            settings.block_size = record.block_size;
        }
        let mut state = HiddenState::default();
        (state.object, state.settings) =
            (object_state::get(read, &node)?, settings.encode_to_vec());
        bytes += state.encoded_len();
        reply.states.push(state);
        if bytes > HEADER_BYTES_MAX / 2 {
            break;
        }
    }
    Ok(reply)
}
