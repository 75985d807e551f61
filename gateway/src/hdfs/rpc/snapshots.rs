//! Calls for snapshots and their differences.

use cairn_client::{Difference, DifferenceKind};

use super::call::Call;
use super::query::encode_status;
use crate::hadoop::Result;
use crate::hadoop::snapshots::{self, ListedDifference, QUOTA};
use crate::hdfs::messages::namenode::PathRequest;
use crate::hdfs::messages::snapshots::{
    DiffCursor, DiffEntry, DiffListing, DiffListingEntry, DiffListingReply, DiffReport,
    DiffReportReply, SnapshotListing, SnapshotListingReply, SnapshotRequest, SnapshotStatus,
    SnapshottableListing, SnapshottableListingReply, SnapshottableStatus,
};

pub(super) async fn allow(call: &mut Call, request: PathRequest) -> Result<()> {
    let path = call.path(&request.path)?;
    call.user.allow_snapshot(path).await
}

pub(super) async fn disallow(call: &mut Call, request: PathRequest) -> Result<()> {
    let path = call.path(&request.path)?;
    call.user.disallow_snapshot(path).await
}

pub(super) async fn create(call: &mut Call, request: SnapshotRequest) -> Result<PathRequest> {
    let path = call.path(&request.path)?;
    call.details = Some(format!("snapshotname={}", request.name()));
    let path = call
        .user
        .create_snapshot(path, request.name().as_bytes())
        .await?;
    Ok(PathRequest { path })
}

pub(super) async fn rename(call: &mut Call, request: SnapshotRequest) -> Result<()> {
    let (path, from, to) = (
        call.path(&request.path)?,
        request.name(),
        request.second_name(),
    );
    call.details = Some(format!("oldsnapshotname={from} snapshotname={to}"));
    call.user
        .rename_snapshot(path, from.as_bytes(), to.as_bytes())
        .await
}

pub(super) async fn delete(call: &mut Call, request: SnapshotRequest) -> Result<()> {
    let path = call.path(&request.path)?;
    call.details = Some(format!("snapshotname={}", request.name()));
    call.user
        .delete_snapshot(path, request.name().as_bytes())
        .await
}

pub(super) async fn directories(call: &mut Call, (): ()) -> Result<SnapshottableListingReply> {
    let found = call.user.snapshottable_directories().await?.into_iter();
    let directories: Vec<_> = found
        .map(|it| SnapshottableStatus {
            status: encode_status(it.status),
            quota: QUOTA,
            snapshots: it.snapshots,
            parent: it.parent,
        })
        .collect();
    let listing = (!directories.is_empty()).then_some(SnapshottableListing { directories });
    Ok(SnapshottableListingReply { listing })
}

pub(super) async fn list(call: &mut Call, request: PathRequest) -> Result<SnapshotListingReply> {
    let path = call.path(&request.path)?;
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

async fn differences(call: &mut Call, request: &SnapshotRequest) -> Result<Vec<Difference>> {
    let (path, from, to) = (
        call.path(&request.path)?,
        request.name(),
        request.second_name(),
    );
    call.user
        .snapshot_diff(path, from.as_bytes(), to.as_bytes())
        .await
}

pub(super) async fn diff(call: &mut Call, request: SnapshotRequest) -> Result<DiffReportReply> {
    let entry = |it: Difference| DiffEntry {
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
    let report = DiffReport {
        entries: differences(call, &request)
            .await?
            .into_iter()
            .map(entry)
            .collect(),
        from: request.name().to_owned(),
        to: request.second_name().to_owned(),
        root: request.path,
    };
    Ok(DiffReportReply { report })
}

/// The whole listing in one page.
pub(super) async fn diff_listing(
    call: &mut Call,
    request: SnapshotRequest,
) -> Result<DiffListingReply> {
    let entry = |it: ListedDifference| DiffListingEntry {
        path: it.path,
        directory: it.directory,
        is_reference: it.is_reference,
        target: it.target,
        file: Some(it.file),
    };
    let entries = |list: Vec<_>| list.into_iter().map(entry).collect();
    let found = snapshots::DiffListing::from(differences(call, &request).await?);
    let listing = DiffListing {
        modified: entries(found.modified),
        created: entries(found.created),
        deleted: entries(found.deleted),
        is_from_earlier: true,
        cursor: Some(DiffCursor {
            path: Vec::new(),
            index: -1,
        }),
    };
    Ok(DiffListingReply { listing })
}
