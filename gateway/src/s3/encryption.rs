//! Serves SSE-S3 (`AES256`) while the cluster requires encryption at rest, and only then (ADR 61).

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue};
use s3s::dto::{
    GetBucketEncryptionInput, GetBucketEncryptionOutput, PutBucketEncryptionInput,
    PutBucketEncryptionOutput, ServerSideEncryption, ServerSideEncryptionByDefault,
    ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
};
use s3s::{S3Response, S3Result, s3_error};

use super::buckets::check_exists;
use super::call::Call;
use super::error::translate;
use super::settings::absent;

pub(super) const HEADER: &str = "x-amz-server-side-encryption";
pub(super) const AES256: &str = ServerSideEncryption::AES256;

/// The gateway notices a lifted requirement within this time.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);
/// A response may lack the header for this long after the requirement was set.
const OMISSION_MAX: Duration = Duration::from_secs(30);

/// The operations whose responses say how the object is encrypted.
const OBJECT_OPERATIONS: [&str; 8] = [
    "get_object",
    "head_object",
    "put_object",
    "copy_object",
    "create_multipart_upload",
    "upload_part",
    "upload_part_copy",
    "complete_multipart_upload",
];

async fn is_required(call: &Call, age: Duration) -> S3Result<bool> {
    let answer = call.fs.internal().requires_encryption_within(age).await;
    answer.map_err(translate)
}

async fn expect_required(call: &Call) -> S3Result<()> {
    if is_required(call, ANSWER_AGE_MAX).await? || is_required(call, Duration::ZERO).await? {
        return Ok(());
    }
    Err(s3_error!(
        NotImplemented,
        "server-side encryption needs a cluster that requires encryption at rest: see `dfs admin encryption`"
    ))
}

/// Refuses a request for encryption that the cluster does not ensure. Returns whether the response
/// gets the header.
pub(super) async fn check(call: &Call, operation: &str) -> S3Result<bool> {
    if !call.header(HEADER).is_empty() {
        expect_required(call).await?;
    }
    let age = match call.fs.internal().requires_encryption() {
        true => ANSWER_AGE_MAX,
        false => OMISSION_MAX,
    };
    // A request that has not asked for encryption must not fail for want of the answer.
    let is_required =
        OBJECT_OPERATIONS.contains(&operation) && is_required(call, age).await.unwrap_or(false);
    // New data goes only to encrypted volumes, but a volume that has lost its encryption keeps the old.
    let is_new_data = matches!(
        operation,
        "put_object" | "create_multipart_upload" | "upload_part"
    );
    Ok(is_required && (is_new_data || !call.fs.internal().has_plain_volume()))
}

pub(super) fn add_header(headers: &mut HeaderMap) {
    headers.insert(HEADER, HeaderValue::from_static(AES256));
}

pub(super) async fn get_bucket_encryption(
    call: &Call,
    input: GetBucketEncryptionInput,
) -> S3Result<S3Response<GetBucketEncryptionOutput>> {
    check_exists(call, &input.bucket).await?;
    if !is_required(call, Duration::ZERO).await? {
        return absent("ServerSideEncryptionConfigurationNotFoundError");
    }
    let rule = ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: Some(ServerSideEncryptionByDefault {
            kms_master_key_id: None,
            sse_algorithm: ServerSideEncryption::from_static(AES256),
        }),
        blocked_encryption_types: None,
        bucket_key_enabled: Some(false),
    };
    Ok(S3Response::new(GetBucketEncryptionOutput {
        server_side_encryption_configuration: Some(ServerSideEncryptionConfiguration {
            rules: vec![rule],
        }),
    }))
}

/// Stores nothing, because the only rule that it accepts is the one that every bucket has.
pub(super) async fn put_bucket_encryption(
    call: &Call,
    input: PutBucketEncryptionInput,
) -> S3Result<S3Response<PutBucketEncryptionOutput>> {
    check_exists(call, &input.bucket).await?;
    let rules = input.server_side_encryption_configuration.rules;
    let mut defaults = rules
        .into_iter()
        .filter_map(|it| it.apply_server_side_encryption_by_default);
    if defaults.any(|it| it.sse_algorithm.as_str() != AES256 || it.kms_master_key_id.is_some()) {
        return Err(s3_error!(
            NotImplemented,
            "the only algorithm is AES256, without a KMS key"
        ));
    }
    expect_required(call).await?;
    Ok(S3Response::new(PutBucketEncryptionOutput::default()))
}
