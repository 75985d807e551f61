//! S3's ACLs. Every bucket and object shows the default one, which names only its owner. Modes and
//! POSIX ACLs decide about access, so a request for `private` changes the mode, or is refused.

use cairn_client::{AttributeChange, Attributes, InodeId, InodeKind};
use s3s::dto::{
    AccessControlPolicy, GetBucketAclInput, GetBucketAclOutput, GetObjectAclInput,
    GetObjectAclOutput, Grant, Grantee, Permission, PutBucketAclInput, PutBucketAclOutput,
    PutObjectAclInput, PutObjectAclOutput, Type,
};
use s3s::{S3Response, S3Result, s3_error};

use super::buckets;
use super::call::Call;
use super::error::translate;
use super::list::owner;

/// The permissions of the group class and of the others.
const SHARED: u32 = 0o077;

pub(super) fn asks_for_private(call: &Call) -> bool {
    call.header("x-amz-acl") == "private"
}

/// Leaves access to a file only to its owner. A directory's mode governs other objects, so it stays.
pub(super) async fn make_private(call: &Call, file: Attributes) -> S3Result<Attributes> {
    if file.kind() != InodeKind::File || file.mode & SHARED == 0 {
        return Ok(file);
    }
    let change = AttributeChange {
        mode: Some(file.mode & !SHARED),
        ..AttributeChange::default()
    };
    call.fs
        .set_attributes(InodeId(file.inode), change)
        .await
        .map_err(translate)
}

fn full_control(uid: u32) -> Grant {
    Grant {
        grantee: Some(Grantee {
            display_name: None,
            email_address: None,
            id: owner(uid).id,
            type_: Type::from_static(Type::CANONICAL_USER),
            uri: None,
        }),
        permission: Some(Permission::from_static(Permission::FULL_CONTROL)),
    }
}

/// Whether the request asks for an ACL that names only the owner. The others that `guard` accepts
/// also name the bucket's owner, and change nothing.
fn is_private(call: &Call, uid: u32, policy: Option<AccessControlPolicy>) -> S3Result<bool> {
    if ![0, uid].contains(&call.caller.uid) {
        return Err(s3_error!(AccessDenied, "only the owner may set an ACL"));
    }
    let mut grants = match policy {
        Some(policy) => policy.grants.unwrap_or_default(),
        None if call.header("x-amz-acl").is_empty() => {
            return Err(s3_error!(
                MissingSecurityHeader,
                "the request needs x-amz-acl or an ACL in its body"
            ));
        }
        None => return Ok(asks_for_private(call)),
    };
    for grantee in grants.iter_mut().filter_map(|it| it.grantee.as_mut()) {
        grantee.display_name = None;
    }
    if grants != [full_control(uid)] {
        return Err(s3_error!(
            NotImplemented,
            "the only ACL is private: grant access with `dfs chmod`, `dfs setfacl` or a bucket policy"
        ));
    }
    Ok(true)
}

async fn stat_object(call: &Call, bucket: &str, key: &str) -> S3Result<Attributes> {
    Ok(call.stat(&call.locate(bucket, key)?, &[]).await?.attributes)
}

pub(super) async fn get_bucket_acl(
    call: &Call,
    input: GetBucketAclInput,
) -> S3Result<S3Response<GetBucketAclOutput>> {
    let uid = buckets::stat(call, &input.bucket).await?.uid;
    Ok(S3Response::new(GetBucketAclOutput {
        grants: Some(vec![full_control(uid)]),
        owner: Some(owner(uid)),
    }))
}

pub(super) async fn get_object_acl(
    call: &Call,
    input: GetObjectAclInput,
) -> S3Result<S3Response<GetObjectAclOutput>> {
    let uid = stat_object(call, &input.bucket, &input.key).await?.uid;
    Ok(S3Response::new(GetObjectAclOutput {
        grants: Some(vec![full_control(uid)]),
        owner: Some(owner(uid)),
        request_charged: None,
    }))
}

pub(super) async fn put_bucket_acl(
    call: &Call,
    input: PutBucketAclInput,
) -> S3Result<S3Response<PutBucketAclOutput>> {
    let bucket = buckets::stat(call, &input.bucket).await?;
    if is_private(call, bucket.uid, input.access_control_policy)? && bucket.mode & SHARED != 0 {
        return Err(s3_error!(
            InvalidRequest,
            "the mode of the bucket's directory admits other users: make it private with `dfs chmod 700`"
        ));
    }
    Ok(S3Response::new(PutBucketAclOutput::default()))
}

pub(super) async fn put_object_acl(
    call: &Call,
    input: PutObjectAclInput,
) -> S3Result<S3Response<PutObjectAclOutput>> {
    let file = stat_object(call, &input.bucket, &input.key).await?;
    if is_private(call, file.uid, input.access_control_policy)? {
        make_private(call, file).await?;
    }
    Ok(S3Response::new(PutObjectAclOutput::default()))
}
