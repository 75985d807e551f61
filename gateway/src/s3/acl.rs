//! S3's ACLs. Every bucket and object has the default one, which names only its owner. Modes and
//! POSIX ACLs decide about access, as a policy would on Amazon.

use s3s::dto::{
    AccessControlPolicy, GetBucketAclInput, GetBucketAclOutput, GetObjectAclInput,
    GetObjectAclOutput, Grant, Grantee, Permission, PutBucketAclInput, PutBucketAclOutput,
    PutObjectAclInput, PutObjectAclOutput, Type,
};
use s3s::{S3Response, S3Result, s3_error};

use super::buckets;
use super::call::Call;
use super::list::owner;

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

/// Accepts only the ACL that is already set. `guard` has checked a canned one.
fn check_unchanged(call: &Call, uid: u32, policy: Option<AccessControlPolicy>) -> S3Result<()> {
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
        None => return Ok(()),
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
    Ok(())
}

async fn object_owner(call: &Call, bucket: &str, key: &str) -> S3Result<u32> {
    let object = call.stat(&call.locate(bucket, key)?, &[]).await?;
    Ok(object.attributes.uid)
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
    let uid = object_owner(call, &input.bucket, &input.key).await?;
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
    let uid = buckets::stat(call, &input.bucket).await?.uid;
    check_unchanged(call, uid, input.access_control_policy)?;
    Ok(S3Response::new(PutBucketAclOutput::default()))
}

pub(super) async fn put_object_acl(
    call: &Call,
    input: PutObjectAclInput,
) -> S3Result<S3Response<PutObjectAclOutput>> {
    let uid = object_owner(call, &input.bucket, &input.key).await?;
    check_unchanged(call, uid, input.access_control_policy)?;
    Ok(S3Response::new(PutObjectAclOutput::default()))
}
