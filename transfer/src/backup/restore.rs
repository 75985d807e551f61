//! Prepares the place into which a program restores, and publishes the tree once it is whole.
//!
//! The tree grows in `.NAME.restore/tree` beside the target. Only the superuser can enter that,
//! whatever mode the program gives the tree. A restore that has failed continues there.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::{
    AttributeChange, Attributes, FileSystem, IfExists, InodeId, InodeKind, LockRequest, Place,
    RenameMode, XattrMode, join,
};
use cairn_protocol::acl::{self, Tag};
use cairn_protocol::messages::backup_job::MANIFEST_NAME;
use cairn_protocol::names::is_table_id;
use cairn_protocol::space::size_with_unit;
use futures::{StreamExt, TryStreamExt, stream};

use super::manifest::Manifest;
use super::names::{self, Translation};
use super::state::{self, StateWriter};
use super::tally::{Pages, REQUESTS_MAX, Totals};
use crate::observer::Observer;
use crate::paths::{base_name, found, parent};
use crate::text::escape;
use crate::xattrs::{ACCESS_LIST, DEFAULT_LIST, is_acl};

/// On the private directory, the id of the backup that is restored there.
const OWNER_XATTR: &str = "trusted.cairn.restore";
/// On the private directory, the inode of the tree, by which a later attempt finds it at the target.
const TREE_XATTR: &str = "trusted.cairn.restore.tree";
const PRIVATE: u32 = 0o700;

/// A restore that waits for its program.
pub struct Restore {
    writer: StateWriter,
    translation: Translation,
    /// The directory that hides the tree.
    private: Vec<u8>,
    tree: Attributes,
    is_published: bool,
}

/// A file in the private directory.
const LOCK_NAME: &[u8] = b"lock";
/// The bytes of that file that the command's session and its mount's session lock.
const COMMAND_LOCK: u64 = 0;
const MOUNT_LOCK: u64 = 1;

/// Excludes a restore on another machine, whose program would go on writing into the published
/// tree. The client cannot change anything once it has lost the lock with its session.
async fn fence(fs: &FileSystem, private: InodeId, byte: u64) -> Result<InodeId> {
    let (file, _) = fs
        .create(Place::entry(private, LOCK_NAME), 0o600, IfExists::Open)
        .await?;
    let file = InodeId(file.inode);
    let request = LockRequest {
        start: byte,
        end: byte,
        ..LockRequest::exclusive(0)
    };
    ensure!(
        fs.try_lock(file, request).await?.is_none(),
        "another restore to this target is running, or was killed and its session has not expired yet (dfs client ls)"
    );
    fs.pin_session();
    fs.check_locks(file).await?;
    Ok(file)
}

/// The path of the target without links.
async fn resolve_target(fs: &FileSystem, path: &[u8]) -> Result<Vec<u8>> {
    ensure!(
        path != b"/",
        "a restore cannot replace the root: name a new directory, and move its entries afterwards"
    );
    Ok(join(&fs.real_path(&parent(path)).await?, &base_name(path)))
}

/// The target must be absent, or empty and without settings.
async fn check_target(fs: &FileSystem, target: &[u8]) -> Result<()> {
    let shown = escape(target);
    if let Some(old) = found(fs.stat_link(target).await)? {
        ensure!(
            old.kind() == InodeKind::Directory && old.size == 0,
            "{shown} exists, and is no empty directory"
        );
        ensure!(
            !fs.internal().has_settings(old.inode.into()).await?
                && !fs.storage_policy(target).await?.is_own,
            "{shown} has settings or snapshots, which the restored directory would replace: move it aside with `dfs mv`, or name a new directory"
        );
    }
    Ok(())
}

async fn check_space(fs: &FileSystem, manifest: &Manifest, observer: &dyn Observer) -> Result<()> {
    if let Some(free) = fs
        .writable_bytes()
        .await?
        .filter(|it| *it < manifest.allocated_bytes)
    {
        let [needed, free] = [manifest.allocated_bytes, free].map(size_with_unit);
        let text = format!("the backup has {needed}, and the cluster has space for {free}");
        ensure!(
            manifest
                .directories
                .iter()
                .any(|it| it.storage_policy.is_some()),
            text
        );
        observer.warn(&format!(
            "{text} in replicas, so it fits only if conversion keeps up"
        ));
    }
    Ok(())
}

impl Restore {
    /// Checks the target, registers the backup's names, and sets its storage policies.
    pub async fn begin(
        fs: &FileSystem,
        manifest: Manifest,
        path: &[u8],
        observer: Arc<dyn Observer>,
    ) -> Result<Self> {
        let (fs, target) = (fs.skipping_trash(), resolve_target(fs, path).await?);
        let private = join(
            &parent(&target),
            &[b".", &base_name(&target)[..], b".restore"].concat(),
        );
        let earlier = found(fs.stat_link(&private).await)?;
        let mut published = None;
        if let Some(earlier) = &earlier {
            fence(&fs, earlier.inode.into(), COMMAND_LOCK).await?;
            let tree = state::find_xattr(&fs, earlier.inode.into(), TREE_XATTR).await?;
            published =
                found(fs.stat_link(&target).await)?.filter(|it| tree == it.inode.to_be_bytes());
        }
        if published.is_none() {
            check_target(&fs, &target).await?;
        }
        match &earlier {
            Some(it) => ensure!(
                state::find_xattr(&fs, it.inode.into(), OWNER_XATTR).await?
                    == manifest.id().as_bytes(),
                "{0} is left from the restore of another backup: remove it with `dfs rm -r {0}`",
                escape(&private)
            ),
            None => check_space(&fs, &manifest, &*observer).await?,
        }
        let translation = names::register(&fs, &manifest, &*observer).await?;
        if earlier.is_none() {
            let made = fs.mkdir(&private, PRIVATE).await?;
            let inode = InodeId(made.inode);
            fence(&fs, inode, COMMAND_LOCK).await?;
            // The tree must inherit nothing from the target's parent.
            for name in [DEFAULT_LIST, ACCESS_LIST]
                .into_iter()
                .filter(|_| made.has_acl)
            {
                state::remove_xattr(&fs, inode, name).await?;
            }
            let change = AttributeChange {
                mode: Some(PRIVATE),
                gid: Some(0),
                replication: Some(0),
                ..AttributeChange::default()
            };
            fs.set_attributes(inode, change).await?;
            fs.set_xattr(inode, OWNER_XATTR, manifest.id(), XattrMode::Set, false)
                .await?;
        }
        let writer = StateWriter::new(fs.clone(), manifest, target, observer);
        let (is_published, path) = (published.is_some(), join(&private, b"tree"));
        let tree = match published {
            Some(tree) => tree,
            None => {
                let tree = fs.mkdir_all(&path, PRIVATE).await?;
                let inode = tree.inode.to_be_bytes().to_vec();
                fs.set_xattr(&private, TREE_XATTR, inode, XattrMode::Set, false)
                    .await?;
                writer.set_storage_policies(&path).await?;
                tree
            }
        };
        Ok(Self {
            writer,
            translation,
            private,
            tree,
            is_published,
        })
    }

    /// Ties the client of the program's mount to this attempt.
    pub async fn admit(&self, client: &FileSystem) -> Result<()> {
        let private = self.writer.fs.stat_link(&self.private).await?.inode.into();
        let file = fence(client, private, MOUNT_LOCK).await?;
        Ok(self.writer.fs.check_locks(file).await?)
    }

    /// Whether an earlier attempt has moved the whole tree to the target. The program must not run then.
    pub fn is_published(&self) -> bool {
        self.is_published
    }

    /// The directory in which the program must run.
    pub fn directory(&self) -> Vec<u8> {
        join(&self.private, b"tree")
    }

    /// This cluster's ids for the backup's users, and for its groups.
    pub fn ids(&self) -> (HashMap<u32, u32>, HashMap<u32, u32>) {
        (
            self.translation.users.clone(),
            self.translation.groups.clone(),
        )
    }

    /// Checks the tree, applies its hidden state, and moves it to the target. Returns false if a
    /// setting could not be restored, and was reported to the observer.
    pub async fn finish(self) -> Result<bool> {
        let (fs, target) = (&self.writer.fs, &self.writer.target);
        if !self.is_published {
            self.remove_manifest().await?;
            self.check_totals().await?;
            self.restore_top().await?;
            self.writer
                .apply_all(fs.stat(InodeId(self.tree.inode)).await?)
                .await?;
            check_target(fs, target).await?;
            fs.rename(self.directory(), target, RenameMode::Replace)
                .await?;
        }
        self.writer.set_rules().await;
        for id in &self.translation.placeholders {
            self.writer
                .note(b"", "a retired owner", fs.retire_name(*id).await);
        }
        fs.unlink(join(&self.private, LOCK_NAME)).await?;
        fs.rmdir(&self.private).await?;
        Ok(self.writer.finish())
    }

    /// With the files of another backup, the ids would have been translated wrongly.
    async fn remove_manifest(&self) -> Result<()> {
        let (fs, place) = (
            &self.writer.fs,
            Place::entry(self.tree.inode.into(), MANIFEST_NAME.as_bytes()),
        );
        let Some(bytes) = found(fs.read_file(&place).await)? else {
            bail!("the program has not restored {MANIFEST_NAME} into its working directory");
        };
        let restored = Manifest::decode(&bytes).context("the restored manifest")?;
        ensure!(
            restored == self.writer.manifest,
            "the program has restored the backup {}, but the manifest is that of {}",
            restored.id(),
            self.writer.manifest.id()
        );
        Ok(fs.unlink(place).await.map(drop)?)
    }

    async fn check_totals(&self) -> Result<()> {
        let (fs, mut wanted) = (&self.writer.fs, self.writer.manifest.totals.clone());
        let Translation { users, groups, .. } = &self.translation;
        for (counts, map) in [(&mut wanted.users, users), (&mut wanted.groups, groups)] {
            let mut translated = BTreeMap::new();
            for (id, count) in counts.iter() {
                if let Some(id) = map.get(id).filter(|it| is_table_id(**it)) {
                    *translated.entry(*id).or_default() += count;
                }
            }
            *counts = translated;
        }
        let (mut pages, mut totals) = (Pages::new(fs, self.tree.inode), Totals::default());
        while let Some(page) = pages.next().await? {
            let states = stream::iter(&page)
                .map(|it| state::read(fs, it))
                .buffered(REQUESTS_MAX);
            for (found, hidden) in page.iter().zip(states.try_collect::<Vec<_>>().await?) {
                totals.add(&found.attributes, &hidden);
                state::reset_replication(fs, found, &hidden).await?;
            }
        }
        match totals.difference(&wanted) {
            Some(difference) => bail!(
                "the restored tree has {difference}. The program must store and restore every file, with numeric owners, ACLs and all extended attributes. If an earlier attempt has left other files, first remove {}",
                escape(&self.private)
            ),
            None => Ok(()),
        }
    }

    async fn restore_top(&self) -> Result<()> {
        let (fs, top, inode) = (
            &self.writer.fs,
            &self.writer.manifest.top,
            InodeId(self.tree.inode),
        );
        let Translation { users, groups, .. } = &self.translation;
        let translate = |map: &HashMap<u32, u32>, id| map.get(&id).copied().unwrap_or(id);
        for (name, value) in &top.xattrs {
            let mut value = value.bytes().to_vec();
            if let Some(mut entries) = acl::decode(&value).filter(|_| is_acl(name.bytes())) {
                for entry in &mut entries {
                    match &mut entry.tag {
                        Tag::User(id) => *id = translate(users, *id),
                        Tag::NamedGroup(id) => *id = translate(groups, *id),
                        _ => {}
                    }
                }
                entries.sort_by_key(|it| it.tag);
                value = acl::encode(entries);
            }
            fs.set_xattr(inode, name.bytes(), value, XattrMode::Set, false)
                .await?;
        }
        let change = AttributeChange {
            mode: Some(top.mode),
            uid: Some(translate(users, top.uid)),
            gid: Some(translate(groups, top.gid)),
            mtime_ns: Some(top.mtime_ns),
            ..AttributeChange::default()
        };
        Ok(fs.set_attributes(inode, change).await.map(drop)?)
    }
}
