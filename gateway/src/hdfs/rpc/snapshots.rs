//! Calls for snapshots and their differences.

use cairn_client::DifferenceKind;

use super::call::Call;
use super::query::encode_status;
use crate::hadoop::Result;
use crate::hadoop::snapshot_diff::{Cursor, ListingEntry, ReportEntry, SnapshotDiff};
use crate::hadoop::snapshots::QUOTA;
use crate::hdfs::messages::namenode::PathRequest;
use crate::hdfs::messages::snapshots::{
    DiffCursor, DiffEntry, DiffListing, DiffListingEntry, DiffListingReply, DiffReport,
    DiffReportReply, SnapshotListing, SnapshotListingReply, SnapshotRequest, SnapshotStatus,
    SnapshottableListing, SnapshottableListingReply, SnapshottableStatus,
};

pub(super) async fn allow(call: &mut Call, request: PathRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    call.user.allow_snapshot(path).await
}

pub(super) async fn disallow(call: &mut Call, request: PathRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    call.user.disallow_snapshot(path).await
}

pub(super) async fn create(call: &mut Call, request: SnapshotRequest) -> Result<PathRequest> {
    let path = &*call.path(&request.path).await?;
    call.details = Some(format!("snapshotname={}", request.name()));
    let path = call
        .user
        .create_snapshot(path, request.name().as_bytes())
        .await?;
    Ok(PathRequest { path })
}

pub(super) async fn rename(call: &mut Call, request: SnapshotRequest) -> Result<()> {
    let (path, from, to) = (
        &*call.path(&request.path).await?,
        request.name(),
        request.second_name(),
    );
    call.details = Some(format!("oldsnapshotname={from} snapshotname={to}"));
    call.user
        .rename_snapshot(path, from.as_bytes(), to.as_bytes())
        .await
}

pub(super) async fn delete(call: &mut Call, request: SnapshotRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    call.details = Some(format!("snapshotname={}", request.name()));
    call.user
        .delete_snapshot(path, request.name().as_bytes())
        .await
}

pub(super) async fn directories(call: &mut Call, (): ()) -> Result<SnapshottableListingReply> {
    let Some(found) = call.user.snapshottable_directories().await? else {
        return Ok(SnapshottableListingReply { listing: None });
    };
    let directories = found
        .into_iter()
        .map(|it| SnapshottableStatus {
            status: encode_status(it.status),
            quota: QUOTA,
            snapshots: it.snapshots,
            parent: it.parent,
        })
        .collect();
    let listing = Some(SnapshottableListing { directories });
    Ok(SnapshottableListingReply { listing })
}

pub(super) async fn list(call: &mut Call, request: PathRequest) -> Result<SnapshotListingReply> {
    let path = &*call.path(&request.path).await?;
    let found = call.user.snapshots(path).await?.into_iter();
    let snapshots = found.map(|it| SnapshotStatus {
        status: encode_status(it.status),
        id: it.id,
        parent: path.to_vec(),
        is_deleted: false,
    });
    let listing = Some(SnapshotListing {
        snapshots: snapshots.collect(),
    });
    Ok(SnapshotListingReply { listing })
}

async fn differences(call: &mut Call, request: &SnapshotRequest) -> Result<SnapshotDiff> {
    let (path, from, to) = (
        &*call.path(&request.path).await?,
        request.name(),
        request.second_name(),
    );
    call.user
        .snapshot_diff(path, from.as_bytes(), to.as_bytes())
        .await
}

pub(super) async fn diff(call: &mut Call, request: SnapshotRequest) -> Result<DiffReportReply> {
    let entry = |it: ReportEntry| DiffEntry {
        path: it.path,
        label: match it.kind {
            DifferenceKind::Created => "+",
            DifferenceKind::Deleted => "-",
            DifferenceKind::Modified => "M",
            DifferenceKind::Renamed => "R",
        }
        .to_owned(),
        target: it.target,
    };
    let diff = differences(call, &request).await?;
    let report = DiffReport {
        entries: diff.report().map(entry).collect(),
        from: request.name().to_owned(),
        to: request.second_name().to_owned(),
        root: String::from_utf8_lossy(&diff.root).into_owned(),
    };
    Ok(DiffReportReply { report })
}

pub(super) async fn diff_listing(
    call: &mut Call,
    request: SnapshotRequest,
) -> Result<DiffListingReply> {
    let entry = |it: ListingEntry| DiffListingEntry {
        path: it.path,
        directory: it.directory,
        is_reference: it.is_reference,
        target: Some(it.target.unwrap_or_default()),
        file: Some(it.file),
    };
    let entries = |list: Vec<_>| list.into_iter().map(entry).collect();
    let diff = differences(call, &request).await?;
    let start = request.cursor.map(|it| Cursor {
        path: it.path,
        index: usize::try_from(it.index).ok(),
    });
    let found = diff.page(&start.unwrap_or_default());
    let listing = DiffListing {
        modified: entries(found.modified),
        created: entries(found.created),
        deleted: entries(found.deleted),
        is_from_earlier: diff.is_from_earlier(),
        cursor: Some(DiffCursor {
            index: found.next.signed_index(),
            path: found.next.path,
        }),
    };
    Ok(DiffListingReply { listing })
}
