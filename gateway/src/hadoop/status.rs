//! File statuses and listings.

use cairn_client::Place;
use cairn_daemon::users::Users;
use cairn_protocol::ErrorCode;
use cairn_protocol::file_time;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::ListingEntry;
use cairn_protocol::snapshot::export_inode;
use futures::future::try_join_all;

use super::{Result, User};
use crate::error::known_attributes;

/// Entries per page of a listing, as in HDFS.
pub(crate) const PAGE_ENTRIES: u32 = 1000;

/// The bits of a mode that HDFS has.
const MODE_BITS: u32 = 0o1777;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileType {
    Directory,
    /// Also a pipe, socket or device, which appears empty.
    File,
    Symlink,
}

/// What HDFS reports of a file. Times are in ms since 1970.
#[derive(Clone, Debug)]
pub(crate) struct FileStatus {
    /// The inode in Cairn and its version, which make the entity tag.
    pub(crate) version: (u64, u64),
    pub(crate) name: Vec<u8>,
    pub(crate) file_type: FileType,
    pub(crate) inode: u64,
    pub(crate) length: u64,
    pub(crate) block_size: u64,
    pub(crate) replication: u32,
    pub(crate) children: u64,
    pub(crate) owner: String,
    pub(crate) group: String,
    pub(crate) permission: u32,
    pub(crate) has_acl: bool,
    pub(crate) snapshottable: bool,
    pub(crate) access_time: i64,
    pub(crate) modification_time: i64,
    pub(crate) symlink: Option<Vec<u8>>,
}

impl User {
    /// `None` if the path does not exist. Below a file, HDFS says so only to the superuser.
    pub(crate) async fn path_status(
        &self,
        path: &[u8],
        follow: bool,
    ) -> Result<Option<FileStatus>> {
        let found = if follow {
            self.fs.stat(path).await
        } else {
            self.fs.stat_link(path).await
        };
        match found {
            Ok(attributes) => self.status(&attributes).await.map(Some),
            Err(error) if error.code() == ErrorCode::NotFound => self.reserved_status(path).await,
            Err(error) if error.code() == ErrorCode::NotADirectory && self.caller.uid == 0 => {
                Ok(None)
            }
            Err(error) => Err(self.fail(error)),
        }
    }

    pub(crate) async fn status(&self, attributes: &Attributes) -> Result<FileStatus> {
        let users = self.describe(&[attributes.uid], &[attributes.gid]).await?;
        let mut dated = [attributes.clone()];
        self.date_snapshots(&mut dated).await?;
        Ok(self.status_with(&users, Vec::new(), &dated[0]))
    }

    /// The statuses of entries of the listing of `path`. `is_job_input` marks a listing with block
    /// locations, with which engines such as Spark find the files that they read.
    pub(crate) async fn statuses(
        &self,
        path: &[u8],
        entries: &[ListingEntry],
        is_job_input: bool,
    ) -> Result<Vec<FileStatus>> {
        let place = Place::from(path);
        let own = entries
            .iter()
            .map(|it| known_attributes(it, &place).cloned());
        let own: cairn_client::Result<Vec<_>> = own.collect();
        let mut listed = own.map_err(|error| self.fail(error))?;
        let links =
            (entries.iter().zip(&mut listed)).filter(|it| it.1.kind() == InodeKind::Symlink);
        try_join_all(
            links.map(|(entry, link)| self.follow_listed(path, entry, link, is_job_input)),
        )
        .await?;
        self.date_snapshots(&mut listed).await?;
        let (uids, gids): (Vec<_>, Vec<_>) = listed.iter().map(|it| (it.uid, it.gid)).unzip();
        let users = self.describe(&uids, &gids).await?;
        let statuses = entries.iter().zip(&listed);
        Ok(statuses
            .map(|(entry, it)| self.status_with(&users, entry.name.clone(), it))
            .collect())
    }

    /// A link to a file is listed as that file, because Spark skips entries of length 0. A link to a
    /// directory stays a link, except in a job's input: a client that deletes what it lists must not
    /// descend into it.
    async fn follow_listed(
        &self,
        path: &[u8],
        entry: &ListingEntry,
        link: &mut Attributes,
        is_job_input: bool,
    ) -> Result<()> {
        match self
            .fs
            .stat([path, b"/", &entry.name].concat().as_slice())
            .await
        {
            Ok(target) if target.kind() == InodeKind::File => *link = target,
            Ok(target) if target.kind() == InodeKind::Directory && is_job_input => *link = target,
            Err(error) if error.code().is_retryable() || error.code() == ErrorCode::Internal => {
                return Err(self.fail(error));
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn status_with(
        &self,
        users: &Users,
        name: Vec<u8>,
        attributes: &Attributes,
    ) -> FileStatus {
        let file_type = match attributes.kind() {
            InodeKind::Directory => FileType::Directory,
            InodeKind::Symlink => FileType::Symlink,
            _ => FileType::File,
        };
        let file = attributes.kind() == InodeKind::File;
        FileStatus {
            name,
            version: (attributes.inode, attributes.version),
            file_type,
            inode: export_inode(attributes.inode),
            length: if file { attributes.size } else { 0 },
            block_size: if file {
                self.fs.block_size(attributes)
            } else {
                0
            },
            replication: if file { attributes.replication } else { 0 },
            children: if file_type == FileType::Directory {
                attributes.size
            } else {
                0
            },
            owner: users.user_name(attributes.uid),
            group: users.group_name(attributes.gid),
            permission: attributes.mode & MODE_BITS,
            has_acl: attributes.has_acl,
            snapshottable: attributes.snapshottable,
            // In HDFS a directory has no access time until one is set.
            access_time: match file_type {
                FileType::Directory if attributes.atime_ns == attributes.btime_ns => 0,
                _ => file_time::milliseconds(attributes.atime_ns),
            },
            modification_time: file_time::milliseconds(attributes.mtime_ns),
            symlink: (file_type == FileType::Symlink).then(|| attributes.symlink_target.clone()),
        }
    }
}

/// Java's `Path` takes what precedes a colon for a scheme, and fails the whole listing.
pub(crate) fn to_java_name(name: &mut Vec<u8>) {
    if name.contains(&b':') {
        name.splice(..0, *b"./");
    }
}

/// Undoes [`to_java_name`] for the name that a listing continues after.
pub(crate) fn from_java_name(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"./").unwrap_or(name)
}
