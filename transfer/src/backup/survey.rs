//! Walks a snapshot and writes its manifest. It reads no file data.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use cairn_client::{Attributes, FileSystem, InodeId, InodeKind};
use cairn_protocol::acl::{self, Tag};
use cairn_protocol::messages::backup_job::{
    BackupJob, HiddenState, InodeSettings, JOB_XATTR_PREFIX,
};
use cairn_protocol::messages::expiry::ExpiryPolicy;
use cairn_protocol::messages::object_state::ObjectState;
use cairn_protocol::names::is_table_id;
use cairn_protocol::snapshot::live_inode;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;

use super::manifest::{Directory, Manifest, Text, Top};
use super::names;
use super::tally::{Found, Pages, REQUESTS_MAX, Totals};
use crate::xattrs::{ACCESS_LIST, DEFAULT_LIST};

/// The settings that a snapshot does not keep, as they are now, by the inodes of their directories.
struct LiveSettings {
    expiry: BTreeMap<u64, Vec<u8>>,
    schedules: BTreeMap<u64, (u32, u32)>,
}

impl LiveSettings {
    async fn read(fs: &FileSystem) -> Result<Self> {
        let mut expiry = BTreeMap::new();
        for status in fs.internal().list_expiry(0..=u64::MAX).await? {
            let mut policy = ExpiryPolicy::default();
            (policy.rules, policy.allows_permanent) =
                (status.policy.rules, status.policy.allows_permanent);
            policy.minimum_varies_by_class = status.policy.minimum_varies_by_class;
            expiry
                .extend([status.location, status.successor].map(|it| (it, policy.encode_to_vec())));
        }
        let allowed = fs.snapshottable_directories().await?.into_iter();
        let schedules =
            allowed.map(|it| (it.attributes.inode, (it.schedule.hourly, it.schedule.daily)));
        Ok(Self {
            expiry,
            schedules: schedules.collect(),
        })
    }

    fn describe(&self, found: &Found, hidden: &HiddenState) -> Result<Option<Directory>> {
        let live = live_inode(found.attributes.inode);
        // The job itself has allowed snapshots of the top.
        let is_own = |it: &(u32, u32)| !found.path.is_empty() || *it != (0, 0);
        let directory = Directory {
            path: Text::new(&found.path),
            storage_policy: InodeSettings::decode(&hidden.settings[..])?
                .storage_policy
                .map(|it| it.encode_to_vec()),
            snapshots: self.schedules.get(&live).copied().filter(is_own),
            expiry: self.expiry.get(&live).cloned(),
            bucket_policy: ObjectState::decode(&hidden.object[..])?
                .policy
                .map(|it| it.document),
        };
        let has_any = directory.storage_policy.is_some()
            || directory.snapshots.is_some()
            || directory.expiry.is_some()
            || directory.bucket_policy.is_some();
        Ok(has_any.then_some(directory))
    }
}

/// The owner, the group, and the users and groups in the ACLs.
async fn ids_of(fs: &FileSystem, found: &Found) -> Result<Vec<u32>> {
    let mut ids = vec![found.attributes.uid, found.attributes.gid];
    if found.attributes.has_acl {
        for name in [ACCESS_LIST, DEFAULT_LIST] {
            let value = super::state::find_xattr(fs, found.inode(), name).await?;
            for entry in acl::decode(&value).unwrap_or_default() {
                if let Tag::User(id) | Tag::NamedGroup(id) = entry.tag {
                    ids.push(id);
                }
            }
        }
    }
    Ok(ids)
}

async fn describe_top(fs: &FileSystem, top: &Attributes) -> Result<Top> {
    let (inode, mut xattrs) = (InodeId(top.inode), Vec::new());
    for name in fs.list_xattrs(inode, false).await? {
        if !name.starts_with(JOB_XATTR_PREFIX.as_bytes()) {
            xattrs.push((
                Text::new(&name),
                Text::new(&fs.get_xattr(inode, name, false).await?),
            ));
        }
    }
    for state in fs.internal().hidden_states(&[top.inode]).await? {
        xattrs.extend(
            state
                .xattrs()
                .map(|(name, value)| (Text::new(name.as_bytes()), Text::new(value))),
        );
    }
    Ok(Top {
        mode: top.mode,
        uid: top.uid,
        gid: top.gid,
        mtime_ns: top.mtime_ns,
        xattrs,
    })
}

/// Also returns the number of distinct files and directories below the top.
pub(super) async fn survey(
    fs: &FileSystem,
    job: &BackupJob,
    top: &Attributes,
    time_ms: u64,
) -> Result<(Manifest, u64)> {
    let (live, mut pages) = (LiveSettings::read(fs).await?, Pages::new(fs, top.inode));
    let (mut totals, mut allocated_bytes) = (Totals::default(), 0);
    let (mut ids, mut directories) = (BTreeSet::new(), Vec::new());
    let (mut count, mut linked) = (0, BTreeSet::new());
    let mut next = Some(vec![Found::top(top.clone())]);
    while let Some(page) = next {
        let inodes = Vec::from_iter(page.iter().map(|it| it.attributes.inode));
        for (found, hidden) in page.iter().zip(fs.internal().hidden_states(&inodes).await?) {
            let inode = &found.attributes;
            if !found.path.is_empty() {
                totals.add(inode, &hidden);
                count += u64::from(match inode.kind() {
                    InodeKind::File => inode.nlink == 1 || linked.insert(inode.inode),
                    kind => kind == InodeKind::Directory,
                });
            }
            match inode.kind() {
                InodeKind::Directory => directories.extend(live.describe(found, &hidden)?),
                _ => allocated_bytes += inode.allocated / u64::from(inode.nlink.max(1)),
            }
        }
        let mut used = stream::iter(&page)
            .map(|it| ids_of(fs, it))
            .buffer_unordered(REQUESTS_MAX);
        while let Some(own) = used.try_next().await? {
            ids.extend(own.into_iter().filter(|it| is_table_id(*it)));
        }
        next = pages.next().await?;
    }
    let manifest = Manifest {
        job: job.name.clone(),
        cluster: fs.cluster_id(),
        path: Text::new(&job.path),
        time_ms,
        totals,
        allocated_bytes,
        top: describe_top(fs, top).await?,
        names: names::describe(fs, ids).await?,
        directories,
    };
    Ok((manifest, count))
}
