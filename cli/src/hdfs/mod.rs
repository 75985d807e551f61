//! A directory in HDFS, as a source. Hadoop's XML files and environment variables configure it.

mod rpc;
mod settings;
mod variables;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use cairn_client::{Attributes, InodeKind, file_time};
use cairn_protocol::acl::{self, Tag};
use cairn_transfer::pieces::Piece;
use cairn_transfer::tree::{
    Directory, Entry, ForeignSource, ITSELF, Listing, Pieces, Xattrs, check_name, existing,
};
use cairn_transfer::xattrs::{ACCESS_LIST, DEFAULT_LIST};
use futures::{StreamExt, TryStreamExt, stream};
use hadoop_native::config::Configuration;
use hdfs_native::acl::{AclEntryScope, AclEntryType};
use hdfs_native::{Client, ClientBuilder};

use self::rpc::{
    ClosedReply, FileStatus, ListingReply, ListingRequest, NameNodes, PathRequest, StatusReply,
    XattrsReply, first_line,
};
use self::settings::NO_DIRECTORY;

/// The higher bits of a permission are flags.
const MODE_BITS: u32 = 0o1777;
/// Hadoop 2 marks an ACL in the permission, and Hadoop 3 in the flags.
const ACL_PERMISSION_BIT: u32 = 1 << 12;
const ACL_FLAG: u32 = 1;

/// Below this path HDFS serves ciphertext, and shows a file's key only as the attribute.
const RAW_PREFIX: &str = "/.reserved/raw/";
const ENCRYPTION_XATTR: &[u8] = b"security.raw.hdfs.crypto.file.encryption.info";

/// The prefix under which each namespace of extended attributes is stored, by its number.
const NAMESPACES: [&str; 5] = ["user.", "trusted.", "security.", "system.", "security.raw."];

pub(crate) struct Hdfs {
    client: Client,
    name_nodes: NameNodes,
    names: Mutex<Names>,
}

/// Numbers the users and groups in the order in which they appear.
#[derive(Default)]
struct Names {
    by_id: Vec<String>,
    ids: HashMap<String, u32>,
}

impl Hdfs {
    /// Sends nothing yet.
    pub(super) async fn new(authority: String, timeout: Duration) -> Result<Arc<Self>> {
        let settings = cairn_daemon::blocking(settings::load).await?;
        let config = Configuration::new(Some(NO_DIRECTORY.to_owned()), Some(settings.clone()))?;
        let name_nodes = NameNodes::new(&authority, config, timeout)?;
        let client = ClientBuilder::new()
            .with_url(name_nodes.url())
            .with_config_dir(NO_DIRECTORY)
            .with_config(settings)
            .build_async();
        Ok(Arc::new(Self {
            client: client.await.map_err(first_line)?,
            name_nodes,
            names: Mutex::default(),
        }))
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn id_of(&self, name: String) -> u32 {
        let Names { by_id, ids } = &mut *self.names();
        *ids.entry(name).or_insert_with_key(|name| {
            by_id.push(name.clone());
            by_id.len() as u32 - 1
        })
    }

    fn compact(&self, status: FileStatus) -> Result<Status> {
        let bits = status.permission.bits;
        Ok(Status {
            kind: match status.kind {
                1 => InodeKind::Directory,
                2 => InodeKind::File,
                3 => InodeKind::Symlink,
                other => bail!("HDFS reports the unknown file type {other}"),
            },
            mode: (bits & MODE_BITS) as u16,
            has_acl: bits & ACL_PERMISSION_BIT != 0 || status.flags & ACL_FLAG != 0,
            ids: [self.id_of(status.owner), self.id_of(status.group)],
            times_ms: [status.accessed_ms, status.modified_ms],
            numbers: [status.file_id, status.length, status.block_size],
            name: status.name.into(),
            symlink: status.symlink.into(),
        })
    }

    async fn stat(&self, path: String, name: &[u8]) -> Result<Option<Entry>> {
        let reply: StatusReply = self
            .name_nodes
            .call("getFileLinkInfo", &PathRequest { path })
            .await?;
        let status = reply.status.map(|it| self.compact(it)).transpose()?;
        Ok(status.map(|it| Entry {
            name: name.to_vec(),
            ..it.into()
        }))
    }

    /// HDFS orders names by signed bytes, so a directory is read whole and sorted.
    async fn list(&self, path: String) -> Result<Vec<Status>> {
        let mut request = ListingRequest {
            path,
            start_after: Vec::new(),
            needs_locations: false,
        };
        let mut all = Vec::new();
        loop {
            let reply: ListingReply = self.name_nodes.call("getListing", &request).await?;
            let page = existing(reply.page)?;
            let last = page.entries.last().map(|it| it.name.clone());
            for status in page.entries {
                check_name(&status.name)?;
                all.push(self.compact(status)?);
            }
            if page.remaining == 0 {
                all.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                return Ok(all);
            }
            request.start_after = last.context("HDFS has ended the listing early")?;
        }
    }

    /// The listed length of an open file leaves out its last block.
    async fn check_closed(&self, path: String) -> Result<()> {
        let reply: ClosedReply = self
            .name_nodes
            .call("isFileClosed", &PathRequest { path })
            .await?;
        ensure!(
            reply.is_closed,
            "it is open for writing, and was not copied: stop its writer, or run `hdfs debug recoverLease`"
        );
        Ok(())
    }

    async fn acls(&self, path: &str, mode: u32) -> Result<Xattrs> {
        let status = self.client.get_acl_status(path).await.map_err(first_line)?;
        let (mut access, mut default) = (Vec::new(), Vec::new());
        for entry in status.entries {
            let id = entry
                .name
                .filter(|name| !name.is_empty())
                .map(|name| self.id_of(name));
            let tag = match entry.r#type {
                AclEntryType::User => id.map_or(Tag::Owner, Tag::User),
                AclEntryType::Group => id.map_or(Tag::Group, Tag::NamedGroup),
                AclEntryType::Mask => Tag::Mask,
                AclEntryType::Other => Tag::Other,
            };
            let list = match entry.scope {
                AclEntryScope::Access => &mut access,
                AclEntryScope::Default => &mut default,
            };
            list.push(acl::Entry {
                tag,
                permissions: entry.permissions as u16,
            });
        }
        // HDFS leaves out the entries that the mode expresses.
        if !access.is_empty() {
            for (tag, shift) in [(Tag::Owner, 6), (Tag::Mask, 3), (Tag::Other, 0)] {
                access.push(acl::Entry {
                    tag,
                    permissions: (mode >> shift & 7) as u16,
                });
            }
        }
        let lists = [(ACCESS_LIST, access), (DEFAULT_LIST, default)].into_iter();
        let lists = lists
            .filter(|(_, list)| !list.is_empty())
            .map(|(name, mut list)| {
                list.sort_by_key(|entry| entry.tag);
                (name.into(), acl::encode(list))
            });
        Ok(lists.collect())
    }
}

#[async_trait]
impl ForeignSource for Hdfs {
    async fn find(&self, path: &[u8]) -> Result<Option<Entry>> {
        self.stat(String::from_utf8(path.to_vec())?, b"").await
    }

    fn open(self: Arc<Self>, path: &[u8]) -> Result<Arc<dyn Directory>> {
        let path = String::from_utf8(path.to_vec())?;
        Ok(Arc::new(HdfsDirectory { hdfs: self, path }))
    }

    fn name_of(&self, id: u32) -> Option<String> {
        self.names().by_id.get(id as usize).cloned()
    }
}

/// An entry in less memory, because a directory may have a million.
struct Status {
    name: Box<[u8]>,
    symlink: Box<[u8]>,
    kind: InodeKind,
    mode: u16,
    has_acl: bool,
    /// Owner and group.
    ids: [u32; 2],
    /// Access and modification.
    times_ms: [i64; 2],
    /// File id, length and block size.
    numbers: [u64; 3],
}

impl From<Status> for Entry {
    fn from(status: Status) -> Self {
        let [atime_ns, mtime_ns] = status
            .times_ms
            .map(|ms| file_time::encode_clamped(i128::from(ms) * 1_000_000));
        let ([uid, gid], [inode, size, block_size]) = (status.ids, status.numbers);
        Self {
            name: status.name.into(),
            attributes: Attributes {
                inode,
                kind: status.kind.into(),
                mode: status.mode.into(),
                uid,
                gid,
                nlink: 1,
                size,
                atime_ns,
                mtime_ns,
                symlink_target: status.symlink.into(),
                has_acl: status.has_acl,
                block_size,
                ..Attributes::default()
            },
            may_have_xattrs: status.kind != InodeKind::Symlink,
            time_unit_ns: 1_000_000,
            ..Self::default()
        }
    }
}

struct HdfsDirectory {
    hdfs: Arc<Hdfs>,
    path: String,
}

impl HdfsDirectory {
    async fn is_encrypted(&self, file: &Entry) -> Result<bool> {
        let path = self.path(&file.name)?;
        if path.starts_with(RAW_PREFIX) {
            return Ok(self.xattrs(file).await?.contains_key(ENCRYPTION_XATTR));
        }
        let reply: StatusReply = self
            .hdfs
            .name_nodes
            .call("getFileLinkInfo", &PathRequest { path })
            .await?;
        Ok(existing(reply.status)?.encryption_info.is_some())
    }

    fn path(&self, name: &[u8]) -> Result<String> {
        let name = std::str::from_utf8(name)
            .ok()
            .context("a name in HDFS must be UTF-8")?;
        Ok(match name.as_bytes() {
            ITSELF => self.path.clone(),
            _ => format!("{}/{name}", self.path.trim_end_matches('/')),
        })
    }
}

#[async_trait]
impl Directory for HdfsDirectory {
    fn list(&self) -> Listing {
        let (hdfs, path) = (self.hdfs.clone(), self.path.clone());
        let all = stream::once(async move { hdfs.list(path).await });
        all.map_ok(|all| stream::iter(all).map(|it| Ok(it.into())))
            .try_flatten()
            .boxed()
    }

    async fn stat(&self, name: &[u8]) -> Result<Option<Entry>> {
        // The target may have names that HDFS cannot have, and for which it would report an error.
        match self.path(name) {
            Ok(path) if !name.contains(&b':') => self.hdfs.stat(path, name).await,
            _ => Ok(None),
        }
    }

    async fn open(&self, directory: &Entry) -> Result<Arc<dyn Directory>> {
        let (hdfs, path) = (self.hdfs.clone(), self.path(&directory.name)?);
        Ok(Arc::new(Self { hdfs, path }))
    }

    /// Every run calls this for every file, so it also refuses those that are open.
    async fn xattrs(&self, entry: &Entry) -> Result<Xattrs> {
        let (hdfs, path) = (&self.hdfs, self.path(&entry.name)?);
        if entry.kind() == InodeKind::File {
            hdfs.check_closed(path.clone()).await?;
        }
        let mut xattrs = match entry.attributes.has_acl {
            true => hdfs.acls(&path, entry.attributes.mode).await?,
            false => Xattrs::new(),
        };
        let reply: XattrsReply = match hdfs
            .name_nodes
            .call("getXAttrs", &PathRequest { path })
            .await
        {
            // With that setting off, HDFS throws a plain IOException.
            Err(error) if error.to_string().contains("dfs.namenode.xattrs.enabled") => {
                return Ok(xattrs);
            }
            reply => reply?,
        };
        for xattr in reply.xattrs {
            let prefix = NAMESPACES
                .get(xattr.namespace as usize)
                .unwrap_or(&"system.");
            xattrs.insert(format!("{prefix}{}", xattr.name).into_bytes(), xattr.value);
        }
        Ok(xattrs)
    }

    async fn read(&self, file: &Entry, offset: u64) -> Result<Pieces> {
        ensure!(
            !self.is_encrypted(file).await?,
            "it is in an HDFS encryption zone, and `dfs` cannot decrypt it: copy the zone with `hadoop distcp -update -skipcrccheck`, or leave it out with --exclude"
        );
        let reader = self
            .hdfs
            .client
            .read(&self.path(&file.name)?)
            .await
            .map_err(first_line)?;
        let offset = reader.file_length().min(offset as usize);
        let bytes = reader.read_range_stream(offset, reader.file_length() - offset);
        Ok(bytes.map_ok(Piece::Bytes).map_err(first_line).boxed())
    }

    async fn is_unchanged(&self, file: &Entry) -> Result<bool> {
        self.hdfs.check_closed(self.path(&file.name)?).await?;
        let now = self.stat(&file.name).await?;
        Ok(now.is_some_and(|now| now.fingerprint() == file.fingerprint()))
    }
}
