//! The operations that are served, with their query parameters. `s3s` answers all others with `NotImplemented`.

use s3s::{S3, S3Request, S3Response, S3Result, dto};

use super::call::Call;
use super::{buckets, complete, copy, delete, get, list, parts, put, tags, uploads};

pub(super) struct Api;

macro_rules! operations {
    ($($module:ident::$name:ident($input:ident) -> $output:ident, $parameters:literal;)*) => {
        #[async_trait::async_trait]
        impl S3 for Api {
            $(async fn $name(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                let (call, input) = Call::of(request, $parameters)?;
                $module::$name(&call, input).await
            })*
        }
    };
}

operations! {
    buckets::list_buckets(ListBucketsInput) -> ListBucketsOutput,
        "bucket-region continuation-token max-buckets prefix";
    buckets::create_bucket(CreateBucketInput) -> CreateBucketOutput, "";
    buckets::head_bucket(HeadBucketInput) -> HeadBucketOutput, "";
    buckets::delete_bucket(DeleteBucketInput) -> DeleteBucketOutput, "";
    buckets::get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput,
        "location";
    buckets::get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput,
        "versioning";
    list::list_objects(ListObjectsInput) -> ListObjectsOutput,
        "delimiter encoding-type marker max-keys prefix";
    list::list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output,
        "continuation-token delimiter encoding-type fetch-owner list-type max-keys prefix start-after";
    list::list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput,
        "delimiter encoding-type key-marker max-keys prefix version-id-marker versions";
    get::get_object(GetObjectInput) -> GetObjectOutput,
        "partNumber versionId";
    get::head_object(HeadObjectInput) -> HeadObjectOutput,
        "partNumber versionId";
    put::put_object(PutObjectInput) -> PutObjectOutput, "";
    copy::copy_object(CopyObjectInput) -> CopyObjectOutput, "";
    copy::upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput,
        "partNumber uploadId";
    delete::delete_object(DeleteObjectInput) -> DeleteObjectOutput,
        "versionId";
    delete::delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput,
        "delete";
    tags::get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput,
        "tagging versionId";
    tags::put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput,
        "tagging versionId";
    tags::delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput,
        "tagging versionId";
    uploads::create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput,
        "uploads";
    uploads::abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput,
        "uploadId";
    uploads::list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput,
        "delimiter encoding-type key-marker max-uploads prefix upload-id-marker uploads";
    parts::upload_part(UploadPartInput) -> UploadPartOutput,
        "partNumber uploadId";
    parts::list_parts(ListPartsInput) -> ListPartsOutput,
        "max-parts part-number-marker uploadId";
    complete::complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput,
        "uploadId";
}
