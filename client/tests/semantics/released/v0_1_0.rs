//! The types of version 0.1.0, except those that the changelog lists as changed in 0.2.0.

use cairn_client as client;
use cairn_client::protocol::{self, messages};

literals! {
    client::AccessLists => [attributes, access, default];
    client::AttributeChange => [follow, mode, uid, gid, atime_ns, mtime_ns, atime_now, mtime_now,
        replication];
    client::ClusterConfig => [namenodes, caller, client_name, host, seed, timeouts,
        in_flight_bytes_max, write_window_bytes, tls, token, read_ahead_bytes,
        read_ahead_bytes_max];
    client::FileChecksum => [crc32c, length];
    client::LockRequest => [space, owner, write, start, end, pid];
    client::MemoryUse => [in_flight_bytes, read_ahead_bytes];
    client::Tenure => [session, round];
    client::Timeouts => [patience, connect, request, read, hedge, pipeline];
    client::TokenWish => [user, bearer, lifetime, renewable, acts_for_others];
    client::Verdict => [safety, all_replicas, text];
    client::Waiting => [so_far, failure];
    client::WatchOptions => [scope, others_only];
    client::WriteOptions => [mode, replication, if_exists, parents, sync, mtime_ns, atime_ns];
    messages::admin::FoundClusterReply => [cluster_id, namenodes];
    messages::admin::FsckProblem => [kind, message, path, severe];
    messages::admin::FsckReply => [problems, cursor, inodes, chunks, extents];
    messages::admin::SlowRequest => [time_ms, asked_through, operation, path, user, status,
        duration_us];
    messages::common::Caller => [uid, gid, groups, umask, token, session];
    messages::common::DatanodeAddress => [datanode, address, host, rack, local_socket,
        http_address];
    messages::common::Extent => [offset_in_file, chunk, offset_in_chunk, length, crc32c, crc_known];
    messages::common::Location => [inode, path];
    messages::common::ReplicaTarget => [datanode, incarnation];
    messages::datanode::VolumeReport => [path, capacity_bytes, used_bytes, available_bytes,
        replica_count, failed, reason, filesystem, hanging, copy_bytes];
    messages::feed::Change => [inode, inode_kind, parent, kind, name, path];
    messages::lock::LockHolder => [session, owner, pid, space, mode, start, end, client_name];
    messages::lock::LockOutcome => [conflict, replaced, held];
    messages::lock::LockPiece => [start, end, mode];
    messages::lock::SetLock => [inode, space, owner, mode, start, end, pid];
    messages::operation::AllocateChunk => [replication, whole, exclude, host];
    messages::operation::ChunkGrant => [chunk, epoch, start, capacity, targets, token];
    messages::operation::ClaimInode => [inode];
    messages::operation::CloneRange => [source, source_offset, length, target, target_offset];
    messages::operation::CloseSession => [];
    messages::operation::CommitExtent => [offset_in_file, chunk, epoch, offset_in_chunk, length,
        crc32c, synced];
    messages::operation::Concat => [target, sources];
    messages::operation::Create => [location, kind, mode, rdev, if_exists, replication, extents,
        orphan, parents, mtime_ns, atime_ns, size];
    messages::operation::Delegate => [take, give_back];
    messages::operation::Done => [];
    messages::operation::InodeOutcome => [attributes, offset_in_file, done, length_done, created,
        synced_since];
    messages::operation::InodeRange => [first, end, handle];
    messages::operation::Link => [source, location, if_exists];
    messages::operation::Mkdir => [location, mode, parents];
    messages::operation::NoteReads => [reads];
    messages::operation::Operation => [kind];
    messages::operation::OutcomeValue => [kind];
    messages::operation::Precondition => [location, exists, version, inode, size];
    messages::operation::PunchHole => [location, offset, length, extend];
    messages::operation::ReadNote => [inode, before_ns, atime_ns];
    messages::operation::ReleaseInode => [inode];
    messages::operation::RemoveTree => [location];
    messages::operation::RemoveXattr => [location, follow, name];
    messages::operation::Rename => [source, target, mode];
    messages::operation::ReserveInodes => [count];
    messages::operation::ReturnChunk => [chunk, epoch, length];
    messages::operation::Rmdir => [location];
    messages::operation::SealChunk => [chunk, epoch, failed];
    messages::operation::SetAttributes => [location, follow, mode, uid, gid, atime_ns, mtime_ns,
        atime_now, mtime_now, replication];
    messages::operation::SetXattr => [location, follow, name, value, mode];
    messages::operation::Step => [operation, inode, at_ns, caller];
    messages::operation::Symlink => [location, target];
    messages::operation::Transaction => [preconditions, operations];
    messages::operation::TransactionOutcome => [outcomes];
    messages::operation::Truncate => [location, size, written_ms];
    messages::operation::Unlink => [location];
    messages::operation::WriteBehind => [steps];
    messages::query::Access => [location, mask];
    messages::query::Listing => [entries, more];
    messages::query::LocatedExtent => [extent, token, chunk_index];
    messages::query::LocatedExtents => [attributes, extents, chunks, datanodes, more, expires_at_ms,
        appended_since, changed_by];
    protocol::error::Failure => [code, message];
}

exhaustive_matches! {
    client::AccessListKind => [Access, Default];
    client::Error => [Refused { subject, failure }, Unreachable { subject, patience, failure },
        OutcomeUnknown { subject, failure }, DataLost { subject, offset, length, failure }];
    client::InCustody => [Committed(_), Failed(_), Unknown { version_before }];
    client::Place => [Path(_), Inode(_), Entry(_, _)];
    client::Safety => [Safe, Warned, Bad];
    client::Subject => [Path(_), Inode(_), Cluster];
    client::TokenName => [Id(_), Token(_)];
    client::WatchEvent => [Changes(_), Lost];
    client::WatchScope => [All, Inodes(_), Below(_)];
    messages::admin::DatanodeAdminState => [InService, Decommissioning, Decommissioned,
        Maintenance];
    messages::common::InodeKind => [Unspecified, File, Directory, Symlink, Fifo, Socket, CharDevice,
        BlockDevice];
    messages::lock::LockMode => [Unlocked, Read, Write];
    messages::lock::LockSpace => [Posix, Flock];
    messages::operation::IfExists => [Fail, Open, Truncate, Replace];
    messages::operation::RenameMode => [Replace, NoReplace, Exchange];
    messages::operation::XattrMode => [Set, Create, Replace];
    protocol::error::ErrorCode => [NotFound, AlreadyExists, NotADirectory, IsADirectory, NotEmpty,
        PermissionDenied, NotPermitted, InvalidArgument, NameTooLong, TooManyLinks, LinkLimit,
        NoSpace, FileTooLarge, NoAttribute, TooLarge, NotSupported, WouldBlock, QuotaExceeded,
        DataLost, ChecksumMismatch, PreconditionFailed, NoLocks, Deadlock, LockLost, Delegated,
        SessionExpired, OutcomeUnknown, NotLeader, Unavailable, TimedOut, ConnectionLost,
        Overloaded, StaleEpoch, Sealed, WrongLength, NoReplica, NotEnoughDatanodes, DiskFailed,
        BadToken, Malformed, VersionMismatch, WrongCluster, StaleTerm, Unauthenticated, Internal];
}
