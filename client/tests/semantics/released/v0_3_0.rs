//! The types that version 0.3.0 added or changed, including those of the wire.

use cairn_client::protocol::{self, messages};

literals! {
    messages::admin::FsckFilesReply => [problems, finished, offset];
    messages::admin::FsckFilesRequest => [caller, inodes, offset];
    messages::admin::SpaceReply => [held_bytes, writable_bytes];
    messages::admin::SpaceRequest => [];
    messages::admin::TermReply => [term];
    messages::bucket::BucketIdentity => [path, entry, directory, parent, uid];
    messages::bucket::BucketSetting => [identity, document];
    messages::bucket::BucketSettings => [identity, cors, policy];
    messages::bucket::FetchBucketSettingsRequest => [path];
    messages::caching::InodeGroup => [number, mask, after_index];
    messages::caching::RecallsReply => [revoked, directories];
    messages::caching::RecallsRequest => [session, round, wait_ms];
    messages::caching::ShareReply => [shared, changed_index];
    messages::caching::ShareRequest => [caller, session, sequence, share, handles];
    messages::caching::SubscribeReply => [subscription, changes];
    messages::caching::SubscribeRequest => [caller, subscription, after_index, without_session, add,
        wait_ms];
    messages::datanode::ClusterDirections => [term, time_ms, keys, settings, report_replicas,
        namenodes, digests];
    messages::datanode::HeartbeatRequest => [datanode, boot_nonce, volumes, changed, write_streams,
        reads, failed_sources, certificates, traffic, oldest_unscrubbed_ms];
    messages::datanode::InstructResult => [failure, state, hanging, trailer_crc];
    messages::datanode::RangeDigest => [first_chunk, last_chunk, digest];
    messages::datanode::RegisterDatanodeRequest => [uuid, cluster_id, address, host, rack,
        local_socket, version, boot_nonce, volumes, http_address, datanode, level, highest_chunk,
        former_clusters, hdfs_data_address, is_ssd];
    messages::datanode::ReplicaReportRequest => [datanode, boot_nonce, first_chunk, last_chunk,
        replicas, matched];
    messages::datanode::ReplicaState => [chunk, incarnation, epoch, length, sealed, synced_length,
        bad, gone, has_stranded_blocks];
    messages::find_name::FindNameReply => [directory, name];
    messages::find_name::FindNameRequest => [caller, inode, start_after];
    messages::leased_files::ListLeasedFilesRequest => [caller, after];
    messages::login::BlockKey => [id, secret];
    messages::login::BlockKeys => [keys];
    messages::login::DelegationTokenRequest => [token, renewer];
    messages::login::IssuerInfo => [url, client_id, scope, ca];
    messages::login::KerberosTicket => [token, proof];
    messages::login::LoginGrant => [token, gateway_token, s3_secret, info, real_user, renewer,
        valid_for_ms];
    messages::login::LoginMethods => [kerberos_principal, kerberos_principal_pattern, auth_to_local,
        hdfs_protection, issuers];
    messages::login::LoginRequest => [client, extends, s3_lifetime_ms, credential];
    messages::login::RevokeUserRequest => [caller, user, uid];
    messages::login::RotateTokenKeyRequest => [caller, revoke_old];
    messages::login::Vouched => [principal, effective_user, address];
    messages::maintenance::SetBackgroundSettingsReply => [background, settings];
    messages::maintenance::SetBackgroundSettingsRequest => [caller, background, change];
    messages::mirror::FlushMountsReply => [sessions, names];
    messages::mirror::FlushMountsRequest => [caller, directory];
    messages::mirror::GetMirrorReply => [mirror];
    messages::mirror::GetMirrorRequest => [caller, directory];
    messages::mirror::SetMirror => [mirror, removes];
    messages::mirror::SetMirrorRequest => [caller, change];
    messages::names::RegisterNamesRequest => [caller, users, groups, is_provisional];
    messages::names::RetireNameRequest => [caller, id];
    messages::object::ObjectStatus => [attributes, record, xattrs, extents, content_version];
    messages::object::TreeListing => [entries, cursor, content_versions];
    messages::query::LocatedFiles => [files, path_indexes];
    messages::query::MarkedListing => [listing, has_xattrs];
    messages::query::SmallFiles => [inodes, any_size, paths];
    messages::session::ClusterInfo => [cluster_id, namenodes, leader, settings, time_ms,
        members_index, term, level, gateway_ports];
    messages::session::MutateRequest => [session, sequence, lowest_unanswered, caller, operation,
        handles, request_key, inherits_group, skips_trash, respects_leases, never_recalls, origins];
    messages::snapshot::DirectorySettings => [quota, is_trash_exempt];
    messages::snapshot::GetDirectorySettings => [location];
    messages::status_page::StatusPageReply => [status, next, background, mirrors];
    messages::status_page::StatusPageRequest => [status, detail, start];
    messages::storage::Code => [data, parity];
    messages::storage::GetStoragePolicyRequest => [caller, path];
    messages::storage::SetStoragePolicyRequest => [caller, path, policy];
    messages::storage::StorageUsagePage => [usage, directories, next];
    messages::storage::StorageUsageRequest => [caller, path, cursor];
    messages::storage::UsageCursor => [name, offset];
    messages::stripe::EncodeStripe => [stripe, pieces, sources, targets];
    messages::stripe::FragmentTarget => [chunk, replica, token];
    messages::stripe::LocateStripeRequest => [fragment];
    messages::stripe::Stripe => [chunk, code, length, trailer_crc];
    messages::stripe::StripeLocation => [stripe, fragments];
    messages::transfer::Probe => [token];
    messages::transfer::ProbeReply => [disk_us];
    messages::trash::DeletionOrigin => [deleter, run_ns, kind];
    messages::trash::ListTrashReply => [entries, next, is_waiting, retention_ms, is_exempt, details,
        expired_ns];
    messages::trash::ListTrashRequest => [caller, path, cursor, complete, with_tombstones,
        flushes_mounts, name, since_ns];
    messages::trash::TrashDetails => [run_ns, kind, delay_ns, fate, lacks_contents];
    messages::user_token::WhoAmIReply => [caller, token, real_user];
}

exhaustive_matches! {
    protocol::Method => [Hello, ClusterInfo, OpenSession, KeepAlive, Mutate, Query, Sync,
        ReportReplicas, Changes, WaitLock, LookUpNames, FindName, RegisterNames, RetireName,
        LeaseHolder, ListTrash, Flushed, Subscribe, Share, Recalls, SetStoragePolicy,
        GetStoragePolicy, StorageUsage, AssessLayout, GetMirror, SetMirror, FlushMounts,
        RegisterDatanode, Heartbeat, ReplicaReport, LocateStripe, Instruct, OpenWrite, Packet,
        PacketAck, ReadReplica, LocateReplica, ReadRanges, Probe, AddNamenode, RemoveNamenode,
        TransferLeadership, SetDatanodeState, Status, Space, Background, StatusPage, Fsck,
        FsckFiles, ListLeasedFiles, Metrics, FoundCluster, RaiseLevel, SetSettings,
        SetBackgroundSettings, IssueToken, ListTokens, ChangeToken, WhoAmI, SetPaused, EndRecovery,
        BeginBackup, ReadBackup, EndBackup, IssueS3Key, FetchS3Key, FetchBucketSettings, Login,
        LoginMethods, IssueDelegationToken, FetchDelegationToken, BlockKeys, RevokeUser,
        RotateTokenKey, Logout, Greet, RaftAppend, RaftVote, RaftSnapshot, RaftTransfer, ReadIndex,
        RaftSnapshotStep, RaftTerm];
    messages::datanode::InstructionKind => [Seal(_), Delete(_), Copy(_), Sync(_), Verify(_),
        Encode(_)];
    messages::login::Credential => [Kerberos(_), Jwt(_), Vouched(_)];
    messages::query::QueryKind => [Stat(_), List(_), Extents(_), GetXattr(_), ListXattrs(_),
        Statfs(_), Access(_), TestLock(_), ListLocks(_), SmallFiles(_), GetUsage(_), ListQuotas(_),
        ListSnapshots(_), ListSnapshottable(_), ListChangedDirectories(_), StatObject(_),
        ListTree(_), GetDirectorySettings(_), ListMarked(_)];
    messages::query::QueryResult => [Attributes(_), Listing(_), LocatedExtents(_), Value(_),
        Names(_), Space(_), LockTest(_), LockListing(_), LocatedFiles(_), Usage(_), QuotaListing(_),
        SnapshotListing(_), SnapshottableListing(_), ChangedDirectories(_), ObjectStatus(_),
        TreeListing(_), DirectorySettings(_), MarkedListing(_)];
    messages::status_page::StatusDetail => [Full, Datanodes, Summary];
    messages::trash::DeletionKind => [Unknown, Plain, ByWriter, OwnFile];
    messages::trash::Fate => [Kept, Restored, Purged, Evicted, Foreign];
    protocol::token::GrantKind => [Read { offset, len }, Decode { offset, len }, Append { epoch,
        start }, Instruct { datanode, term }];
}
