//! Replies with the size and the free space of the file system, or of the tightest quota.

use fuser::{INodeNo, ReplyStatfs, Request};

use super::convert::inode_id;
use super::{Adapter, BLOCK_BYTES};

impl Adapter {
    pub(super) fn report_space(&self, request: &Request, inode: INodeNo, reply: ReplyStatfs) {
        let fs = self.fs.clone();
        self.answer(
            request,
            reply,
            async move {
                let space = fs.space().await?;
                let limits = match space.has_quotas {
                    true => fs.limits(inode_id(inode)).await?,
                    false => cairn_client::Usage::default(),
                };
                Ok((space, limits))
            },
            |reply, (space, limits)| {
                let unit = u64::from(BLOCK_BYTES) * u64::from(space.replication.max(1));
                let mut free = space.available_bytes / unit;
                let mut blocks = free + space.used_bytes / unit;
                if let Some(quota) = limits.tightest_space {
                    free = free.min(quota.remaining() / unit);
                    blocks = (quota.limit / unit).min(free + quota.used.div_ceil(unit));
                }
                let mut inodes_max = u64::from(u32::MAX);
                let mut inodes_free = inodes_max.saturating_sub(space.inode_count);
                if let Some(quota) = limits.tightest_names {
                    (inodes_max, inodes_free) = (quota.limit, quota.remaining());
                }
                reply.statfs(
                    blocks,
                    free,
                    free,
                    inodes_max,
                    inodes_free,
                    BLOCK_BYTES,
                    255,
                    BLOCK_BYTES,
                );
            },
        );
    }
}
