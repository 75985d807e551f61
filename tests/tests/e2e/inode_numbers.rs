//! With tokens, the number of an inode opens nothing that its path does not; and what was opened stays open (ADR 16).

use std::fs;
use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use cairn_client::{CacheScope, ClusterConfig, FileSystem, LockRequest, Place, WriteOptions};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{
    OperationKind, Precondition, RenameMode, Step, Symlink, Truncate,
};
use cairn_protocol::net::Tls;
use cairn_tests::harness::Sleeper;
use tempfile::{TempDir, tempdir};

use super::mounted::{Mounted, can_mount, shell};
use super::program::{Cluster, content};

const USER: &str = "4321";

/// `/top/open/file`, all of the superuser and open to everybody.
fn cluster_with_tree(work: &TempDir) -> Cluster {
    let cluster = Cluster::up(work, &["--secure"]);
    cluster.run(["mkdir", "-p", "/top/open"]).ok();
    cluster.run_with(["put", "-", "/top/open/file"], b"x").ok();
    cluster.run(["chmod", "-R", "777", "/top"]).ok();
    cluster
}

fn ca(cluster: &Cluster) -> PathBuf {
    cluster.directory().join("security/ca.pem")
}

async fn connect(cluster: &Cluster) -> FileSystem {
    FileSystem::connect(config(cluster)).await.unwrap()
}

fn config(cluster: &Cluster) -> ClusterConfig {
    let token = cluster.run(["token", "issue", USER]).text();
    let status = cluster.status();
    let address = status["namenodes"][0]["address"].as_str().unwrap();
    ClusterConfig {
        tls: Some(Tls::client(&fs::read(ca(cluster)).unwrap()).unwrap()),
        token: Some(token.parse().unwrap()),
        ..ClusterConfig::new(vec![address.to_owned()], Caller::default())
    }
}

fn number(cluster: &Cluster, path: &str) -> InodeId {
    let text = cluster.run(["stat", "--format", "%i", path]).text();
    InodeId(text.trim().parse().unwrap())
}

async fn denied<T>(what: &str, call: impl Future<Output = cairn_client::Result<T>>) {
    let code = call.await.err().map(|error| error.code());
    assert_eq!(code, Some(ErrorCode::PermissionDenied), "{what}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_does_not_lead_into_a_closed_directory() {
    let work = tempdir().unwrap();
    let cluster = cluster_with_tree(&work);
    let (open, file) = (
        number(&cluster, "/top/open"),
        number(&cluster, "/top/open/file"),
    );
    cluster.run(["chmod", "700", "/top"]).ok();
    cluster.run(["mkdir", "/public"]).ok();
    cluster.run(["chmod", "777", "/public"]).ok();
    let fs = connect(&cluster).await;
    let options = WriteOptions::default();
    fs.write_file("/own", "y".into(), &options).await.unwrap();
    let entry = Place::entry(open, "file");
    denied("open", fs.open(file)).await;
    denied("stat", fs.stat(file)).await;
    denied("look up", fs.stat(&entry)).await;
    denied("list", fs.list_all(open)).await;
    denied("xattrs", fs.list_xattrs(file, false)).await;
    denied("link", fs.link(file, "/loot")).await;
    denied(
        "rename",
        fs.rename(&entry, "/public/loot", RenameMode::Replace),
    )
    .await;
    denied("clone", fs.clone_range(file, 0, 1, "/own", 0)).await;
    denied("concat", fs.concat("/own", [entry.clone()])).await;
    denied("remove", fs.remove_tree(&entry)).await;
    denied("mkdir", fs.mkdir(Place::entry(open, "new"), 0o755)).await;
    denied("lock", fs.try_lock(file, LockRequest::shared(1))).await;
    denied("wait", fs.wait_for_lock(file, &LockRequest::shared(1), 0)).await;
    denied("claim", fs.claim(file)).await;
    let location = Location::inode(file);
    let probe = Precondition {
        location: location.clone(),
        size: Some(1),
        ..Precondition::default()
    };
    denied("precondition", fs.transaction(vec![probe], Vec::new())).await;
    let cut = OperationKind::Truncate(Truncate {
        location,
        size: 0,
        written_ms: 0,
    });
    denied("transaction", fs.transaction(Vec::new(), vec![cut.clone()])).await;
    let step = Step {
        operation: cut.into(),
        ..Step::default()
    };
    denied("step", fs.write_through(step)).await;

    // Who has the handle of a directory that was moved in does not get out of it by a link.
    let own = InodeId(fs.mkdir("/moved", 0o755).await.unwrap().inode);
    cluster.run(["ln", "-s", "..", "/moved/up"]).ok();
    fs.stat(Place::entry(own, "up")).await.unwrap();
    cluster.run(["mv", "/moved", "/top/open"]).ok();
    fs.list_all(own).await.unwrap();
    denied("upwards", fs.list_all(Place::entry(own, "up"))).await;

    // A listing of what may be read and not searched tells numbers, and gives no handles.
    cluster.run(["chmod", "744", "/top"]).ok();
    assert_eq!(fs.list_all("/top").await.unwrap()[0].inode, open.0);
    denied("listed", fs.list_all(open)).await;
    // Nor does a public name that is gone leave a way in.
    cluster.run(["ln", "/top/open/file", "/public/link"]).ok();
    cluster.run(["rm", "/public/link"]).ok();
    denied("once linked", fs.open(file)).await;

    cluster.run(["chmod", "711", "/top"]).ok();
    let reader = fs.open(&entry).await.unwrap();
    assert_eq!(reader.read_at(0, 9).await.unwrap(), "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_opened_stays_open_when_its_directory_is_closed() {
    let work = tempdir().unwrap();
    let cluster = cluster_with_tree(&work);
    let fs = connect(&cluster).await;
    let mut writer = fs.open_append("/top/open/file").await.unwrap();
    let reader = fs.open("/top/open/file").await.unwrap();
    cluster.run(["chmod", "700", "/top"]).ok();
    denied("by path", fs.open("/top/open/file")).await;
    let bytes = content(1, 3 << 20);
    writer.write(&bytes).await.unwrap();
    let file = InodeId(writer.close().await.unwrap().inode);
    assert_eq!(reader.read_at(1, 100).await.unwrap(), bytes[..100]);
    assert!(cluster.run(["cat", "/top/open/file"]).ok()[1..] == bytes);
    denied("another token", connect(&cluster).await.open(file)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_does_not_take_the_lock_of_a_sleeper_away() {
    let work = tempdir().unwrap();
    let cluster = cluster_with_tree(&work);
    cluster.run(["admin", "settings", "session_ttl=5s"]).ok();
    let (sleeper, config) = (Sleeper::new().unwrap(), config(&cluster));
    let locked = sleeper.run(async move {
        let fs = FileSystem::connect(config).await.unwrap();
        let file = InodeId(fs.stat("/top/open/file").await.unwrap().inode);
        fs.try_lock(file, LockRequest::exclusive(1)).await.unwrap();
        (fs, file)
    });
    let (_holder, file) = locked.await.unwrap();
    cluster.run(["chmod", "700", "/top"]).ok();
    let locks = || {
        cluster
            .run(["locks", "/top/open/file"])
            .text()
            .lines()
            .count()
    };
    let held = locks();
    let _asleep = sleeper.sleep().await.unwrap();
    let fs = connect(&cluster).await;
    // From then on its session ends when somebody wants the lock.
    tokio::time::sleep(Duration::from_millis(fs.settings().session_ttl_ms * 5 / 4)).await;
    denied("lock", fs.try_lock(file, LockRequest::shared(1))).await;
    assert_eq!(locks(), held);

    cluster.run(["chmod", "711", "/top"]).ok();
    fs.lock(file, LockRequest::shared(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_that_outgrows_one_answer_comes_in_pages() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &["--secure"]);
    let fs = connect(&cluster).await;
    fs.mkdir("/links", 0o755).await.unwrap();
    let link = |number| {
        let (location, target) = (Location::path(format!("/links/{number}")), vec![b'x'; 4000]);
        OperationKind::Symlink(Symlink { location, target })
    };
    for first in [0, 100, 200] {
        let links = (first..first + 100).map(link).collect();
        fs.transaction(Vec::new(), links).await.unwrap();
    }
    assert_eq!(fs.list_all("/links").await.unwrap().len(), 300);
}

#[test]
fn a_users_mount_keeps_working_directories_links_and_unlinked_files() {
    if !can_mount() {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = cluster_with_tree(&work);
    cluster.run(["chmod", "744", "/top"]).ok();
    let token = work.path().join("token").display().to_string();
    cluster
        .run(["token", "issue", USER, "--out", &token])
        .text();
    let options = [
        "--ca",
        &ca(&cluster).display().to_string(),
        "--token-file",
        &token,
    ];
    let mount = |name| Mounted::on_as_stranger(&cluster, work.path().join(name), &options);
    let first = mount("first");
    assert_eq!(shell(first.path(), "ls top").trim(), "open");
    shell(
        first.path(),
        "mkdir -p a/b c && echo one >a/b/f && ln a/b/f c/f && rm -r c && exec 3>a/b/g && chmod 0 a && sync a && echo two >&3 \
         && sync /dev/fd/3 && chmod 755 a",
    );
    first.unmount();
    let second = mount("second");
    let read = shell(
        second.path(),
        "top=$PWD && cd a/b && exec 3<g && rm g && chmod 0 $top/a && sync . && echo three >h && sync h && cat f - h <&3",
    );
    assert_eq!(read.trim(), "one\ntwo\nthree");
    second.unmount();
    assert_eq!(cluster.run(["cat", "/a/b/h"]).ok(), b"three\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_carries_no_attributes_out_of_a_closed_directory() {
    let work = tempdir().unwrap();
    let cluster = cluster_with_tree(&work);
    let fs = connect(&cluster).await;
    let (scope, file) = (CacheScope::new(&fs), number(&cluster, "/top/open/file").0);
    scope.extend([file].into_iter());
    let mut watch = scope.watch(true).await.unwrap();
    watch.template_mut().with_attributes = true;
    for (mode, expected) in [("755", vec![(file, 0o755)]), ("700", Vec::new())] {
        cluster.run(["chmod", "-R", mode, "/top"]).ok();
        watch.next().await.unwrap();
        let pushed = watch
            .pushed()
            .attributes
            .iter()
            .filter(|it| it.inode == file);
        assert_eq!(
            Vec::from_iter(pushed.map(|it| (it.inode, it.mode & 0o777))),
            expected
        );
    }
}
