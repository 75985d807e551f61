//! What nobody uses any more leaves the disks; what is still used stays.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use cairn_client::{AttributeChange, FileSystem, WriteOptions};
use cairn_daemon::config::ByteSize;
use cairn_daemon::disk::sim::SimDisk;
use cairn_protocol::messages::operation::{IfExists, RenameMode};
use cairn_protocol::messages::query::{QueryKind, QueryReply, QueryRequest, QueryResult, Statfs};
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers};
use cairn_protocol::{ErrorCode, Method};
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};
use futures::future::{join_all, try_join_all};

/// Waits until neither the committed state nor the disks have chunks, besides those that wait for writers.
async fn wait_empty(cluster: &MiniCluster, fs: &FileSystem) {
    cluster
        .until("everything is reclaimed", async || {
            let counts = fs.status().await?.counts;
            ensure!(counts.live_bytes == 0 && counts.sweeping == 0, "{counts:?}");
            for (id, record) in cluster.chunks().await? {
                ensure!(
                    record.live_bytes == 0 && record.state != 1,
                    "chunk {id} is sealed and still there"
                );
            }
            Ok(())
        })
        .await
        .unwrap();
    cluster.wait_files_match().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_of_deleted_and_truncated_files_leave_the_disks() {
    let options = ClusterOptions {
        chunk_size: 1 << 20,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    fs.mkdir_all("/tree/a/b", 0o755).await.unwrap();
    for path in [
        "/unlinked",
        "/truncated",
        "/tree/one",
        "/tree/a/two",
        "/tree/a/b/three",
    ] {
        fs.write_file(path, content(1, (3 << 20) + 5), &WriteOptions::default())
            .await
            .unwrap();
    }
    assert!(cluster.chunks().await.unwrap().len() >= 15);
    fs.unlink("/unlinked").await.unwrap();
    fs.remove_tree("/tree").await.unwrap();
    assert_eq!(
        fs.truncate("/truncated", 2 << 20).await.unwrap().size,
        2 << 20
    );
    assert!(fs.read_file("/truncated").await.unwrap() == content(1, (3 << 20) + 5)[..2 << 20]);
    fs.truncate("/truncated", 0).await.unwrap();
    // Chunks that its writers have still open are sealed with the session.
    fs.clone().close().await.unwrap();
    wait_empty(&cluster, &fs).await;
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chunk_that_small_files_share_stays_until_the_last_is_gone() {
    let options = ClusterOptions {
        chunk_size: 1 << 20,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    for seed in 0..60 {
        fs.write_file(
            format!("/{seed}"),
            content(seed, 50_000),
            &WriteOptions::default(),
        )
        .await
        .unwrap();
    }
    let chunks = cluster.chunks().await.unwrap().len();
    assert!((3..20).contains(&chunks), "60 files in {chunks} chunks");
    for seed in 0..59 {
        fs.unlink(format!("/{seed}")).await.unwrap();
    }
    cluster
        .until("the other chunks go", async || {
            // What is left may move together into another chunk.
            let last = cluster.chunks_of(&fs, "/59").await?;
            for (id, record) in cluster.chunks().await? {
                ensure!(
                    last.contains(&id) || record.state != 1,
                    "chunk {id} is still there"
                );
            }
            Ok(())
        })
        .await
        .unwrap();
    cluster.wait_files_match().await.unwrap();
    assert!(fs.read_file("/59").await.unwrap() == content(59, 50_000));
    cluster.check(&fs).await.unwrap();
}

/// No entry of the log knows that: the leader has to count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_that_are_deleted_beside_a_thousand_clones_stop_being_live() {
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    for (path, length) in [("/original", 5000), ("/clones", 0)] {
        let written = fs
            .write_file(path, content(1, length), &WriteOptions::default())
            .await;
        written.unwrap();
    }
    fs.clone_range("/original", 100, 1, "/clones", 0)
        .await
        .unwrap();
    for count in (0..10).map(|power| 1 << power) {
        fs.clone_range("/clones", 0, count, "/clones", count)
            .await
            .unwrap();
    }
    fs.truncate("/original", 0).await.unwrap();
    cluster
        .until("one byte is live", async || {
            let counts = fs.status().await?.counts;
            ensure!(counts.live_bytes == 1, "{counts:?}");
            Ok(())
        })
        .await
        .unwrap();
    assert!(fs.read_file("/clones").await.unwrap() == [content(1, 5000)[100]; 1024][..]);
    cluster.check(&fs).await.unwrap();
}

/// More files than are looked at for each of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tree_of_small_files_that_asks_for_fewer_replicas_has_fewer() {
    let mut options = ClusterOptions::default();
    options.controllers.idle_chunk_max = Duration::from_millis(200);
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let paths: Vec<String> = (0..200).map(|number| format!("/{number}")).collect();
    let options = WriteOptions::default();
    for path in &paths {
        let written = fs.write_file(path.as_str(), content(1, 500), &options);
        written.await.unwrap();
    }
    let change = AttributeChange {
        replication: Some(2),
        ..AttributeChange::default()
    };
    for path in &paths {
        let set = fs.set_attributes(path.as_str(), change.clone());
        set.await.unwrap();
    }
    cluster
        .until("a replica of each chunk has gone", async || {
            for (id, record) in cluster.chunks().await? {
                let replicas = record.replicas.len();
                ensure!(
                    record.live_bytes == 0 || replicas == 2,
                    "chunk {id} asks for {} and has {replicas}",
                    record.replication
                );
            }
            Ok(())
        })
        .await
        .unwrap();
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_cluster_says_so_and_can_still_delete() {
    let mut options = ClusterOptions {
        chunk_size: 1 << 20,
        ..ClusterOptions::default()
    };
    // An empty chunk that waits for a writer goes when none comes.
    options.controllers.idle_chunk_max = Duration::from_millis(200);
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let bytes = content(1, (4 << 20) + 5);
    fs.write_file("/file", bytes.clone(), &WriteOptions::default())
        .await
        .unwrap();
    fs.write_file("/small", content(2, 500), &WriteOptions::default())
        .await
        .unwrap();
    // More than any disk has is to stay free.
    cluster.options_mut().reserve = ByteSize::gib(1 << 20);
    for index in 0..3 {
        cluster.kill_datanode(index).await;
        cluster.start_datanode(index).await.unwrap();
        cluster.wait_registered(index).await.unwrap();
    }
    let fs = cluster.client().await.unwrap();
    for len in [500, 5 << 20] {
        let error = fs
            .write_file("/more", content(3, len), &WriteOptions::default())
            .await
            .unwrap_err();
        assert_eq!(error.code(), ErrorCode::NoSpace, "{error}");
        assert_eq!(
            fs.stat("/more").await.unwrap_err().code(),
            ErrorCode::NotFound
        );
    }
    assert!(fs.read_file("/file").await.unwrap() == bytes);
    fs.rename("/small", "/moved", RenameMode::Replace)
        .await
        .unwrap();
    fs.unlink("/file").await.unwrap();
    fs.unlink("/moved").await.unwrap();
    cluster
        .until("space is freed", async || {
            for index in 0..3 {
                let files = cluster.data_files(index)?;
                ensure!(files.is_empty(), "datanode {index} has {files:?}");
            }
            Ok(())
        })
        .await
        .unwrap();
    cluster.check(&fs).await.unwrap();
}

/// Three datanodes on one disk with room for so many chunks besides what they leave free.
async fn on_a_small_disk(chunks: u64) -> MiniCluster {
    let disk = SimDisk::new();
    let options = ClusterOptions {
        chunk_size: 32 << 20,
        datanode_disk: Some(disk.clone()),
        ..ClusterOptions::default()
    };
    disk.set_capacity(options.reserve.bytes() + chunks * options.chunk_size);
    MiniCluster::start(options).await.unwrap()
}

async fn clients(cluster: &mut MiniCluster, count: usize) -> Vec<FileSystem> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(cluster.client().await.unwrap());
    }
    clients
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_clients_write_at_the_same_time_than_whole_chunks_fit_on_the_disk() {
    let mut cluster = on_a_small_disk(3).await;
    let clients = clients(&mut cluster, 20).await;
    let writes = clients.iter().zip(0..).map(|(fs, seed)| async move {
        let options = WriteOptions::default();
        fs.write_file(format!("/{seed}"), content(seed, 50_000), &options)
            .await
    });
    try_join_all(writes).await.unwrap();
    for seed in 0..20 {
        let read = clients[0].read_file(format!("/{seed}")).await.unwrap();
        assert!(read == content(seed, 50_000), "/{seed}");
    }
}

/// Writes files until one is refused; how many there are.
async fn fill(fs: &FileSystem, directory: &str) -> u64 {
    fs.mkdir(directory, 0o755).await.unwrap();
    for seed in 0.. {
        let (path, bytes) = (format!("{directory}/{seed}"), content(seed, 300_000));
        match fs.write_file(path, bytes, &WriteOptions::default()).await {
            Ok(_) => {}
            Err(error) => {
                assert_eq!(error.code(), ErrorCode::NoSpace, "{error}");
                return seed;
            }
        }
    }
    unreachable!("the disk is never full")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_many_filled_has_room_again_though_something_is_left_in_every_chunk() {
    // One of them is never for writers, and three replicas of the large file and of what stays take most of the others.
    let mut cluster = on_a_small_disk(4).await;
    let clients = clients(&mut cluster, 6).await;
    let directories: Vec<String> = (0..6).map(|index| format!("/{index}")).collect();
    let fills = clients.iter().zip(&directories);
    let counts = join_all(fills.map(|(fs, directory)| fill(fs, directory))).await;
    let fs = &clients[0];
    let large = content(7, 20 << 20);
    let options = WriteOptions::default();
    let refused = fs.write_file("/large", large.clone(), &options).await;
    assert_eq!(refused.unwrap_err().code(), ErrorCode::NoSpace);
    let files = || {
        let each = directories.iter().zip(&counts);
        each.flat_map(|(directory, count)| (0..*count).map(move |seed| (directory, seed)))
    };
    assert!(files().count() > 40, "{counts:?}");
    for (directory, seed) in files().filter(|(_, seed)| seed % 5 != 0) {
        fs.unlink(format!("{directory}/{seed}")).await.unwrap();
    }
    cluster
        .until("there is room again", async || {
            let options = WriteOptions {
                if_exists: IfExists::Replace,
                ..WriteOptions::default()
            };
            // Space is told as of the last heartbeats: what a refused attempt has left must be gone before the next one.
            let chunks = cluster.chunks().await?;
            ensure!(chunks.values().all(|it| it.live_bytes > 0), "{chunks:?}");
            let space = fs.statfs().await?;
            // One chunk is not for writers; and what does not fit as a whole takes room, too, for a while.
            let room =
                space.available_bytes.saturating_sub(32 << 20) / u64::from(space.replication);
            ensure!(
                room >= large.len() as u64,
                "{space:?}; {:?}",
                cluster.chunks().await?
            );
            fs.write_file("/large", large.clone(), &options).await?;
            Ok(())
        })
        .await
        .unwrap();
    for (directory, seed) in files().filter(|(_, seed)| seed % 5 == 0) {
        let read = fs.read_file(format!("{directory}/{seed}")).await.unwrap();
        assert!(read == content(seed, 300_000), "{directory}/{seed}");
    }
    assert!(fs.read_file("/large").await.unwrap() == large);
    cluster.check(fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_deleted_from_a_chunk_that_waits_for_a_writer_comes_back() {
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let options = WriteOptions::default();
    for seed in 0..10 {
        let (path, bytes) = (format!("/{seed}"), content(seed, 50_000));
        fs.write_file(path, bytes, &options).await.unwrap();
    }
    let waits = async || {
        let chunks = cluster.chunks().await?;
        ensure!(
            chunks.values().all(|record| record.state == 2),
            "{chunks:?}"
        );
        Ok(())
    };
    cluster.until("the writer has gone", waits).await.unwrap();
    for seed in 1..10 {
        fs.unlink(format!("/{seed}")).await.unwrap();
    }
    let is_back = async || {
        let chunks = cluster.chunks().await?;
        let length: u64 = chunks.values().map(|record| record.length).sum();
        ensure!(length == 50_000, "{chunks:?}");
        Ok(())
    };
    cluster.until("the space is back", is_back).await.unwrap();
    assert!(fs.read_file("/0").await.unwrap() == content(0, 50_000));
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_the_disks_of_most_namenodes_are_almost_full_only_what_removes_is_accepted() {
    let options = ClusterOptions {
        namenodes: 3,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    for name in ["/old", "/replaced"] {
        fs.write_file(name, content(1, 500), &WriteOptions::default())
            .await
            .unwrap();
    }
    fs.mkdir("/tree", 0o755).await.unwrap();
    fs.mkdir("/tree/below", 0o755).await.unwrap();
    let roomy = cluster.options_mut().namenode_reserve;
    // More than any disk has is to stay free. One of three may be full: the others are enough.
    cluster.options_mut().namenode_reserve = ByteSize::gib(1 << 20);
    restart(&mut cluster, 1).await;
    low(&cluster, &fs, 1).await;
    fs.mkdir("/goes-on", 0o755).await.unwrap();
    restart(&mut cluster, 2).await;
    low(&cluster, &fs, 2).await;
    let refused = loop {
        match fs.mkdir("/more", 0o755).await {
            Err(refused) => break refused,
            // Somebody else leads, and has not looked yet.
            Ok(_) => fs.rmdir("/more").await.unwrap(),
        };
        low(&cluster, &fs, 2).await;
    };
    assert_eq!(refused.code(), ErrorCode::NoSpace, "{refused}");
    assert!(refused.to_string().contains("remove files"), "{refused}");
    let refused = fs
        .write_file("/more", content(2, 500), &WriteOptions::default())
        .await;
    assert_eq!(refused.unwrap_err().code(), ErrorCode::NoSpace);
    let refused = fs.symlink("old", "/more").await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::NoSpace);
    assert!(fs.read_file("/old").await.unwrap() == content(1, 500));
    fs.rename("/old", "/replaced", RenameMode::Replace)
        .await
        .unwrap();
    fs.truncate("/replaced", 100).await.unwrap();
    fs.unlink("/replaced").await.unwrap();
    fs.remove_tree("/tree").await.unwrap();
    cluster
        .until("space is freed", async || {
            let counts = fs.status().await?.counts;
            ensure!(counts.live_bytes == 0 && counts.sweeping == 0, "{counts:?}");
            Ok(())
        })
        .await
        .unwrap();
    cluster.options_mut().namenode_reserve = roomy;
    restart(&mut cluster, 1).await;
    restart(&mut cluster, 2).await;
    low(&cluster, &fs, 0).await;
    fs.write_file("/more", content(2, 500), &WriteOptions::default())
        .await
        .unwrap();
    cluster.check(&fs).await.unwrap();
}

async fn restart(cluster: &mut MiniCluster, namenode: usize) {
    cluster.kill_namenode(namenode).await;
    cluster.start_namenode(namenode).await.unwrap();
}

/// Waits until the leader has heard of so many namenodes that their disks are almost full, and everybody answers.
async fn low(cluster: &MiniCluster, fs: &FileSystem, count: usize) {
    let all_know = async || {
        let status = fs.status().await?;
        let low = status.namenodes.iter().filter(|one| one.disk_low).count();
        let silent = status.namenodes.iter().filter(|one| !one.reachable).count();
        ensure!(low == count && silent == 0, "{:?}", status.namenodes);
        let leader = cluster.leader().await?;
        let group = cluster.namenode(leader).map(|node| node.group());
        let is_short = group.is_some_and(|group| group.is_short_of_room());
        ensure!(is_short == (count > 1), "the leader does not know yet");
        Ok(())
    };
    cluster
        .until("the leader knows the disks", all_know)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_left_in_sparsely_used_chunks_moves_together_and_keeps_every_byte() {
    let options = ClusterOptions {
        chunk_size: 1 << 20,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    for seed in 0..80 {
        fs.write_file(
            format!("/{seed}"),
            content(seed, 50_000),
            &WriteOptions::default(),
        )
        .await
        .unwrap();
    }
    // A range in the middle of a block that two files use, and a hole beside bytes that stay.
    fs.write_file("/clone", content(100, 10), &WriteOptions::default())
        .await
        .unwrap();
    assert_eq!(
        fs.clone_range("/8", 30_001, 15_000, "/clone", 5)
            .await
            .unwrap(),
        15_000
    );
    fs.punch_hole("/16", 100, 40_000, false).await.unwrap();
    let mut clone = content(100, 10)[..5].to_vec();
    clone.extend_from_slice(&content(8, 50_000)[30_001..45_001]);
    let mut punched = content(16, 50_000).to_vec();
    punched[100..40_100].fill(0);
    for seed in (0..80).filter(|seed| seed % 8 != 0) {
        fs.unlink(format!("/{seed}")).await.unwrap();
    }
    // Nothing is written any more: the chunks are sealed with the session.
    fs.clone().close().await.unwrap();
    let used = 9 * 50_000 + 10_000 + 5;
    cluster
        .until("what is left lies together", async || {
            let chunks = cluster.chunks().await?;
            let sealed = chunks.values().filter(|record| record.state == 1);
            let (live, length) = sealed.fold((0, 0), |(live, length), record| {
                (live + record.live_bytes, length + record.length)
            });
            let together = live == used && length < 2 * live;
            ensure!(together, "{live} of {length} bytes are used");
            Ok(())
        })
        .await
        .unwrap();
    cluster.wait_files_match().await.unwrap();
    let fs = cluster.client().await.unwrap();
    for seed in (0..80).filter(|seed| seed % 8 == 0 && *seed != 16) {
        let read = fs.read_file(format!("/{seed}")).await.unwrap();
        assert!(read == content(seed, 50_000), "/{seed}");
    }
    assert!(fs.read_file("/clone").await.unwrap() == clone);
    assert!(fs.read_file("/16").await.unwrap() == punched);
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_is_told_that_there_is_no_space_because_a_namenode_has_heard_no_datanode() {
    let mut cluster = MiniCluster::start(ClusterOptions::of_namenodes(3))
        .await
        .unwrap();
    // It only reads: any namenode will do for that, and it stays with the one that has answered.
    let fs = cluster.client().await.unwrap();
    assert!(fs.statfs().await.unwrap().capacity_bytes > 0);
    let leader = cluster.leader().await.unwrap();
    cluster.kill_namenode(leader).await;
    fs.stat("/").await.unwrap();
    assert!(fs.statfs().await.unwrap().capacity_bytes > 0);

    let hello = Hello::new("client", Some(fs.cluster_id()), 0);
    let peers = Peers::new(hello, ConnectionOptions::default());
    let request = QueryRequest {
        kind: Some(QueryKind::Statfs(Statfs {})),
        ..QueryRequest::default()
    };
    let mut refused = 0;
    for (index, address) in cluster.addresses().iter().enumerate() {
        if index == leader {
            continue;
        }
        let (method, timeout) = (Method::Query.into(), Duration::from_secs(30));
        let asked =
            peers.call_typed::<QueryReply>(address, method, &request, Bytes::new(), timeout);
        match asked.await {
            Ok((reply, _)) => match reply.result {
                Some(QueryResult::Space(space)) => assert!(space.capacity_bytes > 0),
                other => panic!("{other:?}"),
            },
            Err(error) => {
                assert_eq!(error.code(), ErrorCode::NotLeader);
                refused += 1;
            }
        }
    }
    assert!(refused > 0, "a follower does not know");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_opened_before_a_compaction_reads_when_the_old_chunk_is_gone() {
    let options = ClusterOptions {
        chunk_size: 1 << 20,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    for seed in 0..80 {
        fs.write_file(
            format!("/{seed}"),
            content(seed, 50_000),
            &WriteOptions::default(),
        )
        .await
        .unwrap();
    }
    let (other, bytes) = (cluster.client().await.unwrap(), content(8, 50_000));
    let reader = other.open("/8").await.unwrap();
    // From here on it knows where the bytes are.
    assert!(reader.read_at(0, 10).await.unwrap() == bytes[..10]);
    let old = cluster.chunks_of(&fs, "/8").await.unwrap();
    for seed in (0..80).filter(|seed| seed % 8 != 0) {
        fs.unlink(format!("/{seed}")).await.unwrap();
    }
    fs.close().await.unwrap();
    cluster
        .until("the old chunk is dropped", async || {
            let chunks = cluster.chunks().await?;
            ensure!(old.iter().all(|chunk| !chunks.contains_key(chunk)));
            Ok(())
        })
        .await
        .unwrap();
    cluster.wait_files_match().await.unwrap();
    assert!(reader.read_at(0, bytes.len()).await.unwrap() == bytes);
}

#[tokio::test]
async fn the_retry_of_a_failed_write_does_not_overwrite_a_later_change_by_another_client() {
    let mut cluster = MiniCluster::start(ClusterOptions::of_namenodes(1))
        .await
        .unwrap();
    let other = cluster.client().await.unwrap();
    let replication = |count| AttributeChange {
        replication: Some(count),
        ..AttributeChange::default()
    };
    // Small writes share a chunk, and large ones stream.
    for (length, is_overtaken) in [(100, true), (5 << 20, true), (101, false)] {
        // A client that has written before would settle for fewer replicas.
        let mut connecting = Box::pin(cluster.client());
        // A slow connection puts the client's estimate of the cluster's time ahead by as much.
        assert!(futures::poll!(&mut connecting).is_pending());
        tokio::time::sleep(Duration::from_millis(300)).await;
        let fs = connecting.await.unwrap();
        let path = &*format!("/{length}");
        other
            .write_file(path, Bytes::new(), &WriteOptions::default())
            .await
            .unwrap();
        other.truncate(path, 1).await.unwrap();
        let inode = other
            .set_attributes(path, replication(9))
            .await
            .unwrap()
            .inode;
        let file = fs.open_file(inode.into()).await.unwrap();
        file.write(0, vec![7; length].into()).await.unwrap();
        assert_eq!(
            file.flush().await.unwrap_err().code(),
            ErrorCode::NotEnoughDatanodes
        );
        if is_overtaken {
            other.truncate(path, 5).await.unwrap();
        }
        other.set_attributes(path, replication(3)).await.unwrap();
        let refusal = file.flush().await.err().map(|error| error.code());
        assert_eq!(
            refusal,
            is_overtaken.then_some(ErrorCode::PreconditionFailed)
        );
        let expected = if is_overtaken {
            vec![0; 5]
        } else {
            vec![7; length]
        };
        assert!(other.read_file(path).await.unwrap() == expected);
    }
}
