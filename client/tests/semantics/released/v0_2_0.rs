//! The types that version 0.2.0 added or changed.

use cairn_client as client;
use cairn_client::protocol::{self, messages};

literals! {
    client::ContentSummary => [directories, files, length, space];
    client::CopyOptions => [mode, replication, replace];
    client::Difference => [path, kind, target, inode, parent, is_directory];
    client::Object => [attributes, record, xattrs, reader];
    client::RestoreReport => [restored, errors];
    client::SnapshotRestoreOptions => [delete];
    client::SnapshotRestoreReport => [restored, unchanged, removed, failures];
    client::TrashFilter => [id, deleter, since_ns];
    client::acl::Lists => [access, default];
    client::discovery::Overrides => [namenodes, ca, token_file, certificate, key, token_only];
    client::walk::Found => [path, attributes, depth];
    messages::admin::ClusterCounts => [files, directories, inodes, chunks, chunks_open,
        chunks_under_replicated, chunks_unavailable, chunks_over_replicated, chunks_dead,
        live_bytes, chunk_bytes, copies_running, sweeping, chunks_lossy, moves_running,
        fill_min_permille, fill_max_permille, chunks_staying, chunks_unplaceable, chunks_held,
        chunks_held_unavailable, trash_entries, trash_bytes, snapshots, snapshot_bytes];
    messages::admin::DatanodeStatus => [address, alive, state, heartbeat_age_ms, volumes,
        replica_count, version, write_streams, copies, silent_ms, full, late, level, certificates,
        traffic, is_ahead, hdfs_data_address];
    messages::admin::NamenodeStatus => [namenode, address, role, matched_index, reachable, disk_low,
        version, level, fault, lagging, certificates, requests, hdfs_rpc_address,
        hdfs_data_address];
    messages::admin::RefusedDatanode => [address, reason];
    messages::admin::StatusReply => [cluster_id, term, leader, applied_index, namenodes, datanodes,
        counts, time_ms, version, session_count, local, time_ahead_ms, slow, replication, level,
        settings, paused, recovery, last_backup_ms, holds, refused];
    messages::backup::BackupFile => [name, length];
    messages::backup::BackupHold => [backup, begun_ms, expires_ms, chunk_limit];
    messages::backup::BeginBackupReply => [backup, files];
    messages::common::Attributes => [inode, kind, mode, uid, gid, nlink, size, atime_ns, mtime_ns,
        ctime_ns, rdev, replication, version, allocated, symlink_target, parent, btime_ns, has_acl,
        handle, lease, block_size, snapshottable];
    messages::common::CertificateExpiry => [node_ms, authority_ms];
    messages::common::ClusterSettings => [chunk_size, replication, sync_on_close, session_ttl_ms,
        reclaim_grace_ms, datanode_dead_after_ms, datanode_sync_interval_ms, trash_retention_ms,
        protected_hardlinks];
    messages::datanode::Traffic => [read_bytes, written_bytes, requests];
    messages::datanode::VolumeSpace => [capacity_bytes, used_bytes, available_bytes];
    messages::feed::ChangeSet => [index, session, changes, recalled];
    messages::lease::AcquireLease => [location, holder];
    messages::lease::CreateLeased => [create, holder, block_size];
    messages::lease::EndLease => [location, holder, number, size];
    messages::lease::Lease => [number, holder, uid];
    messages::maintenance::RecoveryStatus => [metadata_time_ms, unknown_chunks, unknown_bytes,
        is_matching];
    messages::maintenance::SettingsChange => [chunk_size, replication, sync_on_close,
        session_ttl_ms, reclaim_grace_ms, datanode_dead_after_ms, datanode_sync_interval_ms,
        trash_retention_ms, protected_hardlinks];
    messages::names::NameEntry => [id, kind, name];
    messages::object::DeleteObject => [object, if_version];
    messages::object::InodeVersion => [inode, version];
    messages::object::ListTree => [bucket, prefix, delimiter, after, cursor, limit, hidden];
    messages::object::ObjectLocation => [bucket, key];
    messages::object::ObjectXattr => [name, value];
    messages::object::Publication => [if_absent, if_version, record, xattrs];
    messages::object::PutObject => [object, publication, mode, staged, extents];
    messages::object::S3Key => [info, secret, token];
    messages::object::StageObject => [object, mode];
    messages::object::TreeEntry => [key, attributes, record];
    messages::operation::Commit => [location, extents, place, mtime_ns, size_at_least, written_ms,
        if_version, lease];
    messages::operation::Share => [take, give_back, give_back_all];
    messages::operation::Shared => [granted, round];
    messages::query::ChunkLocation => [chunk, datanodes, sealed, epoch, bad, preferred_count];
    messages::query::FilesystemSpace => [capacity_bytes, used_bytes, available_bytes, inode_count,
        replication, chunk_count, writable_bytes, namenodes_full, has_quotas];
    messages::query::List => [location, start_after, limit, attributes];
    messages::query::ListingEntry => [name, inode, kind, attributes, covered];
    messages::quota::Allowance => [limit, used];
    messages::quota::DirectoryUsage => [inode, path, totals, quota];
    messages::quota::LimitChange => [limit];
    messages::quota::Quota => [names, space];
    messages::quota::SetQuota => [location, names, space];
    messages::quota::Totals => [names, directories, files, length, allocated, space];
    messages::quota::Usage => [totals, quota, tightest_names, tightest_space, largest, is_partial];
    messages::snapshot::ChangeSnapshots => [location, action];
    messages::snapshot::RenameSnapshot => [from, to];
    messages::snapshot::SnapshotInfo => [id, name, created_ms, period, root];
    messages::snapshot::SnapshotListing => [directory, schedule, snapshots];
    messages::snapshot::SnapshotSchedule => [hourly, daily];
    messages::snapshot::SnapshottableDirectory => [path, attributes, snapshots, schedule];
    messages::trash::PurgeTrash => [entries];
    messages::trash::RestoreTrash => [entry, location];
    messages::trash::SetTrashExempt => [location, exempt];
    messages::trash::TrashEntry => [id, path, directory, is_directory_deleted, attributes, deleter,
        deleted_ns, is_replaced, is_tree];
    messages::trash::TrashPage => [entries, next, is_waiting, retention_ms, is_exempt];
    messages::user_token::TokenInfo => [id, user, bearer, acts_for_others, issued_at_ms,
        expires_at_ms, renewable_until_ms, revoked, is_s3_key];
    protocol::acl::Entry => [tag, permissions];
}

exhaustive_matches! {
    client::DifferenceKind => [Modified, Deleted, Renamed, Created];
    client::discovery::Source => [Override, File(_), Default];
    client::walk::Step => [Enter(_), Leave(_)];
    messages::feed::ChangeKind => [Unspecified, Attributes, Content, Named, Unnamed, Gone];
    messages::operation::CommitPlace => [At, Append, Rewrite];
    messages::operation::OperationKind => [Mkdir(_), Create(_), Symlink(_), Link(_), Rename(_),
        Unlink(_), Rmdir(_), RemoveTree(_), SetAttributes(_), Truncate(_), PunchHole(_),
        SetXattr(_), RemoveXattr(_), Commit(_), AllocateChunk(_), ReturnChunk(_), SealChunk(_),
        Concat(_), CloneRange(_), ClaimInode(_), ReleaseInode(_), CloseSession(_), Transaction(_),
        SetLock(_), WriteBehind(_), Delegate(_), ReserveInodes(_), NoteReads(_), Share(_),
        CreateLeased(_), AcquireLease(_), EndLease(_), RestoreTrash(_), PurgeTrash(_),
        SetTrashExempt(_), SetQuota(_), ChangeSnapshots(_), StageObject(_), PutObject(_),
        DeleteObject(_)];
    messages::operation::OutcomeKind => [Inode(_), Chunk(_), Done(_), Transaction(_), Lock(_),
        Inodes(_), Shared(_)];
    messages::snapshot::SnapshotAction => [Allow(_), Create(_), Rename(_), Delete(_), Schedule(_)];
    messages::snapshot::SnapshotPeriod => [Manual, Hourly, Daily];
    protocol::acl::Tag => [Owner, User(_), Group, NamedGroup(_), Mask, Other];
}
