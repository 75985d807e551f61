//! Applies the caller's privileges: the identity under which the mount creates an inode, and the
//! set-ID bits that a change of content clears.
//!
//! The kernel has checked the caller's permission before a request arrives. The cluster checks a
//! create again, but the mount does not know the caller's supplementary groups, so it supplies the
//! groups that the kernel can have accepted.

use std::future::Future;

use cairn_client::{AttributeChange, Error, FileSystem};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Caller;

use super::MountedFs;
use crate::caller::Requester;
use crate::coherence::invalidate::Invalidation;
use crate::errno::{Outcome, to_errno};
use crate::ledger::Publication;

pub(super) const SET_IDS: u32 = libc::S_ISUID | libc::S_ISGID;

impl MountedFs {
    /// The process with these supplementary groups, or the mount itself if it may not act for
    /// others.
    pub(super) fn maker(&self, who: Requester, groups: Vec<u32>) -> Caller {
        let mount = self.client.asker();
        if mount.uid != 0 && mount.token.is_empty() {
            let umask = who.umask;
            return Caller { umask, ..mount };
        }
        Caller {
            groups,
            ..who.caller()
        }
    }

    /// Creates an inode with this mode in `directory`, on behalf of a process.
    pub(super) async fn on_behalf<T, F>(
        &self,
        who: Requester,
        directory: InodeId,
        mode: u32,
        make: impl Fn(FileSystem) -> F,
    ) -> Outcome<T>
    where
        F: Future<Output = Result<T, Error>>,
    {
        // Only a member of its group may create a set-group-ID program.
        let groups = match mode & libc::S_ISGID {
            0 => Vec::new(),
            _ => who.visible_groups(),
        };
        match make(self.client.with_caller(self.maker(who, groups))).await {
            Err(error) if error.code() == ErrorCode::PermissionDenied => {}
            result => return result.map_err(to_errno),
        }
        let groups = Box::pin(self.groups_of(directory)).await;
        let caller = self.maker(who, groups.map_err(to_errno)?);
        make(self.client.with_caller(caller))
            .await
            .map_err(to_errno)
    }

    /// The groups that a directory's mode and ACL name.
    async fn groups_of(&self, directory: InodeId) -> Result<Vec<u32>, Error> {
        let attributes = self.client.stat_link(directory).await?;
        let acls = self.fetch_acls(&attributes).await?;
        Ok([vec![attributes.gid], acls.named_groups()].concat())
    }

    /// Clears the set-ID bits of an open file before a process without `CAP_FSETID` changes its
    /// content.
    pub async fn drop_set_ids(&self, who: Requester, inode: InodeId) -> Outcome<()> {
        // The kernel does not fetch the mode before a write, and another mount may have set such a
        // bit.
        let is_doubted = self.inodes.take_stale_mode(inode);
        if !is_doubted
            && self
                .inodes
                .mode(inode)
                .is_none_or(|mode| mode & SET_IDS == 0)
        {
            return Ok(());
        }
        let attributes = match self.write_behind.attributes(inode) {
            Some(own) => own,
            None => {
                let asked = Box::pin(self.ask(inode.into())).await;
                asked.inspect_err(|_| self.inodes.mark_mode_stale(inode))?
            }
        };
        match without_set_ids(attributes.mode, || is_in_group(who, attributes.gid)) {
            Some(mode) => Box::pin(self.set_mode(inode, mode)).await,
            None => Ok(()),
        }
    }

    /// Changes a mode without a request from the kernel.
    #[expect(clippy::disallowed_methods, reason = "sent with a Clearance")]
    async fn set_mode(&self, inode: InodeId, mode: u32) -> Outcome<()> {
        let clearance = self.barrier(Publication::NOTHING, &[inode]).await?;
        let change = AttributeChange {
            mode: Some(mode),
            ..AttributeChange::default()
        };
        let change = async {
            let changed = self.client.set_attributes(inode, change).await;
            changed.map_err(to_errno)
        };
        self.inodes
            .see(self.change_inode(clearance, inode, change).await?);
        self.invalidator
            .invalidate_soon(Invalidation::Attributes { inode });
        Ok(())
    }
}

pub(super) fn is_in_group(who: Requester, group: u32) -> bool {
    who.gid == group || who.visible_groups().contains(&group)
}

/// The mode after an unprivileged change of content, or `None` if it stays. As on Linux,
/// set-group-ID survives only if the group may not execute the file and the process is in that
/// group.
pub(super) fn without_set_ids(mode: u32, is_in_group: impl FnOnce() -> bool) -> Option<u32> {
    let keeps_group_id = mode & (libc::S_ISGID | libc::S_IXGRP) == libc::S_ISGID && is_in_group();
    let cleared = if keeps_group_id {
        libc::S_ISUID
    } else {
        SET_IDS
    };
    (mode & cleared != 0).then_some(mode & !cleared & 0o7777)
}

#[cfg(test)]
mod tests {
    use super::without_set_ids;

    #[test]
    fn set_group_id_survives_only_for_a_member_and_without_group_execute() {
        assert_eq!(without_set_ids(0o6755, || true), Some(0o755));
        assert_eq!(without_set_ids(0o4644, || true), Some(0o644));
        assert_eq!(without_set_ids(0o2644, || true), None);
        assert_eq!(without_set_ids(0o2644, || false), Some(0o644));
        assert_eq!(without_set_ids(0o1777, || false), None);
    }
}
