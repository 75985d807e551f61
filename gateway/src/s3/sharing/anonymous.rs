//! Requests without a user. The gateway matches them against the bucket's policy, and the namenode
//! confines their queries to that bucket.

use cairn_protocol::messages::bucket::anonymous_caller;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::object::{ObjectLocation, UPLOADS};
use cairn_protocol::snapshot::DIRECTORY_NAME;
use s3s::{S3Error, S3Result, s3_error};

use super::policy::{Action, Policy};
use super::setting;
use crate::request::{Shared, Who};
use crate::s3::call::bucket_path;
use crate::s3::guard::Query;
use crate::s3::target::Target;

/// What a policy permits beyond the request that it admitted.
#[derive(Clone, Copy)]
pub(in crate::s3) struct PublicAccess {
    /// Otherwise the reader must not learn whether a key exists.
    pub(in crate::s3) may_list: bool,
}

/// The one answer for all that is private or missing.
pub(in crate::s3) fn denied() -> S3Error {
    s3_error!(
        AccessDenied,
        "this anonymous request is refused: sign with an access key"
    )
}

/// All anonymous readers share one uid, and so one rate limit.
pub(in crate::s3) fn reader(shared: &Shared, target: &Target) -> Who {
    let scope = ObjectLocation {
        bucket: Location::path(bucket_path(shared, &target.bucket)),
        key: target.key.clone(),
    };
    Who {
        name: String::new(),
        caller: anonymous_caller(&scope),
        by_proxy: false,
        real_user: None,
        token: Default::default(),
    }
}

pub(in crate::s3) async fn authorize(
    shared: &Shared,
    operation: &str,
    target: &Target,
    query: &Query,
) -> S3Result<PublicAccess> {
    let action = match operation {
        "GetObject" | "HeadObject" => Action::GetObject,
        "ListObjects" | "ListObjectsV2" | "HeadBucket" => Action::ListBucket,
        "GetBucketLocation" => Action::GetBucketLocation,
        _ => return Err(denied()),
    };
    let prefix = query.get("prefix").unwrap_or_default();
    let mut names = target.key.split('/').chain(prefix.split('/'));
    if !shared.settings().s3_anonymous_reads
        || names.any(|name| name == UPLOADS || name.as_bytes() == DIRECTORY_NAME)
    {
        return Err(denied());
    }
    let document = setting::fetch(shared, &target.bucket).await?.policy;
    let policy = Policy::parse(&document, &target.bucket).ok();
    let policy = policy
        .filter(|it| it.allows(action, &target.key))
        .ok_or_else(denied)?;
    // Otherwise anyone could have a published file served as a web page.
    if query
        .0
        .iter()
        .any(|(name, _)| name.starts_with("response-"))
    {
        return Err(s3_error!(
            InvalidRequest,
            "a read that only the bucket's policy permits cannot override response headers"
        ));
    }
    Ok(PublicAccess {
        may_list: policy.allows(Action::ListBucket, ""),
    })
}
