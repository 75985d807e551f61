//! Refuses writes that cannot be stored before they are buffered.
//!
//! Shells and many programs ignore the result of `close`, so a full cluster or an exhausted quota
//! has to show in `open` or `write`. These checks are predictions: if the cluster does not reply,
//! the write is buffered, and its commit decides.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_client::OpenFile;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::quota::Allowance;
use tokio::time::{Instant, timeout};

use super::MountedFs;
use crate::errno::{Errno, Outcome, to_errno};
use crate::write_behind::free_space::REPORT_TTL;

/// How long a write waits for one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// On a full cluster, a file of this size may be emptied, because that frees space.
const WORTH_EMPTYING_BYTES: u64 = 1 << 20;

/// The bit of access(2).
const WRITE: u32 = 2;

/// How a write proceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Buffer,
    /// Only the cluster knows whether it fills a hole, so it is committed before the reply.
    WriteThrough,
}

/// The bytes that each open file may still take without another check, and until when.
#[derive(Debug, Default)]
pub(super) struct WriteBudgets(Mutex<BTreeMap<InodeId, (u64, Instant)>>);

impl WriteBudgets {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InodeId, (u64, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn grant(&self, inode: InodeId, bytes: u64) {
        self.lock()
            .insert(inode, (bytes, Instant::now() + REPORT_TTL));
    }

    fn spend(&self, inode: InodeId, bytes: u64) -> bool {
        match self.lock().get_mut(&inode) {
            Some((left, until)) if *left >= bytes && Instant::now() < *until => {
                *left -= bytes;
                true
            }
            _ => false,
        }
    }

    pub(super) fn revoke(&self, inode: InodeId) {
        self.lock().remove(&inode);
    }
}

impl MountedFs {
    /// Fails with `EDQUOT`, `EPERM` or `ENOSPC` if the write cannot be stored.
    pub(super) async fn admit_write(
        &self,
        file: &OpenFile,
        offset: u64,
        length: u64,
    ) -> Outcome<Admission> {
        self.refresh_free_space().await;
        let is_limited =
            self.may_meet_quota(file) || self.free_space.is_exhausted(file.replication());
        if !is_limited || self.write_budgets.spend(file.inode(), length) {
            return Ok(Admission::Buffer);
        }
        Box::pin(self.check_write(file, offset, length)).await
    }

    async fn check_write(&self, file: &OpenFile, offset: u64, length: u64) -> Outcome<Admission> {
        self.write_budgets.revoke(file.inode());
        self.check_cluster_space(file).await?;
        let mut headroom = self.headroom(file).await;
        if headroom < length && file.is_dirty() {
            // A refused commit would also discard the earlier writes, which fit.
            let _no_linger = self.write_behind.flush_now();
            self.while_answered(file.inode(), file.try_commit()).await?;
            headroom = self.headroom(file).await;
        }
        if let Some(left) = headroom.checked_sub(length) {
            self.write_budgets.grant(file.inode(), left);
            return Ok(Admission::Buffer);
        }
        let beyond_end = offset.saturating_add(length).saturating_sub(file.size());
        if beyond_end.min(length) > headroom {
            return Err(self.refusal_for(file.inode()).await);
        }
        Ok(Admission::WriteThrough)
    }

    /// Fails if an open file could not take one byte after `O_TRUNC` has emptied it.
    pub(super) async fn admit_rewrite(&self, inode: InodeId) -> Outcome<()> {
        let Some(file) = self.inodes.file(inode).filter(|file| file.size() > 0) else {
            return Ok(());
        };
        self.refresh_free_space().await;
        if file.size() < WORTH_EMPTYING_BYTES {
            self.check_cluster_space(&file).await?;
        }
        let replication = u64::from(file.replication());
        if let Some(quota) = self.space_quota(&file).await
            && quota.remaining() < replication
        {
            let stored = self.client.stat_link(inode).await.map_err(to_errno)?;
            let used = quota
                .used
                .saturating_sub(stored.allocated.saturating_mul(replication));
            if quota.limit.saturating_sub(used) < replication {
                return Err(self.refusal_for(inode).await);
            }
        }
        Ok(())
    }

    /// The cluster reports a file on the read-only side of a mirror as one without space.
    async fn refusal_for(&self, inode: InodeId) -> Errno {
        match timeout(CHECK_TIMEOUT, self.client.access(inode, WRITE)).await {
            Ok(Err(error)) if error.code() == ErrorCode::NotPermitted => Errno::EPERM,
            _ => Errno::EDQUOT,
        }
    }

    /// The report alone is no proof: a chunk that is already open may have room.
    async fn check_cluster_space(&self, file: &OpenFile) -> Outcome<()> {
        if self.free_space.is_exhausted(file.replication())
            && let Ok(Err(error)) = timeout(CHECK_TIMEOUT, file.probe_space()).await
            && error.code() == ErrorCode::NoSpace
        {
            return Err(Errno::ENOSPC);
        }
        Ok(())
    }

    /// The cluster never refuses the data of an exclusive file for a quota (ADR 24).
    fn may_meet_quota(&self, file: &OpenFile) -> bool {
        self.free_space.has_quotas() && !self.write_behind.is_exclusive(file.inode())
    }

    async fn space_quota(&self, file: &OpenFile) -> Option<Allowance> {
        if !self.may_meet_quota(file) {
            return None;
        }
        let limits = timeout(CHECK_TIMEOUT, self.client.limits(file.inode())).await;
        limits.ok()?.ok()?.tightest_space
    }

    /// How many more bytes of this file its quota allows, beyond those that are buffered.
    async fn headroom(&self, file: &OpenFile) -> u64 {
        // Read first: a commit in between is then counted twice rather than missed.
        let dirty = file.dirty_bytes();
        self.space_quota(file).await.map_or(u64::MAX, |quota| {
            (quota.remaining() / u64::from(file.replication())).saturating_sub(dirty)
        })
    }
}
