//! Turns the attributes and the manifest of a restored tree back into the state that they describe.
//!
//! Nothing that deletes or publishes files takes effect: expiry rules are suspended, and the
//! policies of buckets are left out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, anyhow};
use cairn_client::{
    AttributeChange, Attributes, Copier, ErrorCode, FileSystem, InodeId, InodeKind,
    InodeProperties, SnapshotSchedule, StoragePolicy, XattrMode, join,
};
use cairn_protocol::messages::backup_job::{
    HiddenState, InodeSettings, OBJECT_XATTR, SETTINGS_XATTR,
};
use cairn_protocol::messages::bucket::{BucketIdentity, BucketSetting, CORS_XATTR};
use cairn_protocol::messages::expiry::{ExpiryAction, ExpiryPolicy};
use cairn_protocol::messages::object_state::ObjectState;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;

use super::manifest::Manifest;
use super::tally::{Found, Pages, REQUESTS_MAX};
use crate::observer::Observer;
use crate::paths::parent;
use crate::text::escape;

/// Empty if the inode lacks the attribute.
pub(super) async fn find_xattr(fs: &FileSystem, inode: InodeId, name: &str) -> Result<Vec<u8>> {
    match fs.get_xattr(inode, name, false).await {
        Err(error) if error.code() == ErrorCode::NoAttribute => Ok(Vec::new()),
        value => Ok(value?),
    }
}

pub(super) async fn remove_xattr(fs: &FileSystem, inode: InodeId, name: &str) -> Result<()> {
    match fs.remove_xattr(inode, name, false).await {
        Err(error) if error.code() == ErrorCode::NoAttribute => Ok(()),
        removed => Ok(removed?),
    }
}

/// The attributes that a program has restored.
pub(super) async fn read(fs: &FileSystem, found: &Found) -> Result<HiddenState> {
    let mut state = HiddenState::default();
    if found.may_have_xattrs {
        state.object = find_xattr(fs, found.inode(), OBJECT_XATTR).await?;
        state.settings = find_xattr(fs, found.inode(), SETTINGS_XATTR).await?;
    }
    Ok(state)
}

/// Gives the default replication to an inode that had it. Its directory may have passed on another
/// one, which an earlier attempt has set there.
pub(super) async fn reset_replication(
    fs: &FileSystem,
    found: &Found,
    hidden: &HiddenState,
) -> Result<()> {
    let default = match found.attributes.kind() {
        InodeKind::File => fs.settings().replication,
        _ => 0,
    };
    if found.attributes.replication != default
        && InodeSettings::decode(&hidden.settings[..])?.replication == 0
    {
        let change = AttributeChange {
            replication: Some(default),
            ..AttributeChange::default()
        };
        fs.set_attributes(found.inode(), change).await?;
    }
    Ok(())
}

fn below(top: &[u8], path: &[u8]) -> Vec<u8> {
    if path.is_empty() {
        top.to_vec()
    } else {
        join(top, path)
    }
}

pub(super) struct StateWriter {
    pub(super) fs: FileSystem,
    pub(super) manifest: Manifest,
    /// Where the tree is published.
    pub(super) target: Vec<u8>,
    observer: Arc<dyn Observer>,
    has_lost: AtomicBool,
}

impl StateWriter {
    pub(super) fn new(
        fs: FileSystem,
        manifest: Manifest,
        target: Vec<u8>,
        observer: Arc<dyn Observer>,
    ) -> Self {
        Self {
            fs,
            manifest,
            target,
            observer,
            has_lost: AtomicBool::new(false),
        }
    }

    fn warn(&self, path: &[u8], text: &str) {
        self.observer
            .warn(&format!("{}: {text}", escape(&below(&self.target, path))));
    }

    /// Reports a setting that this cluster has refused. The files are worth having without it.
    pub(super) fn note(
        &self,
        path: &[u8],
        what: &str,
        result: Result<(), impl Into<anyhow::Error>>,
    ) {
        if let Err(error) = result {
            self.has_lost.store(true, Ordering::Relaxed);
            self.warn(path, &format!("not restored: {what}: {:#}", error.into()));
        }
    }

    /// Comes before the files, so that they are converted while others arrive.
    pub(super) async fn set_storage_policies(&self, tree: &[u8]) -> Result<()> {
        for directory in &self.manifest.directories {
            if let Some(policy) = &directory.storage_policy {
                let (path, policy) = (
                    below(tree, directory.path.bytes()),
                    StoragePolicy::decode(&policy[..])?,
                );
                self.fs.mkdir_all(&path, 0o700).await?;
                let set = self.fs.set_storage_policy(path, Some(policy)).await;
                self.note(directory.path.bytes(), "its storage policy", set);
            }
        }
        Ok(())
    }

    /// Applies and removes the attributes of all inodes. Quotas come only now, after the last file.
    pub(super) async fn apply_all(&self, top: Attributes) -> Result<()> {
        let mut pages = Pages::new(&self.fs, top.inode);
        let mut next = Some(vec![Found::top(top)]);
        while let Some(page) = next {
            let apply = async |it: &Found| {
                self.apply(it)
                    .await
                    .with_context(|| format!("./{}", escape(&it.path)))
            };
            stream::iter(&page)
                .map(Ok)
                .try_for_each_concurrent(REQUESTS_MAX, apply)
                .await?;
            next = pages.next().await?;
        }
        Ok(())
    }

    async fn apply(&self, found: &Found) -> Result<()> {
        let (fs, inode, hidden) = (&self.fs, found.inode(), read(&self.fs, found).await?);
        if let Some(cors) = ObjectState::decode(&hidden.object[..])?.cors {
            self.set_cors(found, *cors).await?;
        }
        let wanted = hidden.properties()?;
        let mask = Copier::Backup.mask(&wanted, &InodeProperties::default());
        for (property, error) in fs.set_properties(inode, &wanted, &mask).await? {
            let what = format!("its {}", property.name());
            self.note(&found.path, &what, Err(anyhow!(error.cause())));
        }
        for (name, _) in hidden.xattrs() {
            remove_xattr(fs, inode, name).await?;
        }
        Ok(())
    }

    /// CORS rules name their bucket by its path and its inodes, as it will be after the rename.
    async fn set_cors(&self, found: &Found, old: BucketSetting) -> Result<()> {
        if old.identity.path.as_bytes() != below(self.manifest.path.bytes(), &found.path) {
            self.warn(
                &found.path,
                &format!(
                    "its CORS rules were those of the bucket {:?}, and are not restored",
                    old.identity.path
                ),
            );
            return Ok(());
        }
        let directory = &found.attributes;
        let identity = BucketIdentity {
            path: String::from_utf8_lossy(&below(&self.target, &found.path)).into_owned(),
            entry: directory.inode,
            directory: directory.inode,
            parent: match found.path.is_empty() {
                true => self.fs.stat(parent(&self.target)).await?.inode,
                false => directory.parent,
            },
            uid: directory.uid,
        };
        let value = BucketSetting {
            identity,
            document: old.document,
        }
        .encode_to_vec();
        Ok(self
            .fs
            .set_xattr(found.inode(), CORS_XATTR, value, XattrMode::Set, false)
            .await?)
    }

    /// Sets what is bound to a path, once the tree is at its target.
    pub(super) async fn set_rules(&self) {
        for directory in &self.manifest.directories {
            let (fs, key) = (&self.fs, directory.path.bytes());
            let path = below(&self.target, key);
            if let Some((hourly, daily)) = directory.snapshots {
                let set = async {
                    fs.allow_snapshots(&path).await?;
                    fs.set_snapshot_schedule(&path, SnapshotSchedule { hourly, daily })
                        .await
                };
                self.note(key, "its snapshot schedule", set.await);
            }
            if let Some(encoded) = &directory.expiry {
                let set = async {
                    let mut policy = ExpiryPolicy::decode(&encoded[..])?;
                    (policy.path, policy.is_held) = (path.clone(), true);
                    fs.internal()
                        .change_expiry(ExpiryAction::Set, policy)
                        .await?;
                    self.warn(
                        key,
                        "its expiry rules are suspended until `dfs expire resume`",
                    );
                    anyhow::Ok(())
                };
                self.note(key, "its expiry rules", set.await);
            }
            if directory.bucket_policy.is_some() {
                self.warn(key, "its bucket policy is not applied, so the bucket is private; the manifest has the document");
            }
        }
    }

    /// Returns whether every setting that can be restored was.
    pub(super) fn finish(&self) -> bool {
        !self.has_lost.load(Ordering::Relaxed)
    }
}
