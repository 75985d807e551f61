//! The CORS rules and the policy of a bucket, whatever its mode.

use cairn_protocol::messages::bucket::{
    BucketIdentity, BucketSetting, BucketSettings, CORS_XATTR, POLICY_XATTR,
};
use cairn_protocol::messages::common::{Caller, Location};
use prost::Message;

use crate::namespace::error::OpError;
use crate::namespace::{object, path};
use crate::store::{self, Read};

/// Leaves out a setting that was made for another name, directory or owner.
pub fn bucket_settings(read: &impl Read, bucket: &Location) -> Result<BucketSettings, OpError> {
    let superuser = Caller::default();
    let (directory, _) = object::bucket(read, &superuser, bucket)?;
    let identity = BucketIdentity {
        path: String::from_utf8_lossy(&bucket.path).into_owned(),
        entry: path::resolve(read, &superuser, bucket, false)?.id.0,
        directory: directory.id.0,
        parent: directory.inode.parent,
        uid: directory.inode.uid,
    };
    let document = |name: &str| -> Result<String, OpError> {
        let value = store::xattr::get(read, directory.id, name.as_bytes())?;
        let setting = value.and_then(|value| BucketSetting::decode(value.as_slice()).ok());
        let current = setting.filter(|setting| setting.identity == identity);
        Ok(current.unwrap_or_default().document)
    };
    Ok(BucketSettings {
        cors: document(CORS_XATTR)?,
        policy: document(POLICY_XATTR)?,
        identity,
    })
}
