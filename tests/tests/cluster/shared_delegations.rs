//! Shared delegations through the client: a holder never relies on a directory that has changed.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{FileSystem, SharedDelegations};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::{IfExists, RenameMode};
use cairn_tests::harness::{ClusterOptions, MiniCluster};
use tokio::task::JoinSet;

/// A client with shared delegations, whose requests end when `tasks` is shut down or dropped.
struct Holder {
    fs: FileSystem,
    shared: Arc<SharedDelegations>,
    tasks: JoinSet<()>,
}

impl Holder {
    async fn start(cluster: &mut MiniCluster) -> Self {
        let fs = cluster.client().await.unwrap();
        let shared = Arc::new(SharedDelegations::new(fs.clone()));
        let (mut tasks, running) = (JoinSet::new(), shared.clone());
        tasks.spawn(async move { running.run().await });
        Self { fs, shared, tasks }
    }

    async fn acquire(&self, cluster: &MiniCluster, directory: InodeId) -> u64 {
        let held = cluster.eventually(|| {
            self.shared.request(directory);
            self.shared.held(directory)
        });
        held.await.expect("the directory is granted")
    }
}

/// A cluster, a writer, and the directories `/a` and `/b`.
async fn start(namenodes: usize) -> (MiniCluster, FileSystem, [InodeId; 2]) {
    let options = ClusterOptions {
        namenodes,
        datanodes: 1,
        replication: 1,
        session_ttl: Duration::from_secs(120),
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let writer = cluster.client().await.unwrap();
    let a = writer.mkdir("/a", 0o755).await.unwrap().inode;
    let b = writer.mkdir("/b", 0o755).await.unwrap().inode;
    (cluster, writer, [InodeId(a), InodeId(b)])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_acknowledged_only_after_every_holder_has_let_go() {
    let (mut cluster, writer, [a, b]) = start(1).await;
    let (file, _) = writer.create("/a/f", 0o644, IfExists::Fail).await.unwrap();
    let holders = [
        Holder::start(&mut cluster).await,
        Holder::start(&mut cluster).await,
    ];
    for holder in &holders {
        assert!(holder.acquire(&cluster, a).await >= file.version);
        holder.acquire(&cluster, b).await;
    }
    writer.truncate(InodeId(file.inode), 1).await.unwrap();
    for holder in &holders {
        assert_eq!(holder.shared.held(a), None);
        holder.acquire(&cluster, b).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_that_ignores_a_recall_loses_all_of_its_directories() {
    let (mut cluster, writer, [a, b]) = start(1).await;
    let mut holder = Holder::start(&mut cluster).await;
    holder.acquire(&cluster, a).await;
    holder.acquire(&cluster, b).await;
    holder.tasks.shutdown().await;
    writer.mkdir("/a/new", 0o755).await.unwrap();
    assert_eq!((holder.shared.held(a), holder.shared.held(b)), (None, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_recalls_what_the_old_one_granted() {
    let (mut cluster, writer, [a, b]) = start(3).await;
    let holder = Holder::start(&mut cluster).await;
    holder.acquire(&cluster, a).await;
    let leader = cluster.leader().await.unwrap();
    cluster.kill_namenode(leader).await;
    writer.mkdir("/a/new", 0o755).await.unwrap();
    assert_eq!(holder.shared.held(a), None);
    holder.acquire(&cluster, b).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_keeps_a_directory_that_it_changes_until_it_releases_all() {
    let (mut cluster, _writer, [a, _]) = start(1).await;
    let holder = Holder::start(&mut cluster).await;
    let index = holder.acquire(&cluster, a).await;
    holder.fs.mkdir("/a/own", 0o755).await.unwrap();
    assert_eq!(holder.acquire(&cluster, a).await, index);
    holder.shared.release_all().await;
    assert_eq!(holder.shared.held(a), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seventy_holders_share_directories_without_log_entries() {
    let (mut cluster, writer, [a, b]) = start(1).await;
    let mut holders = Vec::new();
    for _ in 0..70 {
        let holder = Holder::start(&mut cluster).await;
        holder.shared.request(a);
        holders.push(holder);
    }
    for holder in &holders {
        holder.acquire(&cluster, a).await;
    }
    let before = writer.mkdir("/before", 0o755).await.unwrap().version;
    holders.iter().for_each(|holder| holder.shared.request(b));
    for holder in &holders {
        holder.acquire(&cluster, b).await;
    }
    assert!(!is_shared(&cluster, a) && !is_shared(&cluster, b));
    let after = writer.mkdir("/b/new", 0o755).await.unwrap().version;
    // The write takes two entries, and the leader's background work may add a few.
    assert!(after - before < 20, "{} log entries", after - before);
    for holder in &holders {
        assert_eq!(holder.shared.held(b), None);
        assert_eq!(holder.fs.changes_made(), Some(1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_way_to_change_a_directory_recalls_it() {
    let (mut cluster, writer, _) = start(1).await;
    let holder = Holder::start(&mut cluster).await;
    for way in [
        "link", "symlink", "move", "exchange", "rmdir", "tree", "delegate",
    ] {
        let (path, other) = (format!("/{way}"), format!("/a/{way}"));
        let (path, other) = (path.as_str(), other.as_str());
        let file = format!("{path}/f");
        let directory = InodeId(writer.mkdir(path, 0o755).await.unwrap().inode);
        if way != "rmdir" {
            writer
                .create(file.as_str(), 0o644, IfExists::Fail)
                .await
                .unwrap();
        }
        holder.acquire(&cluster, directory).await;
        let changed = match way {
            "link" => writer.link(file, other).await.map(drop),
            "symlink" => {
                writer.symlink(path, other).await.unwrap();
                writer.truncate(format!("{other}/f"), 1).await.map(drop)
            }
            "move" => writer
                .rename(path, other, RenameMode::NoReplace)
                .await
                .map(drop),
            "exchange" => writer
                .rename(path, "/b", RenameMode::Exchange)
                .await
                .map(drop),
            "rmdir" => writer.rmdir(path).await.map(drop),
            "tree" => writer.remove_tree(path).await.map(drop),
            _ => {
                writer
                    .delegate(writer.session(), vec![directory], Vec::new())
                    .await
            }
        };
        changed.unwrap();
        assert_eq!(holder.shared.held(directory), None, "{way}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_waits_for_the_lease_of_a_holder_that_is_silent() {
    let (mut cluster, writer, [a, _]) = start(3).await;
    let mut holder = Holder::start(&mut cluster).await;
    holder.acquire(&cluster, a).await;
    holder.tasks.shutdown().await;
    let leader = cluster.leader().await.unwrap();
    cluster.kill_namenode(leader).await;
    writer.mkdir("/a/new", 0o755).await.unwrap();
    assert_eq!(holder.shared.held(a), None);
}

/// Whether the replicated state lists a holder.
fn is_shared(cluster: &MiniCluster, directory: InodeId) -> bool {
    let store = cluster.namenode(0).unwrap().group().state().store();
    let snapshot = store.snapshot();
    cairn_namenode::namespace::is_shared_by_others(&snapshot, 0.into(), directory).unwrap()
}
