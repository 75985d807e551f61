//! A file open for reads and writes at any offset: what it costs, and what failures do to what it holds.

use bytes::Bytes;
use cairn_client::{FileSystem, OpenFile};
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::operation::IfExists;
use cairn_protocol::{ErrorCode, Failure};

use crate::fake::{FakeCluster, Interrupted, pattern};

async fn create(fs: &FileSystem, path: &str) -> OpenFile {
    let created = fs.create(path, 0o644, IfExists::Fail).await;
    let (attributes, _) = created.expect("the name is new");
    fs.open_file_known(&attributes)
}

/// Both shared streams have their chunks.
async fn warm_up(fs: &FileSystem) {
    for path in ["/warm-1", "/warm-2"] {
        let file = create(fs, path).await;
        file.write(0, "x".into()).await.expect("there is room");
        file.flush().await.expect("nothing fails yet");
    }
}

#[tokio::test]
async fn a_small_new_file_is_one_append_and_one_commit_however_it_is_written() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    warm_up(&fs).await;
    let content = pattern(300_000, 3);
    let file = create(&fs, "/file").await;
    let (packets, applied, queries) = {
        let state = cluster.state();
        (state.packets, state.applied.len(), state.queries)
    };
    for (index, piece) in content.chunks(10_000).enumerate() {
        let bytes = content.slice_ref(piece);
        file.write(index as u64 * 10_000, bytes).await.unwrap();
    }
    // Nothing has been sent yet, and all of it can be read.
    assert!(file.is_dirty());
    assert_eq!(file.size(), 300_000);
    assert!(file.read(0, 1 << 20).await.unwrap() == content);
    assert_eq!(cluster.state().packets, packets);
    let attributes = file.flush().await.unwrap().unwrap();
    assert_eq!(attributes.size, 300_000);
    assert!(!file.is_dirty());
    assert_eq!(file.flush().await.unwrap(), None, "told once");
    let state = cluster.state();
    assert_eq!(state.packets, packets + 1);
    assert_eq!(state.applied[applied..], ["commit"]);
    assert_eq!(state.queries, queries);
    assert!(state.content("/file").unwrap() == content);
}

#[tokio::test]
async fn a_size_that_the_bytes_reach_costs_no_commit() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    warm_up(&fs).await;
    let file = create(&fs, "/file").await;
    let applied = cluster.state().applied.len();
    file.grow_later(6).await.unwrap();
    assert_eq!(file.read(0, 9).await.unwrap(), [0; 6][..]);
    file.write(0, "filled".into()).await.unwrap();
    assert_eq!(file.flush().await.unwrap().unwrap().size, 6);
    assert!(!file.is_dirty());
    assert_eq!(cluster.state().applied[applied..], ["commit"]);
    let error = file.grow_later(1 << 63).await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::FileTooLarge);
}

#[tokio::test]
async fn a_size_is_committed_after_the_bytes_and_lost_with_them() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let refuse = |code: ErrorCode| {
        let refusal = vec![Failure::from(code)];
        cluster.state().faults.refusals.insert("commit", refusal);
    };
    // In one go, and through a stream.
    for (path, length) in [("/small", 1000), ("/large", 6 << 20)] {
        let content = pattern(length, 1);
        let file = create(&fs, path).await;
        file.grow_later(length as u64 + 3).await.unwrap();
        file.write(0, content.clone()).await.unwrap();
        refuse(ErrorCode::NoSpace);
        assert!(!file.has_size_before_bytes());
        file.flush().await.unwrap_err();
        // It goes on trying in the background.
        let so_far = cluster.state().content(path).unwrap();
        assert!(so_far.len() <= length || so_far[..length] == content);
        file.flush().await.unwrap();
        let expected = [&content[..], &[0; 3]].concat();
        assert!(cluster.state().content(path).unwrap() == expected);
        let commits = std::mem::take(&mut cluster.state().commits);
        let size = commits.iter().position(|commit| commit.size_at_least > 0);
        assert_eq!(size, Some(commits.len() - 1));
    }
    let file = create(&fs, "/lost").await;
    file.grow_later(6).await.unwrap();
    file.write(0, "abc".into()).await.unwrap();
    refuse(ErrorCode::PreconditionFailed);
    file.flush().await.unwrap_err();
    file.flush().await.unwrap();
    assert_eq!(cluster.state().content("/lost").unwrap(), b"");
    assert_eq!(file.size(), 0);
}

#[tokio::test]
async fn a_size_that_was_refused_is_committed_again_whatever_is_heard_of_the_file() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let file = create(&fs, "/file").await;
    file.grow_later(6).await.unwrap();
    let refusal = vec![Failure::from(ErrorCode::NoSpace)];
    cluster.state().faults.refusals.insert("commit", refusal);
    file.flush().await.unwrap_err();
    // As a mount has it that wrote the commit behind.
    file.observe(&Attributes {
        size: 6,
        version: file.version(),
        ..Attributes::default()
    });
    file.flush().await.unwrap();
    assert_eq!(cluster.state().content("/file").unwrap(), [0; 6]);
}

#[tokio::test]
async fn a_size_outlives_a_session_that_ends_in_the_midst_of_its_commit() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let file = create(&fs, "/file").await;
    file.grow_later(6).await.unwrap();
    cluster.state().faults.interrupted = Some(("commit", Interrupted::Before));
    file.try_commit().await;
    file.flush().await.unwrap();
    assert_eq!(cluster.state().content("/file").unwrap(), [0; 6]);
}

/// A namenode refuses bytes that are older than a change by another session, if their client has been silent since.
#[tokio::test]
async fn after_a_commit_in_doubt_bytes_stay_older_than_what_others_wrote_and_only_than_that() {
    let changed_ms = u64::MAX / 2_000_000;
    for (interrupted, is_ours) in [(Interrupted::After, true), (Interrupted::Overtaken, false)] {
        for is_size in [true, false] {
            let cluster = FakeCluster::start(1, 3).await;
            let fs = cluster.connect().await;
            let file = create(&fs, "/file").await;
            match is_size {
                true => file.grow_later(6).await.unwrap(),
                false => file.write(0, "before".into()).await.unwrap(),
            }
            cluster.state().ctime_ns = changed_ms * 1_000_000;
            cluster.state().faults.interrupted = Some(("commit", interrupted));
            file.try_commit().await;
            file.write(0, "filled".into()).await.unwrap();
            file.flush().await.unwrap();
            let state = cluster.state();
            assert_eq!(state.content("/file").unwrap(), b"filled");
            let with_bytes = state.commits.iter().rfind(|it| !it.extents.is_empty());
            let written_ms = with_bytes.unwrap().written_ms;
            if is_ours {
                assert_eq!(written_ms, changed_ms, "a size: {is_size}");
            } else {
                assert!(written_ms < changed_ms, "a size: {is_size}");
            }
        }
    }
}

#[tokio::test]
async fn bytes_that_are_written_while_the_size_is_on_its_way_are_known_to_come_after_it() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    warm_up(&fs).await;
    let file = create(&fs, "/file").await;
    file.grow_later(6).await.unwrap();
    file.write(0, "abc".into()).await.unwrap();
    let packets = cluster.state().packets;
    file.commit_soon();
    while cluster.state().packets == packets {
        tokio::task::yield_now().await;
    }
    file.write(3, "def".into()).await.unwrap();
    assert!(file.has_size_before_bytes());
    file.flush().await.unwrap();
    assert!(!file.has_size_before_bytes());
}

#[tokio::test]
async fn a_file_that_is_cut_does_not_grow_by_what_was_done_before() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let file = create(&fs, "/file").await;
    for round in 0..50 {
        file.grow_later(100).await.unwrap();
        // The commit of the size is on its way, or is not.
        file.commit_soon();
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        file.truncate(2).await.unwrap();
        file.flush().await.unwrap();
        assert_eq!(file.size(), 2);
        assert_eq!(cluster.state().content("/file").unwrap(), [0; 2]);
    }
}

#[tokio::test]
async fn files_that_are_flushed_at_once_share_appends() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    warm_up(&fs).await;
    let mut files = Vec::new();
    for index in 0..100_u8 {
        let file = create(&fs, &format!("/{index}")).await;
        file.write(0, pattern(5000, index)).await.unwrap();
        files.push(file);
    }
    let packets = cluster.state().packets;
    let flushes = files.iter().map(OpenFile::flush);
    futures::future::try_join_all(flushes).await.unwrap();
    let state = cluster.state();
    let packets = state.packets - packets;
    assert!(packets < 50, "{packets} packets for 100 files");
    for index in 0..100_u8 {
        let content = state.content(&format!("/{index}")).unwrap();
        assert!(content == pattern(5000, index));
    }
}

#[tokio::test]
async fn scattered_writes_share_an_append_and_a_commit_and_later_ones_win() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    warm_up(&fs).await;
    let file = create(&fs, "/file").await;
    let mut expected = vec![0; 100 * 9000 + 500];
    let packets = cluster.state().packets;
    for round in 0..3_u8 {
        for index in 0..100 {
            let at = index * 9000 + usize::from(round) * 200;
            let bytes = pattern(300, round);
            expected[at..at + 300].copy_from_slice(&bytes);
            file.write(at as u64, bytes).await.unwrap();
        }
    }
    expected.truncate(99 * 9000 + 700);
    assert_eq!(file.seek_data(0).await.unwrap(), Some(0));
    assert_eq!(file.seek_hole(0).await.unwrap(), Some(700));
    assert_eq!(file.seek_data(700).await.unwrap(), Some(9000));
    file.flush().await.unwrap();
    let state = cluster.state();
    assert_eq!(state.packets, packets + 1);
    assert_eq!(state.count("commit"), 3);
    assert!(state.content("/file").unwrap() == expected);
}

#[tokio::test]
async fn sixteen_mebibytes_in_order_are_sixteen_packets_and_one_commit() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    cluster.state().chunk_size = 64 << 20;
    let content = pattern(16 << 20, 5);
    let file = create(&fs, "/file").await;
    let piece = 128 << 10;
    for at in (0..content.len()).step_by(piece) {
        file.write(at as u64, content.slice(at..at + piece))
            .await
            .unwrap();
    }
    file.flush().await.unwrap();
    let state = cluster.state();
    assert_eq!(state.packets, 16);
    assert_eq!(state.applied, ["create", "allocate", "commit"]);
    assert!(state.content("/file").unwrap() == content);
}

#[tokio::test]
async fn a_pipeline_that_fails_is_left_and_its_bytes_go_elsewhere() {
    let cluster = FakeCluster::start(1, 4).await;
    let fs = cluster.connect().await;
    cluster.state().chunk_size = 64 << 20;
    let content = pattern(20 << 20, 1);
    let file = create(&fs, "/file").await;
    cluster.state().faults.fail_at_packet = Some((8, 2));
    for at in (0..content.len()).step_by(1 << 20) {
        let piece = content.slice(at..at + (1 << 20));
        file.write(at as u64, piece).await.unwrap();
    }
    file.flush().await.unwrap();
    let state = cluster.state();
    assert!(state.content("/file").unwrap() == content);
    assert_eq!(state.seals.len(), 1);
}

#[tokio::test]
async fn a_chunk_that_the_namenode_closed_costs_another_append() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    for code in [ErrorCode::Sealed, ErrorCode::StaleEpoch] {
        let path = format!("/{code:?}");
        let content = pattern(5000, 1);
        let file = create(&fs, &path).await;
        file.write(0, content.clone()).await.unwrap();
        let refusal = vec![Failure::from(code)];
        cluster.state().faults.refusals.insert("commit", refusal);
        file.flush().await.unwrap();
        assert!(cluster.state().content(&path).unwrap() == content);
    }
}

#[tokio::test]
async fn bytes_that_a_later_attempt_may_commit_are_kept() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let content = pattern(6 << 20, 1);
    let file = create(&fs, "/file").await;
    for attempt in 0..3 {
        file.write(0, content.clone()).await.unwrap();
        // In one go, and through a stream.
        let size = [content.len(), 1000, content.len()][attempt];
        file.truncate(size as u64).await.unwrap();
        let refusal = vec![Failure::from(ErrorCode::NoSpace)];
        cluster.state().faults.refusals.insert("commit", refusal);
        let error = file.flush().await.unwrap_err();
        assert_eq!(error.code(), ErrorCode::NoSpace);
        assert!(file.is_dirty());
        assert!(file.read(0, 1 << 30).await.unwrap() == content[..size]);
        let attributes = file.flush().await.unwrap().unwrap();
        assert_eq!(attributes.size, size as u64);
        assert!(cluster.state().content("/file").unwrap() == content[..size]);
    }
}

#[tokio::test]
async fn bytes_that_can_never_be_committed_are_given_up_and_the_next_flush_says_so_once() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let file = create(&fs, "/file").await;
    file.write(0, pattern(1000, 1)).await.unwrap();
    let refusal = vec![Failure::from(ErrorCode::NotFound)];
    cluster.state().faults.refusals.insert("commit", refusal);
    assert_eq!(file.flush().await.unwrap_err().code(), ErrorCode::NotFound);
    assert!(!file.is_dirty());
    assert_eq!(file.flush().await.unwrap(), None);
    // The same in the background, where nobody hears it at first.
    file.write(0, pattern(1000, 1)).await.unwrap();
    let refusal = vec![Failure::from(ErrorCode::NotFound)];
    cluster.state().faults.refusals.insert("commit", refusal);
    while file.is_dirty() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert_eq!(file.flush().await.unwrap_err().code(), ErrorCode::NotFound);
    assert_eq!(file.flush().await.unwrap(), None);
}

#[tokio::test]
async fn memory_is_bounded_and_files_that_only_wait_make_room_for_others() {
    let cluster = FakeCluster::start(1, 3).await;
    let mut config = cluster.config();
    config.in_flight_bytes_max = 2 << 20;
    let fs = FileSystem::connect(config).await.unwrap();
    let mut files = Vec::new();
    for index in 0..20_u8 {
        let file = create(&fs, &format!("/{index}")).await;
        file.write(3, pattern(700_000, index)).await.unwrap();
        files.push(file);
    }
    // Other writers get their share, too.
    let options = cairn_client::WriteOptions::default();
    fs.write_file("/other", pattern(5 << 20, 7), &options)
        .await
        .unwrap();
    for file in &files {
        file.flush().await.unwrap();
    }
    let state = cluster.state();
    for index in 0..20_u8 {
        let content = state.content(&format!("/{index}")).unwrap();
        assert!(content[3..] == pattern(700_000, index));
    }
    assert!(state.content("/other").unwrap() == pattern(5 << 20, 7));
}

#[tokio::test]
async fn writers_do_not_wait_for_memory_that_bytes_hold_for_which_the_cluster_has_no_room() {
    let cluster = FakeCluster::start(1, 3).await;
    let refusals = vec![Failure::from(ErrorCode::NoSpace); 10_000];
    cluster.state().faults.refusals.insert("commit", refusals);
    let mut config = cluster.config();
    config.in_flight_bytes_max = 2 << 20;
    let fs = FileSystem::connect(config).await.unwrap();
    // The first one hears of it if it has to wait itself, else the second.
    let written = async {
        let closed = create(&fs, "/closed").await;
        closed.write(0, pattern(2 << 20, 1)).await?;
        drop(closed);
        let file = create(&fs, "/file").await;
        file.write(0, pattern(1000, 2)).await
    };
    assert_eq!(written.await.unwrap_err().code(), ErrorCode::NoSpace);
}

/// After a truncate the namenodes take the file for this client's, and could not tell any more that bytes are late.
#[tokio::test]
async fn a_truncate_says_how_old_the_bytes_are_that_outlast_it() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let file = create(&fs, "/file").await;
    let times = [u64::MAX / 4_000_000, u64::MAX / 2_000_000];
    file.write(0, "waits".into()).await.unwrap();
    for (size, changed_ms) in [(4, times[0]), (3, times[1])] {
        cluster.state().ctime_ns = changed_ms * 1_000_000;
        file.truncate(size).await.unwrap();
    }
    file.flush().await.unwrap();
    file.truncate(2).await.unwrap();
    file.write(0, "gone".into()).await.unwrap();
    file.truncate(0).await.unwrap();
    let state = cluster.state();
    let said: Vec<u64> = state.truncates.iter().map(|it| it.written_ms).collect();
    // Its own change is nobody else's, in whatever session the bytes are committed.
    assert_eq!(said[1..], [times[0], 0, 0]);
    assert_eq!(state.commits[0].written_ms, times[1]);
}

#[tokio::test]
async fn a_truncate_that_is_refused_for_late_bytes_ends_as_their_commit_does() {
    for is_refused in [true, false] {
        let cluster = FakeCluster::start(1, 3).await;
        let fs = cluster.connect().await;
        let file = create(&fs, "/file").await;
        file.write(0, "waits".into()).await.unwrap();
        let late = || vec![Failure::new(ErrorCode::PreconditionFailed, "late")];
        cluster.state().faults.refusals.insert("truncate", late());
        if is_refused {
            cluster.state().faults.refusals.insert("commit", late());
            file.truncate(2).await.unwrap_err();
        }
        file.truncate(2).await.unwrap();
        let expected = if is_refused { b"\0\0" } else { b"wa" };
        assert_eq!(cluster.state().content("/file").unwrap(), expected);
    }
}

#[tokio::test]
async fn a_truncate_is_not_overtaken_by_writes_before_it() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    cluster.state().chunk_size = 64 << 20;
    let file = create(&fs, "/file").await;
    for round in 0..4_u8 {
        file.write(0, pattern(9 << 20, round)).await.unwrap();
        let attributes = file.truncate(1000).await.unwrap();
        assert_eq!(attributes.size, 1000);
        assert_eq!(file.size(), 1000);
        let read = file.read(0, 5000).await.unwrap();
        assert!(read == pattern(9 << 20, round)[..1000]);
    }
    file.flush().await.unwrap();
    assert!(cluster.state().content("/file").unwrap() == pattern(9 << 20, 3)[..1000]);
}

#[tokio::test]
async fn reads_in_order_are_fetched_ahead_and_extents_are_asked_for_once() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let (file, content) = unread(&cluster, &fs, 12 << 20).await;
    let (queries, reads) = {
        let state = cluster.state();
        (state.queries, state.reads)
    };
    let piece = 128 << 10;
    for at in (0..content.len()).step_by(piece) {
        let read = file.read(at as u64, piece).await.unwrap();
        assert!(read == content[at..at + piece], "at {at}");
    }
    assert_eq!(file.read(content.len() as u64, piece).await.unwrap(), "");
    assert_eq!(cluster.state().queries, queries + 1);
    let reads = cluster.state().reads - reads;
    assert!(reads <= 16, "{reads} requests for 96 reads of 12 blocks");
    // What others do is seen after an invalidation.
    fs.write_at("/file", 5, "other".into()).await.unwrap();
    assert!(file.read(0, 20).await.unwrap() == content[..20]);
    file.invalidate();
    assert_eq!(file.read(5, 5).await.unwrap(), "other");
}

/// A file of `size` bytes that is open, and nothing of which was read.
async fn unread(cluster: &FakeCluster, fs: &FileSystem, size: usize) -> (OpenFile, Bytes) {
    cluster.state().chunk_size = 64 << 20;
    let content = pattern(size, 9);
    let options = cairn_client::WriteOptions::default();
    let written = fs.write_file("/file", content.clone(), &options).await;
    (
        fs.open_file_known(&written.expect("there is room")),
        content,
    )
}

/// As the threads of pandas fault in the pages of a map that the kernel lacks.
#[tokio::test]
async fn each_of_those_who_read_in_turns_is_read_ahead_of() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let (file, content) = unread(&cluster, &fs, 16 << 20).await;
    for step in (0..4 << 20).step_by(8 << 10) {
        for at in (step..content.len()).step_by(4 << 20) {
            assert!(file.read(at as u64, 4096).await.unwrap() == content[at..at + 4096]);
        }
    }
    // Each earns its first block with 32 pages.
    let reads = cluster.state().reads;
    assert!(reads < 200, "{reads} requests for 2,048 pages of 16 blocks");
}

/// The reads are those of a kernel, which adds up to 2 MiB to each range of a program.
#[tokio::test]
async fn short_runs_fetch_nothing_ahead_and_runs_in_turns_nothing_twice() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let (file, content) = unread(&cluster, &fs, 48 << 20).await;
    let ranges = |length| Vec::from_iter([33, 9, 21].into_iter().flat_map(|at| at..at + length));
    let halves = Vec::from_iter(
        (0..24)
            .step_by(4)
            .flat_map(|at| (at..at + 4).chain(at + 24..at + 28)),
    );
    for blocks in [ranges(3), ranges(6), halves] {
        file.invalidate();
        let before = cluster.state().reads;
        for at in blocks.iter().map(|mib: &usize| mib << 20) {
            assert!(file.read(at as u64, 1 << 20).await.unwrap() == content[at..at + (1 << 20)]);
        }
        // A busy machine may cause a few hedges.
        let reads = cluster.state().reads - before;
        assert!(
            reads <= blocks.len() * 5 / 4,
            "{reads} requests for {blocks:?}"
        );
    }
}

#[tokio::test]
async fn nothing_is_fetched_ahead_of_who_reads_a_few_pages_here_and_there_or_the_same_again() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let (file, content) = unread(&cluster, &fs, 8 << 20).await;
    for start in (0..content.len()).step_by(256 << 10) {
        for at in (start..start + (32 << 10)).step_by(4096).cycle().take(64) {
            assert!(file.read(at as u64, 4096).await.unwrap() == content[at..at + 4096]);
            assert_eq!(fs.memory_use().read_ahead_bytes, 0);
        }
    }
}

#[tokio::test]
async fn what_streams_through_does_not_stay() {
    let cluster = FakeCluster::start(1, 3).await;
    cluster.state().chunk_size = 64 << 20;
    let mut config = cluster.config();
    config.in_flight_bytes_max = 8 << 20;
    config.read_ahead_bytes_max = 4 << 20;
    let fs = FileSystem::connect(config).await.unwrap();
    let within = |fs: &FileSystem| {
        let used = fs.memory_use();
        assert!(used.in_flight_bytes <= 8 << 20, "{used:?}");
        assert!(used.read_ahead_bytes <= 4 << 20, "{used:?}");
    };
    let piece = pattern(128 << 10, 3);
    let file = create(&fs, "/file").await;
    for index in 0..512_u64 {
        let at = index * piece.len() as u64;
        file.write(at, piece.clone()).await.unwrap();
        within(&fs);
    }
    file.flush().await.unwrap();
    assert_eq!(fs.memory_use().in_flight_bytes, 0);
    let mut kept = Vec::new();
    for index in 0..512_u64 {
        let at = index * piece.len() as u64;
        let read = file.read(at, piece.len()).await.unwrap();
        assert!(read == piece);
        // Somebody who is slow to pass them on.
        kept.push(read);
        kept.drain(..kept.len().saturating_sub(8));
        within(&fs);
    }
    assert!(fs.memory_use().read_ahead_bytes > 0);
    drop(kept);
    drop(file);
    while fs.memory_use().read_ahead_bytes > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_file_that_others_make_longer_during_a_read_does_not_end_in_zeros() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let other = cluster.connect().await;
    let file = create(&fs, "/file").await;
    file.write(0, pattern(5000, 1)).await.unwrap();
    file.flush().await.unwrap();
    let mut read = Box::pin(file.read(0, 10_000));
    // It knows how long the file is, and asks where its bytes are.
    assert!(futures::poll!(&mut read).is_pending());
    let longer = other.open_file(file.inode()).await.unwrap();
    longer.write(5000, pattern(5000, 2)).await.unwrap();
    let attributes = longer.flush().await.unwrap().unwrap();
    assert_eq!(file.observe(&attributes), Some(10_000));
    let bytes = read.await.unwrap();
    assert!(bytes[..5000] == pattern(5000, 1));
    assert!(bytes[5000..] == pattern(5000, 2));
}

#[tokio::test]
async fn who_reads_the_end_of_a_file_has_nothing_before_it_read_ahead() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let file = create(&fs, "/log").await;
    // Last to first, so that each line is an extent.
    for line in (0..50).rev() {
        file.write(line * 10, pattern(10, 1)).await.unwrap();
        file.flush().await.unwrap();
    }
    // Long enough to be read ahead of, and in the same block.
    let long = pattern(100_000, 2);
    let places = (0..4).map(|line| 500 + line * long.len() as u64);
    for at in places.clone() {
        file.write(at, long.clone()).await.unwrap();
    }
    file.flush().await.unwrap();
    for at in places {
        assert!(file.read(at, long.len()).await.unwrap() == long);
    }
    drop(file);
    fs.close().await.unwrap();
    let reads = cluster.state().reads;
    assert!(reads < 20, "{reads} reads for 4 lines");
}
