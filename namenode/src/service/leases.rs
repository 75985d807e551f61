//! Renewal of write leases, and the leader's checks of request keys.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::lease::{LeaseHolderReply, LeaseHolderRequest};
use cairn_protocol::messages::operation::{OperationKind, OutcomeKind, OutcomeValue};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::{NamenodeService, internal};
use crate::store::request::{self, RequestId};

const REQUEST_KEY_BYTES: usize = 16;

impl NamenodeService {
    pub(super) fn lease_holder(&self, request: Request) -> Result<Reply, RpcError> {
        let LeaseHolderRequest { holder, renew } = request.decode()?;
        self.group.require_leader()?;
        if renew {
            self.controllers.renew_leases(holder);
        }
        let silence = self.controllers.lease_silence(holder);
        let silent_ms = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
        Ok(Reply::new(&LeaseHolderReply { silent_ms }))
    }

    /// Renews the leases of the holder that an outcome names.
    pub(super) fn renew_lease_in(&self, value: Option<&OutcomeValue>) {
        if let Some(OutcomeKind::Inode(outcome)) = value.and_then(|value| value.kind.as_ref())
            && let Some(lease) = outcome.attributes.lease
        {
            self.controllers.renew_leases(lease.holder);
        }
    }

    /// Whether apply will answer a request with this key from the retry cache.
    pub(super) fn is_cached(&self, uid: u32, key: &[u8]) -> Result<bool, RpcError> {
        if key.is_empty() {
            return Ok(false);
        }
        let (store, key) = (self.group.state().store(), key.to_vec());
        let found = request::get(&store.snapshot(), &RequestId { uid, key });
        Ok(found.map_err(internal)?.is_some())
    }
}

/// Whether the operation comes from the holder of the file's lease.
pub(super) fn is_by_holder(kind: &OperationKind) -> bool {
    match kind {
        OperationKind::Commit(commit) => commit.lease != 0,
        other => matches!(
            other,
            OperationKind::CreateLeased(_) | OperationKind::AcquireLease(_)
        ),
    }
}

/// Only changes of files may carry a key: other outcomes, such as a chunk, belong to one session.
pub(super) fn check_request_key(key: &[u8], kind: Option<&OperationKind>) -> Result<(), RpcError> {
    let may_have_key = matches!(
        kind,
        Some(
            OperationKind::CreateLeased(_)
                | OperationKind::AcquireLease(_)
                | OperationKind::EndLease(_)
                | OperationKind::Truncate(_)
                | OperationKind::Mkdir(_)
                | OperationKind::Symlink(_)
                | OperationKind::Rename(_)
                | OperationKind::Unlink(_)
                | OperationKind::Rmdir(_)
                | OperationKind::RemoveTree(_)
                | OperationKind::Concat(_)
                | OperationKind::ChangeSnapshots(_)
                | OperationKind::SetXattr(_)
                | OperationKind::RemoveXattr(_)
        )
    );
    if key.is_empty() || (key.len() == REQUEST_KEY_BYTES && may_have_key) {
        return Ok(());
    }
    let message = "a request key has 16 bytes, and only changes of names, lengths, leases and extended attributes take one";
    Err(RpcError::new(ErrorCode::InvalidArgument, message))
}
