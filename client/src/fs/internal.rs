//! Calls for Cairn's own crates, behind the feature `internal`. They may change in any release.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::clients::{
    ClientDescription, ClientStatus, EvictClientRequest, ListClientsReply, ListClientsRequest,
};
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::expiry::{
    ExpiryAction, ExpiryChange, ExpiryPolicy, ExpiryStatus, ListExpiryReply, ListExpiryRequest,
};
use cairn_protocol::messages::journal::JournalBatch;
use cairn_protocol::messages::load::{LoadKey, LoadRow, TopReply, TopRequest};
use cairn_protocol::messages::lock::{LockMode, SetLock};
use cairn_protocol::messages::lost_files::{FindLostFilesReply, FindLostFilesRequest};
use cairn_protocol::messages::operation::{
    CloseSession, CommitExtent, Operation, OperationKind, Step, Transaction,
};
use cairn_protocol::messages::session::{KeepAliveReply, KeepAliveRequest};
use cairn_protocol::messages::space::{CompactReply, CompactRequest};
use cairn_protocol::messages::trash::DeletionOrigin;
use cairn_protocol::{ErrorCode, Method};
use futures::future::try_join_all;

use super::FileSystem;
use super::copy::StagedCopy;
use crate::error::{Result, Subject};
use crate::mutex::lock;
use crate::open_file::OpenFile;
use crate::path::Place;
use crate::session::{Fence, MutationOptions};
use crate::write::packet::{PACKET_BYTES, Packet};
use crate::write::shared_chunk::Placed;

/// The handle for these calls. An *orphan* is the session of a dead process of the same user.
#[derive(Clone, Copy, Debug)]
pub struct Internal<'a>(pub(super) &'a FileSystem);

/// A file's content on the datanodes. This session can commit it until the value is dropped.
#[derive(Debug)]
pub struct Upload(Vec<Placed>);

impl Upload {
    /// The extents to commit.
    pub fn extents(&self) -> Vec<CommitExtent> {
        let offsets = (0..).step_by(PACKET_BYTES);
        offsets
            .zip(&self.0)
            .map(|(offset_in_file, it)| CommitExtent {
                offset_in_file,
                ..it.extent
            })
            .collect()
    }

    /// Keeps later uploads out of its chunks, which the namenode may have sealed.
    pub fn abandon(self) {
        self.0.iter().for_each(Placed::mark_stale);
    }
}

impl FileSystem {
    /// Returns the calls for Cairn's own crates.
    pub fn internal(&self) -> Internal<'_> {
        Internal(self)
    }
}

impl Internal<'_> {
    /// The last minute's load on all namenodes that answer in time, since followers serve reads too.
    pub async fn load(self, key: LoadKey, timeout: std::time::Duration) -> Result<Vec<LoadRow>> {
        let mut request = TopRequest::default();
        (request.caller, request.key) = (self.0.asker(), key as i32);
        let replies = self
            .0
            .core()
            .namenode
            .ask_all::<TopReply>(Method::Top, &request, timeout)
            .await;
        if replies.is_empty() {
            return Ok(self.call::<TopReply>(Method::Top, &request).await?.rows);
        }
        // Two addresses may lead to one namenode.
        let distinct = std::collections::BTreeMap::from_iter(
            replies.into_iter().map(|(_, it)| (it.namenode, it.rows)),
        );
        Ok(distinct.into_values().flatten().collect())
    }

    /// Changes what this client's next keep-alives say about it.
    pub fn describe(self, change: impl FnOnce(&mut ClientDescription)) {
        change(&mut lock(&self.0.core().sessions.report.description));
    }

    /// The caller's clients, or all for the superuser, by id.
    pub async fn clients(self) -> Result<Vec<ClientStatus>> {
        let (mut request, mut all) = (ListClientsRequest::default(), Vec::new());
        request.caller = self.0.asker();
        loop {
            let page: ListClientsReply = self.call(Method::ListClients, &request).await?;
            all.extend(page.clients);
            if page.next == 0 {
                return Ok(all);
            }
            request.start = page.next;
        }
    }

    /// Ends another client's session. It returns once that client's lease has expired.
    pub async fn evict(self, client: u64) -> Result<()> {
        let mut request = EvictClientRequest::default();
        (request.caller, request.client) = (self.0.asker(), client);
        // A new leader knows nothing of the eviction until the request is repeated.
        while !self.call::<bool>(Method::EvictClient, &request).await? {
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        }
        Ok(())
    }

    /// Sends one request of `dfs admin compact`, in the name of this client's user.
    pub async fn compact(self, mut request: CompactRequest) -> Result<CompactReply> {
        request.caller = self.0.asker();
        self.call(Method::Compact, &request).await
    }

    /// The checksum of the token with which this client connects.
    pub fn token_checksum(self) -> Option<u32> {
        self.0
            .core()
            .config
            .token
            .as_ref()
            .map(|it| cairn_protocol::checksum::crc32c(it.bytes()))
    }

    /// Sends the leader a request that may be repeated.
    pub async fn call<R: prost::Message + Default>(
        self,
        method: Method,
        request: &impl prost::Message,
    ) -> Result<R> {
        let attempt_timeout = self.0.core().config.timeouts.patience / 6;
        self.0.ask_within(method, request, attempt_timeout).await
    }

    /// Offers `accept` the whole content and the size of a small file that has had no commit. If it
    /// returns true, the file counts as clean, and the caller must commit the content.
    pub fn hand_over(self, file: &OpenFile, accept: impl FnOnce(Bytes, u64) -> bool) -> bool {
        file.hand_over(accept)
    }

    /// Leaves it to the caller to link or release a copy.
    pub fn detach(self, copy: StagedCopy) -> Attributes {
        copy.mark_linked();
        copy.attributes().clone()
    }

    /// Removes an empty directory or a name of anything else, or with `is_tree` all below it too.
    ///
    /// # Errors
    /// `PreconditionFailed` if the name leads to another inode than `listed`, or to a file with
    /// another size or modification time. `NotSupported` for a tree, unless the caller is root.
    pub async fn remove_listed(
        self,
        place: &Place,
        listed: &Attributes,
        is_tree: bool,
    ) -> Result<()> {
        self.0.remove_listed(place, listed, is_tree).await
    }

    /// Checks whether files can be read, from `offset` in the first one on.
    pub async fn find_lost_files(
        self,
        files: &[&Attributes],
        offset: u64,
    ) -> Result<FindLostFilesReply> {
        let mut request = FindLostFilesRequest::default();
        (request.caller, request.offset) = (self.0.asker(), offset);
        (request.inodes, request.handles) =
            files.iter().map(|it| (it.inode, it.handle.clone())).unzip();
        // The namenode verifies only as many handles as there are distinct inodes.
        request.handles.sort_unstable();
        request.handles.dedup();
        self.0.ask_for_page(Method::FindLostFiles, &request).await
    }

    /// The expiry policies of these directory inodes.
    pub async fn list_expiry(self, directories: RangeInclusive<u64>) -> Result<Vec<ExpiryStatus>> {
        let (mut request, mut all) = (ListExpiryRequest::default(), Vec::new());
        request.caller = self.0.asker();
        (request.first, request.last) = directories.into_inner();
        loop {
            let page: ListExpiryReply = self.call(Method::ListExpiry, &request).await?;
            all.extend(page.policies);
            if page.next == 0 {
                return Ok(all);
            }
            request.first = page.next;
        }
    }

    /// The policy of the directory at `path`, or that of a deleted one which it has replaced.
    pub async fn expiry_of(self, directory: u64, path: &[u8]) -> Result<Option<ExpiryStatus>> {
        let mut request = ListExpiryRequest::default();
        (request.caller, request.path) = (self.0.asker(), path.to_vec());
        (request.first, request.last) = (directory, directory);
        let mut page: ListExpiryReply = self.call(Method::ListExpiry, &request).await?;
        Ok(page.policies.pop())
    }

    /// Sets or clears a policy, or records its complete run.
    pub async fn change_expiry(self, action: ExpiryAction, policy: ExpiryPolicy) -> Result<()> {
        self.change_expiry_if(action, policy, None).await
    }

    /// The same, with [`ExpiryChange::expected`].
    pub async fn change_expiry_if(
        self,
        action: ExpiryAction,
        mut policy: ExpiryPolicy,
        expected: Option<ExpiryPolicy>,
    ) -> Result<()> {
        if action == ExpiryAction::Set {
            // Apply reports whatever is wrong with the path.
            policy.real_path = self.0.real_path(&policy.path).await.unwrap_or_default();
        }
        let (subject, mut change) = (Subject::Path(policy.path.clone()), ExpiryChange::default());
        (change.action, change.policy, change.expected) = (action.into(), policy, expected);
        self.send_expiry(&subject, change, Vec::new()).await
    }

    /// Sends a change with its transaction. Those of one `time_ms` are one deletion in the trash.
    pub async fn send_expiry(
        self,
        subject: &Subject,
        change: ExpiryChange,
        operations: Vec<Operation>,
    ) -> Result<()> {
        let mut origin = DeletionOrigin::plain();
        origin.run_ns = change.time_ms.saturating_mul(1_000_000);
        let options = MutationOptions {
            origins: vec![origin],
            expiry: Some(Box::new(change)),
            ..MutationOptions::default()
        };
        let transaction = OperationKind::Transaction(Transaction {
            preconditions: Vec::new(),
            operations,
        });
        let sessions = &self.0.core().sessions;
        let sent = sessions.mutate_with(subject, transaction, self.0.caller(), options);
        sent.await.map(drop)
    }

    /// Whether a directory has a quota, allows snapshots or skips the trash.
    pub async fn has_settings(self, directory: InodeId) -> Result<bool> {
        match self.0.list_snapshots(directory).await {
            Err(error) if error.code() == ErrorCode::PreconditionFailed => {}
            listed => return listed.map(|_| true),
        }
        let settings = self.0.properties(directory).await?;
        Ok(settings.quota.is_some() || settings.is_trash_exempt)
    }

    /// Syncs what [`OpenFile::append`] has committed, as a close must. Cancel-safe.
    pub async fn sync_appends(self, file: &OpenFile) -> Result<()> {
        file.sync_appends().await
    }

    /// Whether [`Self::sync_appends`] has anything to do.
    pub fn has_unsynced_appends(self, file: &OpenFile) -> bool {
        file.has_unsynced_appends()
    }

    /// The ranges of a file that are lost for good. Only the superuser may ask.
    pub async fn gaps(self, file: InodeId) -> Result<Vec<Range<u64>>> {
        let found = self
            .0
            .file_problems(&[file], |it| it.gap_length > 0)
            .await?;
        Ok(Vec::from_iter(
            found
                .iter()
                .map(|it| it.gap_offset..it.gap_offset + it.gap_length),
        ))
    }

    /// Appends content to shared chunks, with a sync. Cancel-safe.
    pub async fn upload(self, content: &Bytes, replication: u32) -> Result<Upload> {
        let (chunks, subject) = (self.0.context.shared_chunks(), Subject::Cluster);
        let appends = (0..content.len()).step_by(PACKET_BYTES).map(|start| {
            let packet = Packet::new(content.slice(start..content.len().min(start + PACKET_BYTES)));
            chunks.append(&subject, replication, packet, true)
        });
        try_join_all(appends).await.map(Upload)
    }

    /// Like [`FileSystem::write_behind_from`], for steps from a journal. Without `session`, any
    /// session sends them.
    pub async fn write_journaled(
        self,
        session: Option<u64>,
        steps: Vec<Step>,
        origins: Vec<DeletionOrigin>,
        journal: JournalBatch,
    ) -> Result<()> {
        let options = MutationOptions {
            origins,
            journal: Some(Box::new(journal)),
            ..MutationOptions::default()
        };
        self.0
            .send_steps(session.map_or(Fence::Any, Fence::Only), steps, options)
            .await
    }

    /// Revokes an orphan's delegations, and keeps its locks.
    pub async fn retire_orphan(self, session: u64) -> Result<()> {
        let mut journal = JournalBatch::default();
        (journal.session, journal.retires) = (session, true);
        self.write_journaled(None, Vec::new(), Vec::new(), journal)
            .await
    }

    /// Renews an orphan's lease. Fails with `SessionExpired` if it has ended.
    pub async fn renew_orphan(self, session: u64) -> Result<()> {
        let _: KeepAliveReply = self
            .0
            .ask(
                Method::KeepAlive,
                &KeepAliveRequest {
                    session,
                    ..KeepAliveRequest::default()
                },
            )
            .await?;
        Ok(())
    }

    /// Releases the locks that these orphans have on a file.
    pub async fn unlock_orphans(self, sessions: &[u64], inode: InodeId) -> Result<()> {
        loop {
            let locks = self.0.list_locks(inode).await?;
            let Some(held) = locks.iter().find(|it| sessions.contains(&it.session)) else {
                return Ok(());
            };
            let unlock = OperationKind::SetLock(SetLock {
                inode: inode.0,
                space: held.space,
                owner: held.owner,
                mode: LockMode::Unlocked as i32,
                end: u64::MAX,
                ..SetLock::default()
            });
            self.0
                .core()
                .sessions
                .mutate_orphan(held.session, unlock)
                .await?;
        }
    }

    /// Ends an orphan. Fails with `SessionExpired` if it has ended.
    pub async fn close_orphan(self, session: u64) -> Result<()> {
        let close = OperationKind::CloseSession(CloseSession {});
        self.0.core().sessions.mutate_orphan(session, close).await
    }
}
