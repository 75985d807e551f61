//! DeleteObject and DeleteObjects.

use futures::{StreamExt, stream};
use s3s::dto::{
    self, DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput,
    DeletedObject, ObjectIdentifier,
};
use s3s::{S3Response, S3Result, s3_error};

use super::buckets;
use super::call::{Call, check_version};
use super::conditions::{EntityTags, WriteConditions};
use super::controls::mask;
use super::error::translate;

const KEYS_MAX: usize = 1000;

/// Deletes of one batch in flight. The leader packs them into few log entries.
const CONCURRENCY: usize = 64;

/// Of the keys of one batch in the audit log.
const DETAILS_BYTES_MAX: usize = 16 << 10;

pub(super) async fn delete_object(
    call: &Call,
    input: DeleteObjectInput,
) -> S3Result<S3Response<DeleteObjectOutput>> {
    let conditions = super::conditions::of_write(&call.headers)?;
    if conditions.if_absent {
        return Err(s3_error!(
            NotImplemented,
            "the condition of a delete is If-Match"
        ));
    }
    delete(call, &input.bucket, &input.key, conditions).await?;
    Ok(S3Response::new(DeleteObjectOutput::default()))
}

async fn delete(call: &Call, bucket: &str, key: &str, conditions: WriteConditions) -> S3Result<()> {
    let at = &call.locate(bucket, key)?;
    let delete = |version| call.fs.delete_object(at, version);
    conditions.apply(call, at, delete).await?.map_err(translate)
}

pub(super) async fn delete_objects(
    call: &Call,
    input: DeleteObjectsInput,
) -> S3Result<S3Response<DeleteObjectsOutput>> {
    let (bucket, objects) = (&input.bucket, input.delete.objects);
    if !(1..=KEYS_MAX).contains(&objects.len()) {
        return Err(s3_error!(MalformedXML, "a batch has 1 to {KEYS_MAX} keys"));
    }
    let keys: Vec<&String> = objects.iter().map(|object| &object.key).collect();
    let mut details = format!("count={} keys={keys:?}", keys.len());
    details.truncate(details.floor_char_boundary(DETAILS_BYTES_MAX));
    call.exchange.with(|facts| facts.details = Some(details));
    buckets::stat(call, bucket).await?;
    let deletes = stream::iter(objects).map(|object| async move {
        let result = delete_listed(call, bucket, &object).await;
        (object, result)
    });
    let results: Vec<_> = deletes.buffered(CONCURRENCY).collect().await;
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for (
        ObjectIdentifier {
            key, version_id, ..
        },
        result,
    ) in results
    {
        match result {
            Ok(()) if input.delete.quiet == Some(true) => {}
            Ok(()) => deleted.push(DeletedObject {
                key: Some(mask(key)),
                version_id: version_id.map(mask),
                ..DeletedObject::default()
            }),
            Err(error) => errors.push(dto::Error {
                code: Some(error.code().as_str().to_owned()),
                key: Some(mask(key)),
                message: error.message().map(mask),
                version_id: version_id.map(mask),
            }),
        }
    }
    Ok(S3Response::new(DeleteObjectsOutput {
        deleted: Some(deleted),
        errors: Some(errors),
        ..DeleteObjectsOutput::default()
    }))
}

async fn delete_listed(call: &Call, bucket: &str, object: &ObjectIdentifier) -> S3Result<()> {
    check_version(object.version_id.as_deref())?;
    if object.size.is_some() || object.last_modified_time.is_some() {
        return Err(s3_error!(
            NotImplemented,
            "the condition of a delete is its ETag"
        ));
    }
    let conditions = WriteConditions {
        if_absent: false,
        if_match: object
            .e_tag
            .as_ref()
            .map(|it| EntityTags::one(it.value(), it.as_weak().is_some())),
    };
    delete(call, bucket, &object.key, conditions).await
}
