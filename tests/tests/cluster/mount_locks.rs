//! Locks of a mount, without a kernel: what its requests do to the locks of the cluster, and when they are lost.

use std::future::Future;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use cairn_client::{ClusterConfig, FileSystem};
use cairn_fuse_mount::Errno;
use cairn_fuse_mount::{Invalidator, LockCall, MountedFs, Requester, Thread};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::lock::{LockMode, LockSpace};
use cairn_protocol::messages::operation::IfExists;
use cairn_tests::harness::{ClusterOptions, MiniCluster, Sleeper};
use futures::poll;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const ROOT: InodeId = InodeId::ROOT;
const SESSION_TTL: Duration = Duration::from_secs(3);
const PATIENCE: Duration = Duration::from_secs(60);
/// A thread that cannot be seen.
const NOBODY: Thread = Thread(0);
static UNINTERRUPTED: LazyLock<CancellationToken> = LazyLock::new(CancellationToken::new);

/// A mount whose kernel forgets whatever it is told to.
fn mount(fs: FileSystem, kernels: &mut JoinSet<()>) -> Arc<MountedFs> {
    let (caches, mut forgets) = Invalidator::new();
    kernels.spawn(async move {
        while let Some(forget) = forgets.next().await {
            forget.done();
        }
    });
    Arc::new(MountedFs::new(fs, caches, Duration::from_secs(3600)))
}

struct Setting {
    cluster: MiniCluster,
    here: Arc<MountedFs>,
    /// What `here` is over.
    fs: FileSystem,
    there: Arc<MountedFs>,
    inode: InodeId,
    _kernels: JoinSet<()>,
}

/// Two mounts that have a file open.
async fn setting() -> Setting {
    let options = ClusterOptions {
        namenodes: 1,
        session_ttl: SESSION_TTL,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let mut kernels = JoinSet::new();
    let fs = cluster.client().await.unwrap();
    let here = mount(fs.clone(), &mut kernels);
    let there = mount(cluster.client().await.unwrap(), &mut kernels);
    let who = Requester {
        uid: 0,
        gid: 0,
        pid: 0,
        umask: 0,
    };
    let made = here.create(who, ROOT, b"file", 0o644, true).await.unwrap();
    there.open(InodeId(made.inode)).await.unwrap();
    Setting {
        cluster,
        here,
        fs,
        there,
        inode: InodeId(made.inode),
        _kernels: kernels,
    }
}

fn call(inode: InodeId, owner: u64, mode: LockMode, (start, end): (u64, u64)) -> LockCall {
    LockCall {
        inode,
        handle: owner + 100,
        owner,
        space: LockSpace::Posix,
        mode,
        start,
        end,
        pid: 7,
    }
}

async fn try_lock(mount: &MountedFs, call: LockCall) -> Result<(), Errno> {
    mount.set_lock(call, NOBODY, None).await
}

/// Something under way, for [`ended`].
fn start<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinSet<T> {
    let mut set = JoinSet::new();
    set.spawn(work);
    set
}

async fn ended<T: 'static>(mut set: JoinSet<T>) -> T {
    set.join_next().await.unwrap().unwrap()
}

fn wait(mount: &Arc<MountedFs>, call: LockCall) -> JoinSet<Result<(), Errno>> {
    let mount = mount.clone();
    start(async move { mount.set_lock(call, NOBODY, Some(&UNINTERRUPTED)).await })
}

/// Until the session is over by the client's own clock.
async fn wait_doubtful(fs: &FileSystem, inode: InodeId) {
    let doubtful = async {
        while fs.has_certain_locks(inode) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, doubtful).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_locked_here_is_locked_there_until_it_is_closed() {
    let Setting {
        mut cluster,
        here,
        there,
        inode,
        ..
    } = setting().await;
    let range = |owner, mode, first, last| call(inode, owner, mode, (first, last));
    let (write, unlocked) = (LockMode::Write, LockMode::Unlocked);
    let end = i64::MAX as u64;
    try_lock(&here, range(1, write, 0, 9)).await.unwrap();
    // Another process of the same mount, and another mount.
    for mount in [&here, &there] {
        let refused = try_lock(mount, range(2, write, 5, end)).await;
        assert_eq!(refused, Err(Errno::EAGAIN));
        let found = mount.get_lock(range(2, write, 5, end)).await.unwrap();
        let found = found.unwrap();
        assert_eq!((found.start, found.end, found.mode()), (0, 9, write));
        let known = if Arc::ptr_eq(mount, &here) { 7 } else { 0 };
        assert_eq!(found.pid, known, "processes are known where they run");
    }
    // What was written under it is there when it is free, also in pages that were read before.
    assert_eq!(there.read(inode, 0, 9).await.unwrap(), "");
    here.write(inode, 0, "abc".into()).await.unwrap();
    let waiting = wait(&there, range(2, write, 5, end));
    try_lock(&here, range(1, unlocked, 5, 9)).await.unwrap();
    ended(waiting).await.unwrap();
    assert_eq!(there.read(inode, 0, 9).await.unwrap(), "abc");
    let refused = there.get_lock(range(2, write, 0, end)).await.unwrap();
    assert_eq!(refused.unwrap().end, 4);
    // A process that closes a descriptor, and an open file that is closed.
    here.flush_for(inode, 0, 1).await.unwrap();
    try_lock(&there, range(2, write, 0, 4)).await.unwrap();
    there.open(inode).await.unwrap();
    there.release_for(inode, 102).await.unwrap();
    try_lock(&here, range(1, write, 0, end)).await.unwrap();
    // Nobody waits at a mount that ends.
    let waiting = wait(&there, range(2, write, 0, end));
    there.stop_waiting();
    assert_eq!(ended(waiting).await, Err(Errno::EINTR));
    let fs = cluster.client().await.unwrap();
    let locks = fs.list_locks(inode).await.unwrap();
    assert_eq!(locks.len(), 1, "{locks:?}");
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_a_lost_lock_nothing_is_read_or_written_until_the_file_is_closed() {
    let Setting {
        mut cluster,
        there,
        inode,
        ..
    } = setting().await;
    let all = move |owner, mode| call(inode, owner, mode, (0, i64::MAX as u64));
    let (sleeper, mut kernels) = (Sleeper::new().unwrap(), JoinSet::new());
    let config = ClusterConfig::new(cluster.addresses().to_vec(), Caller::default());
    let fs = sleeper.run(FileSystem::connect(config)).await.unwrap();
    let here = mount(fs.unwrap(), &mut kernels);
    let locked = {
        let here = here.clone();
        async move {
            here.open(inode).await?;
            try_lock(&here, all(1, LockMode::Write)).await
        }
    };
    // Its session, too, begins where it can be stopped.
    sleeper.run(locked).await.unwrap().unwrap();
    here.write(inode, 0, "before".into()).await.unwrap();
    here.sync(inode).await.unwrap();
    // For longer than its session lives nobody hears of it. The next one gets the lock, and keeps what it writes.
    let asleep = sleeper.sleep().await.unwrap();
    ended(wait(&there, all(2, LockMode::Write))).await.unwrap();
    drop(asleep);
    let late = here.write(inode, 0, "late".into()).await;
    assert_eq!(late, Err(Errno::EIO));
    assert_eq!(there.read(inode, 0, 6).await.unwrap(), "before");
    there.write(inode, 0, "theirs".into()).await.unwrap();
    there.sync(inode).await.unwrap();
    // Who held it closes the file.
    assert_eq!(here.read(inode, 0, 6).await, Err(Errno::EIO));
    here.flush_for(inode, 0, 1).await.unwrap();
    assert_eq!(here.read(inode, 0, 6).await.unwrap(), "theirs");
    there.flush_for(inode, 0, 2).await.unwrap();
    // And may begin anew.
    try_lock(&here, all(1, LockMode::Write)).await.unwrap();
    here.write(inode, 0, "ours..".into()).await.unwrap();
    here.flush_for(inode, 0, 1).await.unwrap();
    let fs = cluster.client().await.unwrap();
    assert_eq!(fs.read_file("/file").await.unwrap(), "ours..");
    assert!(
        fs.list_locks(inode).await.unwrap().is_empty(),
        "closing lets go"
    );
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_holds_a_lock_while_the_cluster_is_away_waits_for_it_and_goes_on() {
    let mut at = setting().await;
    let all = |owner| call(at.inode, owner, LockMode::Write, (0, i64::MAX as u64));
    try_lock(&at.here, all(1)).await.unwrap();
    let session = at.fs.session();
    at.cluster.kill_namenode(0).await;
    wait_doubtful(&at.fs, at.inode).await;
    let mut write = Box::pin(at.here.write(at.inode, 0, "meanwhile".into()));
    assert!(poll!(&mut write).is_pending());
    at.cluster.start_namenode(0).await.unwrap();
    write.await.unwrap();
    assert_eq!(at.fs.session(), session);
    assert_eq!(try_lock(&at.there, all(2)).await, Err(Errno::EAGAIN));
    at.here.flush_for(at.inode, 0, 1).await.unwrap();
    try_lock(&at.there, all(2)).await.unwrap();
    assert_eq!(at.there.read(at.inode, 0, 9).await.unwrap(), "meanwhile");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_that_cannot_be_released_at_once_are_released_later() {
    let Setting {
        mut cluster,
        here,
        fs,
        there,
        inode,
        _kernels,
    } = setting().await;
    let all = |owner, mode| call(inode, owner, mode, (0, i64::MAX as u64));
    try_lock(&here, all(1, LockMode::Write)).await.unwrap();
    here.write(inode, 0, "before".into()).await.unwrap();
    here.sync(inode).await.unwrap();
    cluster.kill_namenode(0).await;
    here.write(inode, 0, "later!".into()).await.unwrap();
    let closing = {
        let here = here.clone();
        start(async move { here.flush_for(inode, 0, 1).await })
    };
    wait_doubtful(&fs, inode).await;
    cluster.start_namenode(0).await.unwrap();
    ended(closing).await.unwrap();
    here.release_left_locks().await;
    ended(wait(&there, all(2, LockMode::Write))).await.unwrap();
    there.write(inode, 0, "theirs".into()).await.unwrap();
    there.flush_for(inode, 0, 2).await.unwrap();
    here.write(inode, 6, "!".into()).await.unwrap();
    here.flush(inode).await.unwrap();
    let fs = cluster.client().await.unwrap();
    assert_eq!(fs.read_file("/file").await.unwrap(), "theirs!");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_files_are_looked_after_while_locks_cannot_be_released() {
    let options = ClusterOptions {
        // Shorter than an attempt to release a lock.
        reclaim_grace: Duration::from_secs(5),
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let mut kernels = JoinSet::new();
    let here = mount(cluster.client().await.unwrap(), &mut kernels);
    let made = async |path: &str| {
        let made = fs.create(path, 0o644, IfExists::Fail).await.unwrap();
        made.0.inode
    };
    let (locked, unlinked) = (made("/locked").await, made("/unlinked").await);
    let later = made("/later").await;
    here.open(InodeId(locked)).await.unwrap();
    here.open(InodeId(unlinked)).await.unwrap();
    let lock = call(InodeId(locked), 1, LockMode::Write, (0, 9));
    try_lock(&here, lock).await.unwrap();
    for datanode in 0..3 {
        cluster.kill_datanode(datanode).await;
    }
    here.write(InodeId(locked), 0, "x".into()).await.unwrap();
    let mut closing = Box::pin(here.release_for(InodeId(locked), lock.handle));
    assert!(poll!(&mut closing).is_pending());
    drop(closing);
    let releasing = {
        let here = here.clone();
        start(async move { here.release_left_locks().await })
    };
    fs.unlink("/unlinked").await.unwrap();
    here.look_after_open_files().await;
    fs.unlink("/later").await.unwrap();
    while fs.stat(InodeId(later)).await.is_ok() {
        sleep(Duration::from_millis(20)).await;
    }
    let kept = here.attributes(InodeId(unlinked)).await.unwrap();
    assert_eq!(kept.nlink, 0);
    drop(releasing);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_an_owner_left_is_not_released_when_it_has_locked_anew() {
    let options = ClusterOptions {
        namenodes: 1,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let mut config = ClusterConfig::new(cluster.addresses().to_vec(), Caller::default());
    config.timeouts.patience = Duration::from_millis(500);
    config.timeouts.pipeline = Duration::from_millis(300);
    let mut kernels = JoinSet::new();
    let impatient = FileSystem::connect(config).await.unwrap();
    let here = mount(impatient.clone(), &mut kernels);
    let mut inodes = Vec::new();
    for path in ["/first", "/second"] {
        let made = fs.create(path, 0o644, IfExists::Fail).await.unwrap();
        let inode = made.0.inode;
        here.open(InodeId(inode)).await.unwrap();
        let locked = call(InodeId(inode), 1, LockMode::Write, (0, 9));
        try_lock(&here, locked).await.unwrap();
        inodes.push(inode);
    }
    let [first, second] = inodes[..] else {
        panic!("there are two");
    };
    here.write(InodeId(first), 0, "x".into()).await.unwrap();
    cluster.kill_namenode(0).await;
    here.flush_for(InodeId(first), 0, 1).await.unwrap_err();
    // Nothing is to be flushed, and its locks are left all the same.
    here.flush_for(InodeId(second), 0, 1).await.unwrap();
    for datanode in 0..3 {
        cluster.kill_datanode(datanode).await;
    }
    cluster.start_namenode(0).await.unwrap();
    while impatient.stat("/").await.is_err() {}
    // The keeper has seen both and is at the first one, which cannot be flushed.
    let mut keeping = Box::pin(here.release_left_locks());
    assert!(poll!(&mut keeping).is_pending());
    let again = call(InodeId(second), 1, LockMode::Write, (0, 9));
    try_lock(&here, again).await.unwrap();
    keeping.await;
    let locks = fs.list_locks(InodeId(second)).await.unwrap();
    assert_eq!(locks.len(), 1, "{locks:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_for_which_its_owner_waits_while_it_closes_the_file_goes_with_the_next_close() {
    let Setting {
        mut cluster,
        here,
        there,
        inode,
        ..
    } = setting().await;
    let range = move |owner, mode| call(inode, owner, mode, (5, 9));
    try_lock(&there, range(2, LockMode::Write)).await.unwrap();
    let mut waiting = Box::pin({
        let here = here.clone();
        async move {
            let call = range(1, LockMode::Write);
            here.set_lock(call, NOBODY, Some(&UNINTERRUPTED)).await
        }
    });
    // It is known that the owner may hold something.
    assert!(poll!(&mut waiting).is_pending());
    let waiting = start(waiting);
    here.flush_for(inode, 0, 1).await.unwrap();
    try_lock(&there, range(2, LockMode::Unlocked))
        .await
        .unwrap();
    ended(waiting).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let held = async || fs.list_locks(inode).await.unwrap().len();
    assert_eq!(held().await, 1);
    here.flush_for(inode, 0, 1).await.unwrap();
    assert_eq!(held().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_is_granted_is_held_whatever_fails_after_it() {
    let Setting {
        mut cluster,
        here,
        inode,
        ..
    } = setting().await;
    let fs = cluster.client().await.unwrap();
    let locked = call(inode, 1, LockMode::Write, (0, 9));
    let mut locking = Box::pin(here.set_lock(locked, NOBODY, None));
    assert!(poll!(&mut locking).is_pending());
    let granted_and_gone = async {
        while fs.list_locks(inode).await.unwrap().is_empty() {}
        fs.unlink("/file").await.unwrap();
        // Nobody looks after it, so it goes, and cannot be asked about.
        while fs.stat(inode).await.is_ok() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, granted_and_gone).await.unwrap();
    assert_eq!(locking.await, Ok(()));
}

/// As the first user of a database with a write-ahead log does with its shared memory.
async fn open_as_sqlite(mount: &MountedFs, inode: InodeId, owner: u64) -> Result<(), Errno> {
    try_lock(mount, call(inode, owner, LockMode::Write, (128, 128))).await?;
    mount.write(inode, 0, "\0\0\0".into()).await?;
    try_lock(mount, call(inode, owner, LockMode::Read, (128, 128))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_slots_of_shared_memory_are_granted_by_the_mount_that_has_it() {
    let mut at = setting().await;
    let (here, there, inode) = (&at.here, &at.there, at.inode);
    let slots = |owner, mode, first, last| call(inode, owner, mode, (first, last));
    let (read, write, unlocked) = (LockMode::Read, LockMode::Write, LockMode::Unlocked);
    let (busy, end) = (Err(Errno::EAGAIN), i64::MAX as u64);
    open_as_sqlite(here, inode, 1).await.unwrap();
    let asked = at.fs.changes_made();
    try_lock(here, slots(1, read, 123, 124)).await.unwrap();
    try_lock(here, slots(2, read, 124, 124)).await.unwrap();
    assert_eq!(try_lock(here, slots(2, write, 121, 123)).await, busy);
    try_lock(here, slots(1, write, 120, 123)).await.unwrap();
    assert_eq!(try_lock(here, slots(2, read, 121, 121)).await, busy);
    assert_eq!(try_lock(here, slots(1, write, 124, 124)).await, busy);
    let found = here.get_lock(slots(2, read, 122, 127)).await.unwrap();
    assert_eq!(
        found.map(|it| (it.start, it.mode(), it.pid)),
        Some((122, write, 7))
    );
    assert_eq!(here.get_lock(slots(2, read, 124, 127)).await, Ok(None));
    // Whoever waits is let through by an unlock, a weaker lock, an unlock of everything, and a close.
    let mut waiting =
        Box::pin(here.set_lock(slots(2, write, 120, 120), NOBODY, Some(&UNINTERRUPTED)));
    assert!(poll!(&mut waiting).is_pending());
    try_lock(here, slots(1, unlocked, 120, 120)).await.unwrap();
    waiting.await.unwrap();
    let mut waiting =
        Box::pin(here.set_lock(slots(2, read, 121, 121), NOBODY, Some(&UNINTERRUPTED)));
    assert!(poll!(&mut waiting).is_pending());
    try_lock(here, slots(1, read, 121, 121)).await.unwrap();
    waiting.await.unwrap();
    assert!(
        asked.is_some() && at.fs.changes_made() == asked,
        "the cluster was asked"
    );
    try_lock(here, slots(2, unlocked, 0, end)).await.unwrap();
    try_lock(here, slots(1, write, 120, 127)).await.unwrap();
    let waiting = wait(here, slots(2, write, 127, 127));
    try_lock(here, slots(2, read, 128, 128)).await.unwrap();
    here.flush_for(inode, 0, 1).await.unwrap();
    ended(waiting).await.unwrap();
    // Elsewhere nobody gets one, held or not, until the last one here has closed the file.
    assert_eq!(try_lock(there, slots(3, read, 120, 120)).await, busy);
    // Whoever waits for more than slots is not one who keeps them.
    let mut outsider =
        Box::pin(here.set_lock(slots(4, write, 0, 200), NOBODY, Some(&UNINTERRUPTED)));
    assert!(poll!(&mut outsider).is_pending());
    let (locked, closed) = tokio::join!(outsider, here.flush_for(inode, 0, 2));
    locked.and(closed).unwrap();
    here.flush_for(inode, 0, 4).await.unwrap();
    try_lock(there, slots(3, write, 120, 127)).await.unwrap();
    assert_eq!(try_lock(here, slots(1, read, 127, 127)).await, busy);
    // Nor does a mount take them while somebody holds one.
    open_as_sqlite(here, inode, 1).await.unwrap();
    assert_eq!(try_lock(here, slots(1, read, 127, 127)).await, busy);
    let fs = at.cluster.client().await.unwrap();
    at.cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_locks_byte_128_of_an_empty_file_keeps_nobody_from_its_neighbours() {
    let at = setting().await;
    let byte = |mode, byte| call(at.inode, 1, mode, (byte, byte));
    try_lock(&at.here, byte(LockMode::Read, 128)).await.unwrap();
    try_lock(&at.there, byte(LockMode::Write, 127))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shared_memory_that_was_lost_grants_no_slot_and_can_be_had_anew() {
    let at = setting().await;
    let inode = at.inode;
    let slot = move |owner| call(inode, owner, LockMode::Write, (120, 120));
    let (sleeper, mut kernels) = (Sleeper::new().unwrap(), JoinSet::new());
    let config = ClusterConfig::new(at.cluster.addresses().to_vec(), Caller::default());
    let fs = sleeper.run(FileSystem::connect(config)).await.unwrap();
    let here = mount(fs.unwrap(), &mut kernels);
    let opened = {
        let here = here.clone();
        async move {
            here.open(inode).await?;
            open_as_sqlite(&here, inode, 1).await
        }
    };
    sleeper.run(opened).await.unwrap().unwrap();
    let asleep = sleeper.sleep().await.unwrap();
    ended(wait(&at.there, slot(2))).await.unwrap();
    drop(asleep);
    assert_eq!(try_lock(&here, slot(1)).await, Err(Errno::EIO));
    here.flush_for(inode, 0, 1).await.unwrap();
    at.there.flush_for(inode, 0, 2).await.unwrap();
    open_as_sqlite(&here, inode, 1).await.unwrap();
    try_lock(&here, slot(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shared_memory_is_one_mounts_also_for_those_who_come_while_it_grows() {
    let at = setting().await;
    let (here, there, inode) = (&at.here, &at.there, at.inode);
    let switch = |owner| call(inode, owner, LockMode::Read, (128, 128));
    open_as_sqlite(here, inode, 1).await.unwrap();
    here.write(inode, 12_287, "\0".into()).await.unwrap();
    here.flush(inode).await.unwrap();
    assert_eq!(try_lock(there, switch(3)).await, Err(Errno::EAGAIN));
    try_lock(here, switch(2)).await.unwrap();
    here.write(inode, 32_767, "\0".into()).await.unwrap();
    here.flush_for(inode, 0, 1).await.unwrap();
    assert_eq!(try_lock(there, switch(3)).await, Err(Errno::EAGAIN));
    here.flush_for(inode, 0, 2).await.unwrap();
    try_lock(there, switch(3)).await.unwrap();
}
