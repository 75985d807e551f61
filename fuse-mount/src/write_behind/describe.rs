//! Describes operations in words, for reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_client::FileSystem;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{OperationKind, Step};
use tokio::time::{Instant, timeout};

/// A lookup may wait for the dead process's delegations.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// After this many timeouts, a report shows the remaining inodes by their numbers.
const TIMEOUTS_MAX: u32 = 5;

/// Returns a step's verb, the place that it changes, and the source of a rename or a link.
pub(super) fn parts(step: &Step) -> (&'static str, Option<&Location>, Option<&Location>) {
    let (verb, place, source) = match &step.operation.kind {
        Some(OperationKind::Create(it)) => ("create", &it.location, None),
        Some(OperationKind::Mkdir(it)) => ("create directory", &it.location, None),
        Some(OperationKind::Symlink(it)) => ("create symbolic link", &it.location, None),
        Some(OperationKind::Unlink(it)) => ("remove", &it.location, None),
        Some(OperationKind::Rmdir(it)) => ("remove directory", &it.location, None),
        Some(OperationKind::SetAttributes(it)) => ("set the attributes of", &it.location, None),
        Some(OperationKind::SetXattr(it)) => ("set an extended attribute of", &it.location, None),
        Some(OperationKind::Commit(it)) => ("write to", &it.location, None),
        Some(OperationKind::Truncate(it)) => ("truncate", &it.location, None),
        Some(OperationKind::Rename(it)) => ("rename", &it.target, Some(&it.source)),
        Some(OperationKind::Link(it)) => ("link", &it.location, Some(&it.source)),
        _ => return ("make a change", None, None),
    };
    (verb, Some(place), source)
}

/// Logs the paths of closed files whose data was discarded.
pub(crate) async fn log_lost_files(client: &FileSystem, files: &BTreeSet<InodeId>) {
    let mut names = PathNames {
        client: Some(client.clone()),
        ..PathNames::default()
    };
    let began = Instant::now();
    for &file in files {
        // The caller has other work, so the remaining files are shown by their numbers.
        names
            .client
            .take_if(|_| began.elapsed() > 2 * LOOKUP_TIMEOUT);
        let path = names.path(&Location::inode(file)).await;
        tracing::error!(?path, "discarded data that was written to a closed file");
    }
}

/// Caches the paths of inodes. One that has none is shown by its number.
#[derive(Default)]
pub(super) struct PathNames {
    /// `None` if the cluster does not know these inode numbers.
    pub(super) client: Option<FileSystem>,
    paths: BTreeMap<u64, String>,
    timeouts: u32,
}

impl PathNames {
    pub(super) async fn describe(&mut self, step: &Step) -> String {
        let (verb, place, source) = parts(step);
        let mut text = verb.to_owned();
        if let Some(source) = source {
            text += &format!(" {:?} to", self.path(source).await);
        }
        if let Some(place) = place {
            let path = self.path(place).await;
            text += &format!(" {path:?}");
            if step.inode != 0 {
                self.paths.insert(step.inode, path);
            }
        }
        if let Some(OperationKind::Symlink(link)) = &step.operation.kind {
            text += &format!(" to {:?}", String::from_utf8_lossy(&link.target));
        }
        text
    }

    pub(super) async fn path(&mut self, place: &Location) -> String {
        let inode = place.inode;
        if let Some(client) = self
            .client
            .as_ref()
            .filter(|_| !self.paths.contains_key(&inode) && self.timeouts < TIMEOUTS_MAX)
        {
            match timeout(LOOKUP_TIMEOUT, client.find_path(InodeId(inode))).await {
                Ok(found) => self
                    .paths
                    .extend(found.map(|it| (inode, String::from_utf8_lossy(&it).into_owned()))),
                Err(_) => self.timeouts += 1,
            }
        }
        let base = self
            .paths
            .entry(inode)
            .or_insert_with(|| format!("<inode {inode}>"));
        match &place.path[..] {
            [] => base.clone(),
            name => format!(
                "{}/{}",
                base.trim_end_matches('/'),
                String::from_utf8_lossy(name)
            ),
        }
    }
}
