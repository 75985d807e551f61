//! Rewritten files and extended attributes in the journal. No flusher runs, so a call that returns
//! has not waited for a commit.

use std::fs;

use cairn_fuse_mount::{Errno, NewAttributes};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::XattrMode;

use super::{SUPERUSER, Scene, flushing, kept, mode, only_journal};

impl Scene {
    async fn inode(&self, name: &str) -> InodeId {
        let found = self.holder.mount.lookup(self.top, name.as_bytes()).await;
        InodeId(found.unwrap().inode)
    }

    /// Opens a file as `O_TRUNC` does, and returns the handle.
    async fn begin_rewrite(&self, file: InodeId) -> u64 {
        let mount = &self.holder.mount;
        self.empty(file).await;
        let handle = mount.new_handle();
        mount.opened_as(file, handle);
        handle
    }

    async fn finish_rewrite(&self, file: InodeId, handle: u64, content: &'static str) {
        let mount = &self.holder.mount;
        mount.write(file, 0, content.into()).await.unwrap();
        mount.flush_for(file, handle, 0).await.unwrap();
        mount.release_for(file, handle).await.unwrap();
    }

    async fn rewrite(&self, file: InodeId, content: &'static str) {
        let handle = self.begin_rewrite(file).await;
        self.finish_rewrite(file, handle, content).await;
    }

    async fn label(&self, file: InodeId, value: &[u8], mode: XattrMode) -> Result<(), Errno> {
        let mount = &self.holder.mount;
        mount
            .set_xattr(SUPERUSER, file, b"user.label", value, mode)
            .await
    }

    async fn stored_label(&self, file: InodeId) -> Vec<u8> {
        self.other
            .get_xattr(file, b"user.label", false)
            .await
            .unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_gives_each_file_its_last_content_once() {
    let scene = Scene::new(true).await;
    let (a, b) = (scene.inode("a").await, scene.inode("b").await);
    scene.rewrite(a, "a longer content").await;
    scene.rewrite(a, "new").await;
    let new = scene.holder.put(scene.top, "c", "first").await;
    scene.rewrite(new, "second").await;
    let empty = scene.holder.put(scene.top, "d", "").await;
    scene.rewrite(empty, "filled").await;
    // The old bytes must not show through the hole.
    let handle = scene.begin_rewrite(b).await;
    let grow = NewAttributes {
        size: Some(3),
        is_open: true,
        ..NewAttributes::default()
    };
    let mount = &scene.holder.mount;
    mount.set_attributes(SUPERUSER, b, grow).await.unwrap();
    scene.finish_rewrite(b, handle, "").await;
    let shown = mount.attributes(a).await.unwrap();
    let images = [scene.crash_image(), scene.crash_image()];
    scene.end_session().await;
    assert_eq!(images[0].replay(&scene.other).await, "");
    let found = scene.other.stat("/top/a").await.unwrap();
    assert_eq!((found.inode, found.mtime_ns), (a.0, shown.mtime_ns));
    scene.other.write_at(new, 0, "S".into()).await.unwrap();
    assert_eq!(images[1].replay(&scene.other).await, "");
    let expected = [
        ("a", "new"),
        ("b", "\0\0\0"),
        ("c", "Second"),
        ("d", "filled"),
        ("sub", ""),
    ];
    scene.expect(&expected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_rewrite_spares_newer_work_and_is_kept_on_the_machine() {
    for change in ["write", "attribute", "replace"] {
        let scene = Scene::new(true).await;
        let a = scene.inode("a").await;
        scene.rewrite(a, "mine").await;
        let marker = scene.holder.put(scene.top, "_SUCCESS", "").await;
        let image = scene.crash_image();
        scene.end_session().await;
        let other = &scene.other;
        let content = match change {
            "write" => other.write_at(a, 0, "OLD".into()).await.map(|_| "OLD a"),
            "attribute" => {
                let set = other.set_xattr(a, b"user.keep", b"", XattrMode::Set, false);
                set.await.map(|()| "old a")
            }
            _ => {
                other.unlink("/top/a").await.unwrap();
                scene.intrude("/top/a").await;
                Ok("theirs")
            }
        };
        let report = image.replay(other).await;
        assert_eq!(fs::read(kept(&report)).unwrap(), b"mine", "{change}");
        let marker = format!("_SUCCESS.recovered-{marker}");
        let expected = [
            ("a", content.unwrap()),
            ("b", "old b"),
            (&marker, ""),
            ("sub", ""),
        ];
        scene.expect(&expected).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn content_whose_truncation_an_older_copy_of_the_journal_has_applied_is_kept() {
    let scene = Scene::new(true).await;
    let a = scene.inode("a").await;
    let handle = scene.begin_rewrite(a).await;
    let older = scene.crash_image();
    scene.finish_rewrite(a, handle, "mine").await;
    let newer = scene.crash_image();
    scene.end_session().await;
    older.replay(&scene.other).await;
    let report = newer.replay(&scene.other).await;
    assert_eq!(fs::read(kept(&report)).unwrap(), b"mine");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_attributes_of_a_new_file_are_known_before_and_after_their_commit() {
    let mut scene = Scene::new(true).await;
    let mount = scene.holder.mount.clone();
    let file = scene.holder.put(scene.top, "c", "data").await;
    for (value, mode, result) in [
        (b"0", XattrMode::Replace, Err(Errno::ENODATA)),
        (b"1", XattrMode::Create, Ok(())),
        (b"2", XattrMode::Replace, Ok(())),
        (b"3", XattrMode::Create, Err(Errno::EEXIST)),
    ] {
        assert_eq!(scene.label(file, value, mode).await, result);
    }
    assert_eq!(mount.get_xattr(file, b"user.label").await.unwrap(), b"2");
    assert_eq!(mount.list_xattrs(0, file).await.unwrap(), b"user.label\0");
    let large = mount.set_xattr(SUPERUSER, file, b"user.large", &[7; 5000], XattrMode::Set);
    flushing(&mut scene.flusher, large).await.unwrap();
    let names = mount.list_xattrs(0, file).await.unwrap();
    assert_eq!(names, b"user.label\0user.large\0");
    assert_eq!(mount.get_xattr(file, b"user.label").await.unwrap(), b"2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_sets_an_attribute_unless_another_client_has_changed_the_file() {
    let mut scene = Scene::new(true).await;
    let mount = scene.holder.mount.clone();
    let contended = scene.holder.put(scene.top, "c", "data").await;
    flushing(&mut scene.flusher, mount.sync_names())
        .await
        .unwrap();
    let own = scene.holder.put(scene.top, "d", "data").await;
    for file in [own, contended] {
        scene.label(file, b"mine", XattrMode::Set).await.unwrap();
    }
    let image = scene.crash_image();
    scene.end_session().await;
    let set = scene
        .other
        .set_xattr(contended, b"user.label", b"theirs", XattrMode::Set, false);
    set.await.unwrap();
    let report = image.replay(&scene.other).await;
    assert!(
        report.contains(r#"cannot set an extended attribute of "/top/c""#),
        "{report}"
    );
    assert_eq!(scene.stored_label(own).await, b"mine");
    assert_eq!(scene.stored_label(contended).await, b"theirs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_content_is_not_journaled_ahead_of_the_mode_that_protects_it() {
    let mut scene = Scene::new(true).await;
    let (mount, a) = (scene.holder.mount.clone(), scene.inode("a").await);
    let handle = scene.begin_rewrite(a).await;
    mount
        .set_attributes(SUPERUSER, a, mode(0o600))
        .await
        .unwrap();
    mount.write(a, 0, "secret".into()).await.unwrap();
    flushing(&mut scene.flusher, mount.flush_for(a, handle, 0))
        .await
        .unwrap();
    let files = fs::read_dir(only_journal(scene.journals.path()).path()).unwrap();
    let mut contents = files.map(|it| fs::read(it.unwrap().path()).unwrap());
    let has_content = contents.any(|it| it.windows(6).any(|it| it == b"secret"));
    assert!(!has_content);
    scene.end_session().await;
    assert_eq!(scene.other.read_file(a).await.unwrap(), "secret");
}
