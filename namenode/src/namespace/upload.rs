//! The directories in which the parts of S3's multipart uploads wait.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::NAME_BYTES_MAX;
use cairn_protocol::messages::object::{
    ObjectLocation, PutObject, UPLOAD_XATTR, UPLOADS, UploadTarget,
};
use prost::Message;

use super::context::Context;
use super::error::OpError;
use super::object::KeyWalk;
use super::path::{self, Node};
use super::permission::STICKY;
use super::{delegation, inode, tree};
use crate::store::{self, Read, StoreError, Txn};

fn key_in(xattr: &[u8]) -> Option<String> {
    let target = UploadTarget::decode(xattr).ok()?;
    Some(target.key).filter(|it| !it.is_empty())
}

/// The key that an upload is for; `None` if the directory is no upload.
pub(super) fn key_of(read: &impl Read, id: InodeId) -> Result<Option<String>, StoreError> {
    let xattr = store::xattr::get(read, id, UPLOAD_XATTR.as_bytes())?;
    Ok(xattr.as_deref().and_then(key_in))
}

/// The name of the upload that a command begins, and the object that it is for.
pub(super) fn begun_by(cmd: &PutObject) -> Option<(&str, ObjectLocation)> {
    let rest = cmd.object.key.strip_prefix(UPLOADS)?.strip_prefix('/')?;
    let name = rest.strip_suffix('/')?;
    let xattrs = &cmd.publication.xattrs;
    let target = ObjectLocation {
        bucket: cmd.object.bucket.clone(),
        key: key_in(&xattrs.iter().rfind(|it| it.name == UPLOAD_XATTR)?.value)?,
    };
    let is_name = name.len() <= NAME_BYTES_MAX && name.bytes().all(|it| it.is_ascii_hexdigit());
    (is_name && !name.is_empty()).then_some((name, target))
}

/// Makes the private directory of an upload, for a caller who may write its key. The directory of
/// all uploads belongs to the bucket's owner and inherits no ACL, so no user can block another.
pub(super) fn begin(
    txn: &mut Txn,
    ctx: &Context,
    name: &str,
    target: &ObjectLocation,
) -> Result<Node, OpError> {
    let walk = KeyWalk::new(txn, &ctx.caller, target)?;
    tree::check_may_add(&ctx.caller, &walk.shown, walk.parent())?;
    walk.check_unobstructed()?;
    let mut bucket = walk.parents[0].clone();
    let mut uploads = match store::dirent::get(txn, bucket.id, UPLOADS.as_bytes())? {
        Some(dirent) => path::load(txn, dirent)?,
        None => {
            let mut made = make_directory(txn, ctx, &mut bucket, UPLOADS, STICKY | 0o777)?;
            (made.inode.uid, made.inode.gid) = (bucket.inode.uid, bucket.inode.gid);
            made
        }
    };
    if !inode::is_directory(&uploads.inode) {
        return Err(walk.failure(ErrorCode::NotADirectory));
    }
    delegation::check(txn, &ctx.caller, &uploads)?;
    tree::check_may_add(&ctx.caller, &walk.shown, &uploads)?;
    if store::dirent::get(txn, uploads.id, name.as_bytes())?.is_some() {
        return Err(walk.failure(ErrorCode::AlreadyExists));
    }
    let upload = make_directory(txn, ctx, &mut uploads, name, 0o700)?;
    store::inode::put(txn, upload.id, &upload.inode);
    Ok(upload)
}

/// Returns it with exactly this mode, for the caller to store.
fn make_directory(
    txn: &mut Txn,
    ctx: &Context,
    parent: &mut Node,
    name: &str,
    mode: u32,
) -> Result<Node, OpError> {
    let mut made = tree::make_directory(txn, ctx, parent, name.as_bytes(), mode)?;
    made.inode.mode = mode;
    made.inode.acl.clear();
    made.inode.default_acl.clear();
    Ok(made)
}
