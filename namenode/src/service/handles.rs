//! Handles of inodes (ADR 16): verified when a request comes in, minted when its answer goes out. They never reach the log.

use std::sync::Arc;

use bytes::Bytes;
use cairn_protocol::inode_handle::{HandleKey, NamesInodes, TellsInodes};
use cairn_protocol::messages::common::Caller;
use cairn_protocol::rpc::RpcError;
use cairn_protocol::snapshot::{is_read_only, slot};
use cairn_protocol::user_token::UserTokenKey;

use super::principal::{Principal, user_token_key};
use super::tokens::key_dropped;
use super::{NamenodeService, internal};
use crate::store::{Read, Store, snapshot};

/// What handles mean for one request.
#[derive(Clone)]
pub(super) enum Handles {
    /// The caller is the superuser, or could as well have said so.
    Needless,
    /// Those of the caller's token count.
    Of(Arc<HandleKey>, Arc<Store>),
    /// A node that brings no user's token gets none.
    Withheld,
}

impl NamenodeService {
    /// In whose name a request is carried out, and what proves the way to an inode.
    pub(super) async fn caller_and_handles(
        &self,
        principal: &Principal,
        claimed: Caller,
    ) -> Result<(Caller, Handles), RpcError> {
        let (caller, token) = self.identify(principal, claimed).await?;
        let handles = match token {
            None if matches!(principal, Principal::Believed | Principal::Operator) => {
                Handles::Needless
            }
            None if matches!(principal, Principal::Local(_)) => {
                // Such a cluster has no key for user tokens.
                let ring = crate::keys::key_ring(&self.founded_cluster()?, u64::MAX)?;
                let key = UserTokenKey {
                    cluster: ring.cluster,
                    secret: ring.current.secret,
                };
                let key = HandleKey::new(&key, caller.uid.into());
                Handles::Of(Arc::new(key), self.group.state().store())
            }
            None => Handles::Withheld,
            Some((_, record))
                if caller.scope.is_none() && (record.acts_for_others || caller.uid == 0) =>
            {
                Handles::Needless
            }
            Some((id, _)) => Handles::Of(self.handle_key(id)?, self.group.state().store()),
        };
        Ok((caller, handles))
    }

    /// The key for the handles of a token that has just been verified. It never changes while the
    /// token is valid.
    fn handle_key(&self, token: u64) -> Result<Arc<HandleKey>, RpcError> {
        if let Some(key) = self.handle_keys.get(&token) {
            return Ok(key);
        }
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        let key = user_token_key(&cluster, token).ok_or_else(|| key_dropped(token))?;
        let key = Arc::new(HandleKey::new(&key, token));
        self.handle_keys.insert(token, key.clone());
        Ok(key)
    }
}

impl Handles {
    /// The inodes that a request names without a good handle: for `namespace::check_reach`.
    pub(super) fn unproved(&self, request: &impl NamesInodes, shown: &[Bytes]) -> Vec<u64> {
        if matches!(self, Self::Needless) {
            return Vec::new();
        }
        let mut inodes = request.named_inodes();
        if let Self::Of(key, store) = self {
            // One for each inode is enough: more are not worth a MAC.
            let shown = shown.iter().take(inodes.len());
            let verify = |handle: &Bytes| key.verify_in(handle, |inode| snapshot_of(store, inode));
            for proved in shown.filter_map(verify) {
                while let Some(&inode) = inodes.range(proved.clone()).next() {
                    inodes.remove(&inode);
                }
            }
        }
        inodes.into_iter().collect()
    }

    /// Gives the caller handles for the inodes that an answer tells of.
    pub(super) fn mint(&self, answer: &mut impl TellsInodes) {
        if let Self::Of(key, store) = self {
            answer.visit_handles(&mut |inodes, handle| {
                // The namespace marks a directory above the caller's scope.
                *handle = match handle.is_empty() {
                    true => key.mint_in(&inodes, snapshot_of(store, inodes.start)),
                    false => Bytes::new(),
                }
            });
        }
    }
}

/// The id of the snapshot that an inode lies in. After a failed read the handle is void, and the caller's path is checked instead.
fn snapshot_of(store: &Store, inode: u64) -> Option<u64> {
    if !is_read_only(inode) {
        return None;
    }
    let found = snapshot::by_slot(&store.snapshot(), slot(inode));
    found.ok().flatten().map(|it| it.id)
}
