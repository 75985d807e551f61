//! Snapshots and their differences.

use std::borrow::Cow;

use cairn_client::DifferenceKind;
use serde_json::{Value, json};

use super::call::{empty, json_answer};
use super::stat::StatusDocument;
use super::{Answer, Call, Exception, Refusal};
use crate::hadoop::snapshot_diff::{Cursor, ListingEntry, ReportEntry, SnapshotDiff};
use crate::hadoop::snapshots::{QUOTA, snapshot_path};

const NAME: &str = "snapshotname";
const OLD_NAME: &str = "oldsnapshotname";

fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

fn optional<'a>(call: &'a Call, name: &str) -> &'a [u8] {
    call.params.bytes(name).unwrap_or_default()
}

fn required<'a>(call: &'a Call, name: &str, operation: &str) -> Result<&'a [u8], Refusal> {
    call.params.bytes(name).ok_or_else(|| {
        let message = format!("Required param {name} for op: {operation} is null or empty");
        Refusal::new(Exception::IllegalArgument, message)
    })
}

pub(super) async fn allow(call: &Call) -> Answer {
    call.user.allow_snapshot(&call.path).await?;
    Ok(empty())
}

pub(super) async fn disallow(call: &Call) -> Answer {
    call.user.disallow_snapshot(&call.path).await?;
    Ok(empty())
}

pub(super) async fn create(call: &Call) -> Answer {
    let path = call
        .user
        .create_snapshot(&call.path, optional(call, NAME))
        .await?;
    Ok(json_answer(json!({ "Path": path })))
}

pub(super) async fn rename(call: &Call) -> Answer {
    let [from, to] = [OLD_NAME, NAME].map(|name| required(call, name, "RENAMESNAPSHOT"));
    call.user.rename_snapshot(&call.path, from?, to?).await?;
    Ok(empty())
}

pub(super) async fn delete(call: &Call) -> Answer {
    call.user
        .delete_snapshot(&call.path, required(call, NAME, "DELETESNAPSHOT")?)
        .await?;
    Ok(empty())
}

pub(super) async fn directories(call: &Call) -> Answer {
    let Some(found) = call.user.snapshottable_directories().await? else {
        return Ok(json_answer(json!({ "SnapshottableDirectoryList": null })));
    };
    let list = found.into_iter().map(|it| {
        json!({
            "dirStatus": StatusDocument::new(it.status, false),
            "parentFullPath": text(&it.parent),
            "snapshotNumber": it.snapshots,
            "snapshotQuota": QUOTA,
        })
    });
    Ok(json_answer(
        json!({ "SnapshottableDirectoryList": list.collect::<Vec<_>>() }),
    ))
}

pub(super) async fn list(call: &Call) -> Answer {
    let found = call.user.snapshots(&call.path).await?.into_iter();
    let list = found.map(|it| {
        json!({
            "deletionStatus": "ACTIVE",
            "fullPath": snapshot_path(&call.path, &it.status.name),
            "snapshotID": it.id,
            "dirStatus": StatusDocument::new(it.status, false),
        })
    });
    Ok(json_answer(
        json!({ "SnapshotList": list.collect::<Vec<_>>() }),
    ))
}

async fn differences(call: &Call) -> Result<SnapshotDiff, Refusal> {
    let (from, to) = (optional(call, OLD_NAME), optional(call, NAME));
    call.user.snapshot_diff(&call.path, from, to).await
}

fn with_paths(mut entry: Value, source: &[u8], target: Option<&[u8]>) -> Value {
    entry["sourcePath"] = text(source).into();
    if let Some(target) = target {
        entry["targetPath"] = text(target).into();
    }
    entry
}

pub(super) async fn diff(call: &Call) -> Answer {
    let entry = |it: ReportEntry| {
        let kind = match it.kind {
            DifferenceKind::Created => "CREATE",
            DifferenceKind::Deleted => "DELETE",
            DifferenceKind::Modified => "MODIFY",
            DifferenceKind::Renamed => "RENAME",
        };
        with_paths(json!({ "type": kind }), &it.path, it.target.as_deref())
    };
    let diff = differences(call).await?;
    let list: Vec<_> = diff.report().map(entry).collect();
    Ok(json_answer(json!({ "SnapshotDiffReport": {
        "diffList": list,
        "fromSnapshot": text(optional(call, OLD_NAME)),
        "snapshotRoot": text(&diff.root),
        "toSnapshot": text(optional(call, NAME)),
    }})))
}

pub(super) async fn diff_listing(call: &Call) -> Answer {
    let entry = |it: ListingEntry| {
        let ids =
            json!({ "dirId": it.directory, "fileId": it.file, "isReference": it.is_reference });
        with_paths(ids, &it.path, it.target.as_deref())
    };
    let entries = |list: Vec<_>| list.into_iter().map(entry).collect::<Vec<_>>();
    let index = call.params.number_unless_minus_one("snapshotdiffindex")?;
    let start = Cursor {
        path: optional(call, "snapshotdiffstartpath").to_vec(),
        index: index.map(|index| usize::try_from(index).unwrap_or(usize::MAX)),
    };
    let diff = differences(call).await?;
    let listing = diff.page(&start);
    Ok(json_answer(json!({ "SnapshotDiffReportListing": {
        "createList": entries(listing.created),
        "deleteList": entries(listing.deleted),
        "isFromEarlier": diff.is_from_earlier(),
        "lastIndex": listing.next.signed_index(),
        "lastPath": text(&listing.next.path),
        "modifyList": entries(listing.modified),
    }})))
}
