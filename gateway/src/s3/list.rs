//! The three listings of objects. A continuation token is the last key, so any gateway can go on.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_client::ListedObject;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::object::{ListTree, UPLOADS};
use percent_encoding::utf8_percent_encode;
use s3s::dto::{
    CommonPrefix, EncodingType, ListObjectVersionsInput, ListObjectVersionsOutput,
    ListObjectsInput, ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output, Object,
    ObjectStorageClass, ObjectVersion, ObjectVersionStorageClass, Owner,
};
use s3s::{S3Response, S3Result, s3_error};

use super::call::{Call, NULL_VERSION, check_version};
use super::controls::mask;
use super::error::translate;
use super::get;
use super::record::{Record, timestamp};
use super::signature::IN_PATH;

const PAGE_MAX: i32 = 1000;

/// Of the XML for one entry with the longest key, URL-encoded.
const ENTRY_BYTES: u64 = 4 << 10;

pub(super) fn owner(uid: u32) -> Owner {
    Owner {
        display_name: None,
        id: Some(uid.to_string()),
    }
}

pub(super) fn url_encode(key: &str) -> String {
    utf8_percent_encode(key, IN_PATH).to_string()
}

/// The size of a page, for a parameter such as `max-keys`.
pub(super) fn page_size(requested: Option<i32>) -> S3Result<usize> {
    let size = usize::try_from(requested.unwrap_or(PAGE_MAX).min(PAGE_MAX));
    size.map_err(|_| s3_error!(InvalidArgument, "the size of a page must not be negative"))
}

/// [`page_size`], once there is memory for such a page.
pub(super) async fn reserve_page(call: &Call, requested: Option<i32>) -> S3Result<usize> {
    let size = page_size(requested)?;
    call.reserve(size as u64 * ENTRY_BYTES).await?;
    Ok(size)
}

/// The parameters that all listings share.
pub(super) struct Scope<'a> {
    pub(super) prefix: &'a str,
    pub(super) delimiter: &'a str,
    is_encoded: bool,
}

impl<'a> Scope<'a> {
    pub(super) fn of(call: &'a Call) -> S3Result<Self> {
        let encoding = call.query.get("encoding-type");
        if encoding.is_some_and(|encoding| encoding != EncodingType::URL) {
            return Err(s3_error!(InvalidArgument, "the only encoding-type is url"));
        }
        Ok(Self {
            prefix: call.query.get("prefix").unwrap_or_default(),
            delimiter: call.query.get("delimiter").unwrap_or_default(),
            is_encoded: encoding.is_some(),
        })
    }

    /// A key as the response shows it.
    pub(super) fn show(&self, key: &str) -> String {
        match self.is_encoded {
            true => url_encode(key),
            false => mask(key),
        }
    }

    pub(super) fn shown_delimiter(&self) -> Option<String> {
        (!self.delimiter.is_empty()).then(|| self.show(self.delimiter))
    }
}

#[derive(Default)]
struct Page {
    objects: Vec<Object>,
    prefixes: Vec<CommonPrefix>,
    /// The last key or prefix, not encoded, if more follow.
    next: Option<String>,
}

async fn page(
    call: &Call,
    bucket: &str,
    scope: &Scope<'_>,
    after: &str,
    max_keys: Option<i32>,
) -> S3Result<Page> {
    let size = reserve_page(call, max_keys).await?;
    let query = ListTree {
        bucket: Location::path(call.bucket_path(bucket)),
        prefix: scope.prefix.to_owned(),
        delimiter: scope.delimiter.to_owned(),
        after: after.to_owned(),
        cursor: Vec::new(),
        limit: size as u32 + 1,
        hidden: UPLOADS.to_owned(),
        refuses_gaps: true,
    };
    let mut entries = call.fs.list_tree(query).await.map_err(translate)?;
    let _turn = call.budget.formatting_turn(entries.len()).await;
    let mut page = Page::default();
    if entries.len() > size {
        entries.truncate(size);
        page.next = entries.last().map(|last| last.entry.key.clone());
    }
    for ListedObject {
        entry,
        content_version,
    } in entries
    {
        let key = Some(scope.show(&entry.key));
        let Some(attributes) = &entry.attributes else {
            page.prefixes.push(CommonPrefix { prefix: key });
            continue;
        };
        let record = Record::decode_or_derive(attributes, &entry.record, content_version);
        let checksum = record.stored_checksum();
        page.objects.push(Object {
            checksum_algorithm: checksum.as_ref().map(|it| vec![it.algorithm.into()]),
            checksum_type: checksum.map(|it| it.kind()),
            e_tag: Some(record.etag()),
            key,
            last_modified: Some(timestamp(attributes.mtime_ns)),
            owner: Some(owner(attributes.uid)),
            restore_status: None,
            size: Some(get::size(attributes).cast_signed()),
            storage_class: Some(ObjectStorageClass::from_static(
                ObjectStorageClass::STANDARD,
            )),
        });
    }
    Ok(page)
}

pub(super) async fn list_objects(
    call: &Call,
    input: ListObjectsInput,
) -> S3Result<S3Response<ListObjectsOutput>> {
    let (scope, marker) = (Scope::of(call)?, input.marker.unwrap_or_default());
    let page = page(call, &input.bucket, &scope, &marker, input.max_keys).await?;
    Ok(S3Response::new(ListObjectsOutput {
        name: Some(input.bucket),
        prefix: Some(scope.show(scope.prefix)),
        delimiter: scope.shown_delimiter(),
        encoding_type: input.encoding_type,
        max_keys: input.max_keys.or(Some(PAGE_MAX)),
        marker: Some(scope.show(&marker)),
        is_truncated: Some(page.next.is_some()),
        next_marker: page.next.map(|key| scope.show(&key)),
        contents: Some(page.objects),
        common_prefixes: Some(page.prefixes),
        ..ListObjectsOutput::default()
    }))
}

pub(super) async fn list_objects_v2(
    call: &Call,
    input: ListObjectsV2Input,
) -> S3Result<S3Response<ListObjectsV2Output>> {
    let scope = Scope::of(call)?;
    let after = match input.continuation_token.as_deref() {
        None | Some("") => input.start_after.clone().unwrap_or_default(),
        Some(token) => {
            let key = URL_SAFE_NO_PAD.decode(token).ok();
            let key = key.and_then(|bytes| String::from_utf8(bytes).ok());
            key.ok_or_else(|| s3_error!(InvalidArgument, "the continuation token is not valid"))?
        }
    };
    let mut page = page(call, &input.bucket, &scope, &after, input.max_keys).await?;
    if input.fetch_owner != Some(true) {
        page.objects
            .iter_mut()
            .for_each(|object| object.owner = None);
    }
    Ok(S3Response::new(ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(scope.show(scope.prefix)),
        delimiter: scope.shown_delimiter(),
        encoding_type: input.encoding_type,
        max_keys: input.max_keys.or(Some(PAGE_MAX)),
        start_after: input.start_after.map(|key| scope.show(&key)),
        continuation_token: input.continuation_token,
        key_count: Some((page.objects.len() + page.prefixes.len()) as i32),
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.map(|key| URL_SAFE_NO_PAD.encode(key)),
        contents: Some(page.objects),
        common_prefixes: Some(page.prefixes),
        ..ListObjectsV2Output::default()
    }))
}

pub(super) async fn list_object_versions(
    call: &Call,
    input: ListObjectVersionsInput,
) -> S3Result<S3Response<ListObjectVersionsOutput>> {
    let version_marker = input.version_id_marker.unwrap_or_default();
    check_version(Some(version_marker.as_str()).filter(|it| !it.is_empty()))?;
    let (scope, marker) = (Scope::of(call)?, input.key_marker.unwrap_or_default());
    let page = page(call, &input.bucket, &scope, &marker, input.max_keys).await?;
    let version = |object: Object| ObjectVersion {
        checksum_algorithm: object.checksum_algorithm,
        checksum_type: object.checksum_type,
        e_tag: object.e_tag,
        is_latest: Some(true),
        key: object.key,
        last_modified: object.last_modified,
        owner: object.owner,
        restore_status: None,
        size: object.size,
        storage_class: Some(ObjectVersionStorageClass::from_static(
            ObjectVersionStorageClass::STANDARD,
        )),
        version_id: Some(NULL_VERSION.to_owned()),
    };
    Ok(S3Response::new(ListObjectVersionsOutput {
        name: Some(input.bucket),
        prefix: Some(scope.show(scope.prefix)),
        delimiter: scope.shown_delimiter(),
        encoding_type: input.encoding_type,
        max_keys: input.max_keys.or(Some(PAGE_MAX)),
        key_marker: Some(scope.show(&marker)),
        version_id_marker: Some(version_marker),
        is_truncated: Some(page.next.is_some()),
        next_version_id_marker: page.next.as_ref().map(|_| NULL_VERSION.to_owned()),
        next_key_marker: page.next.map(|key| scope.show(&key)),
        versions: Some(page.objects.into_iter().map(version).collect()),
        common_prefixes: Some(page.prefixes),
        ..ListObjectVersionsOutput::default()
    }))
}
