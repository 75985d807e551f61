//! Gives a file or directory in the cluster the attributes of its local source, for `put -p`.

use std::os::unix::fs::MetadataExt;

use cairn_client::{AccessLists, FileSystem, Result};
use cairn_protocol::file_time;
use cairn_protocol::messages::common::Attributes;

use super::attributes::{Keeping, give, mode_without_acl};
use super::local_walk::Item;
use super::losses::{Attribute, Loss};
use super::xattrs;

/// The largest ACL that a namenode stores.
const ACL_BYTES_MAX: usize = 4096;

/// Gives `made` the attributes of `item`, acting as the user `uid`. Returns those that are lost.
pub(super) async fn preserve(
    fs: &FileSystem,
    uid: u32,
    item: &Item,
    made: &Attributes,
) -> Result<Vec<Loss>> {
    let mut losses = unavoidable_losses(uid, item, made);
    // Before the mode, which may forbid it.
    losses.extend(xattrs::upload(fs, &item.local, &item.xattr_names, made).await?);
    let mut like = as_here(item);
    let cause = "over the cluster's limit for an ACL";
    if let Some(acl) = like.access.take_if(|acl| acl.len() > ACL_BYTES_MAX) {
        like.attributes.mode = mode_without_acl(like.attributes.mode, &acl);
        losses.push(Loss::failure(Attribute::Acl, cause));
    }
    if like
        .default
        .take_if(|acl| acl.len() > ACL_BYTES_MAX)
        .is_some()
    {
        losses.push(Loss::failure(Attribute::DefaultAcl, cause));
    }
    give(fs, uid, &like, made, Keeping::Copy).await?;
    Ok(losses)
}

/// The losses that are known without a request to the cluster.
pub(super) fn unavoidable_losses(uid: u32, item: &Item, made: &Attributes) -> Vec<Loss> {
    let mut losses = Vec::new();
    if uid != 0 && !has_same_owner(item, made) {
        let (uid, gid) = (item.metadata.uid(), item.metadata.gid());
        let owner = Attribute::Owner { uid, gid };
        losses.push(Loss::warning(owner, "only root preserves it"));
    }
    for name in &item.xattr_names {
        if !xattrs::is_portable(name) {
            let cause = "specific to the local file system";
            losses.push(Loss::warning(Attribute::Xattr(name), cause));
        }
    }
    losses
}

/// Whether `made` has the owner and the group of `item`.
pub(super) fn has_same_owner(item: &Item, made: &Attributes) -> bool {
    (made.uid, made.gid) == (item.metadata.uid(), item.metadata.gid())
}

/// What a copy of something local is to have.
pub(super) fn as_here(item: &Item) -> AccessLists {
    let (metadata, (atime_ns, mtime_ns)) = (&item.metadata, times(item));
    let kept = |list: &Vec<u8>| (!list.is_empty()).then(|| list.clone());
    AccessLists {
        attributes: Attributes {
            uid: metadata.uid(),
            gid: metadata.gid(),
            mode: metadata.mode() & 0o7777,
            has_acl: item.lists.is_some(),
            atime_ns,
            mtime_ns,
            ..Attributes::default()
        },
        access: item.lists.as_ref().and_then(|lists| kept(&lists.access)),
        default: item.lists.as_ref().and_then(|lists| kept(&lists.default)),
    }
}

/// The access and modification times. Never 0, which means now.
pub(super) fn times(item: &Item) -> (u64, u64) {
    let nanoseconds = |seconds: i64, rest: i64| {
        let total = i128::from(seconds) * 1_000_000_000 + i128::from(rest);
        file_time::encode_clamped(total).max(1)
    };
    let metadata = &item.metadata;
    let atime = nanoseconds(metadata.atime(), metadata.atime_nsec());
    (atime, nanoseconds(metadata.mtime(), metadata.mtime_nsec()))
}
