//! A bucket's CORS rules and policy, in extended attributes that the namenode lets only its owner change.

use cairn_client::{ErrorCode, XattrMode};
use cairn_protocol::messages::bucket::{BucketSetting, BucketSettings, CORS_XATTR, POLICY_XATTR};
use prost::Message;
use s3s::{S3Result, s3_error};

use crate::request::Shared;
use crate::s3::buckets;
use crate::s3::call::{Call, bucket_path};
use crate::s3::error::translate;
use crate::s3::settings::absent;

/// Amazon's limit for a policy.
pub(super) const DOCUMENT_BYTES_MAX: usize = 20 << 10;

#[derive(Clone, Copy)]
pub(super) enum Setting {
    Cors,
    Policy,
}

/// A missing bucket has no settings, so a stranger cannot tell it from a private one.
pub(super) async fn fetch(shared: &Shared, bucket: &str) -> S3Result<BucketSettings> {
    let fs = shared.fs().await.map_err(translate)?;
    let fetched = fs.fetch_bucket_settings(bucket_path(shared, bucket)).await;
    fetched.or_else(|error| match error.code() {
        ErrorCode::NotFound
        | ErrorCode::NotADirectory
        | ErrorCode::NotSupported
        | ErrorCode::NotPermitted => Ok(BucketSettings::default()),
        _ => Err(translate(error)),
    })
}

impl Setting {
    fn xattr(self) -> &'static str {
        match self {
            Self::Cors => CORS_XATTR,
            Self::Policy => POLICY_XATTR,
        }
    }

    /// `None` if it is not set. Otherwise fails unless the caller owns the bucket.
    async fn find(self, call: &Call, bucket: &str) -> S3Result<Option<String>> {
        let directory = buckets::stat(call, bucket).await?;
        if call.caller.scope.is_some() {
            // This fails for a bucket above the scope, whose settings name other prefixes.
            let inside = call.fs.properties(directory.inode.into()).await;
            inside.map_err(translate)?;
        }
        let settings = fetch(&call.shared, bucket).await?;
        let document = match self {
            Self::Cors => settings.cors,
            Self::Policy => settings.policy,
        };
        if document.is_empty() {
            return Ok(None);
        }
        if ![0, settings.identity.uid].contains(&call.caller.uid) {
            return Err(s3_error!(
                AccessDenied,
                "only the bucket's owner has access to this setting"
            ));
        }
        Ok(Some(document))
    }

    pub(super) async fn get(self, call: &Call, bucket: &str) -> S3Result<String> {
        match (self.find(call, bucket).await?, self) {
            (Some(document), _) => Ok(document),
            (None, Self::Cors) => absent("NoSuchCORSConfiguration"),
            (None, Self::Policy) => absent("NoSuchBucketPolicy"),
        }
    }

    pub(super) async fn put(self, call: &Call, bucket: &str, document: String) -> S3Result<()> {
        buckets::stat(call, bucket).await?;
        let identity = fetch(&call.shared, bucket).await?.identity;
        let value = BucketSetting { identity, document }.encode_to_vec();
        let path = call.bucket_path(bucket);
        let stored = call
            .fs
            .set_xattr(path, self.xattr(), value, XattrMode::Set, true)
            .await;
        stored.map(drop).map_err(|error| match error.code() {
            ErrorCode::NotPermitted => s3_error!(
                AccessDenied,
                "only the bucket's owner may change this setting"
            ),
            _ => translate(error),
        })
    }

    /// Also removes a document that does not apply at present, so that it cannot come back.
    pub(super) async fn delete(self, call: &Call, bucket: &str) -> S3Result<()> {
        let is_set = self.find(call, bucket).await?.is_some();
        let removed = call
            .fs
            .remove_xattr(call.bucket_path(bucket), self.xattr(), true)
            .await;
        removed.map(drop).or_else(|error| match error.code() {
            ErrorCode::NoAttribute => Ok(()),
            ErrorCode::NotPermitted if !is_set => Ok(()),
            _ => Err(translate(error)),
        })
    }
}
