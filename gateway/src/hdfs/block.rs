//! What identifies a block. There is no block table, so the fields that clients echo say it all.
//!
//! ```text
//! pool id           BP-<cluster>-<inode>
//! block id          offset in the file + 1
//! generation stamp  the number of the write lease; 1 for readers
//! token             BlockGrant: the user with ids, the file's version, the gateway that writes
//! ```

use cairn_client::FileSystem;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Caller};
use cairn_protocol::messages::lease::Lease;
use cairn_protocol::names::UNREGISTERED_ID;

use super::messages::common::{BlockGrant, DatanodeInfo, ExtendedBlock, Token, UserIds};
use super::messages::namenode::LocatedBlock;
use crate::hadoop::{Exception, Refusal, Result, User};
use crate::status::hex;

/// `StorageTypeProto.DISK`.
pub(super) const DISK: i32 = 1;

/// The generation stamp of blocks for readers.
pub(super) const READ_STAMP: u64 = 1;

/// A byte range of a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Block {
    pub(super) inode: InodeId,
    pub(super) offset: u64,
    pub(super) length: u64,
    pub(super) stamp: u64,
}

impl Block {
    pub(super) fn decode(fs: &FileSystem, block: &ExtendedBlock) -> Result<Self> {
        let inode = block
            .pool_id
            .strip_prefix(&pool_prefix(fs))
            .and_then(|inode| inode.parse().ok());
        let length = block.length.unwrap_or(0);
        let fits = |offset: &u64| {
            offset
                .checked_add(length)
                .is_some_and(|end| end <= i64::MAX as u64)
        };
        match (inode, block.block_id.checked_sub(1).filter(fits)) {
            (Some(inode), Some(offset)) => Ok(Self {
                inode: InodeId(inode),
                offset,
                length,
                stamp: block.generation_stamp,
            }),
            _ => Err(Refusal::new(
                Exception::Io,
                format!("block {} does not belong to this cluster", block.block_id),
            )),
        }
    }

    pub(super) fn end(&self) -> u64 {
        self.offset + self.length
    }

    /// The block as the namenode protocol hands it out.
    pub(super) fn located(
        &self,
        fs: &FileSystem,
        token: Token,
        locations: Vec<DatanodeInfo>,
    ) -> LocatedBlock {
        LocatedBlock {
            block: ExtendedBlock {
                pool_id: format!("{}{}", pool_prefix(fs), self.inode.0),
                block_id: self.offset + 1,
                generation_stamp: self.stamp,
                length: Some(self.length),
            },
            offset: self.offset,
            corrupt: false,
            token,
            is_cached: vec![false; locations.len()],
            storage_types: vec![DISK; locations.len()],
            storage_ids: locations
                .iter()
                .map(|location| location.id.uuid.clone())
                .collect(),
            locations,
        }
    }

    /// The block's file, if the user still holds the lease that the block was written under. The
    /// client's name does not count: hdfs-native gives each data connection a new one.
    pub(super) async fn leased_file(&self, user: &User) -> Result<Attributes> {
        // The lease is the right to write, wherever the file has moved.
        let file = user
            .lease_fs()
            .stat(self.inode)
            .await
            .map_err(|error| user.fail(error))?;
        check_lease(&file, |lease| {
            lease.uid == user.caller.uid && lease.number == self.stamp
        })?;
        Ok(file)
    }
}

impl BlockGrant {
    pub(super) fn caller(&self) -> Caller {
        let unregistered = UserIds {
            uid: UNREGISTERED_ID,
            gid: UNREGISTERED_ID,
            groups: Vec::new(),
        };
        let UserIds { uid, gid, groups } = self.ids.clone().unwrap_or(unregistered);
        Caller {
            uid,
            gid,
            groups,
            ..Caller::default()
        }
    }

    pub(super) fn new(user: &User, version: u64, first_location: String) -> Self {
        let caller = &user.caller;
        Self {
            user: user.name.clone(),
            version,
            first_location,
            ids: (caller.uid != UNREGISTERED_ID).then(|| UserIds {
                uid: caller.uid,
                gid: caller.gid,
                groups: caller.groups.clone(),
            }),
        }
    }
}

/// The number of the file's lease. Fails unless the lease is the expected one.
pub(super) fn check_lease(file: &Attributes, is_expected: impl Fn(&Lease) -> bool) -> Result<u64> {
    match file.lease {
        Some(lease) if is_expected(&lease) => Ok(lease.number),
        _ if file.nlink == 0 => Err(Refusal::new(
            Exception::FileNotFound,
            format!("File does not exist: inode {}", file.inode),
        )),
        Some(_) => Err(Refusal::new(
            Exception::LeaseExpired,
            format!(
                "No lease on inode {}: the client is not the lease owner",
                file.inode
            ),
        )),
        None => Err(Refusal::new(
            Exception::LeaseExpired,
            format!(
                "No lease on inode {}: File is not open for writing. The lease was revoked, or another program changed the file",
                file.inode
            ),
        )),
    }
}

fn pool_prefix(fs: &FileSystem) -> String {
    format!("BP-{}-", hex(&fs.cluster_id()))
}
