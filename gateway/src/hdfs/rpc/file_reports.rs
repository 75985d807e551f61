//! The superuser's lists of open files and of corrupt files.
//!
//! Clients take an empty page for the last one, so a call goes on until it has found a file.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_client::normalise;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::admin::{FsckProblem, FsckRequest};
use cairn_protocol::messages::leased_files::LeasedFile;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use tokio::time::Instant;

use super::call::Call;
use crate::hadoop::{Exception, Refusal, Result, User};
use crate::hdfs::messages::admin::{
    CorruptFiles, CorruptFilesReply, OpenFile, OpenFilesReply, OpenFilesRequest,
};
use crate::hdfs::messages::namenode::PathTextRequest;

/// `OpenFilesTypeProto.BLOCKING_DECOMMISSION`.
const BLOCKING_DECOMMISSION: i32 = 2;

/// How long one call searches for a corrupt file.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The cookie of the last page. Any other is a percent-encoded cursor of fsck.
const LAST_COOKIE: &str = "end";

pub(super) async fn open_files(
    call: &mut Call,
    request: OpenFilesRequest,
) -> Result<OpenFilesReply> {
    let path = &*call.path(request.path.as_deref().unwrap_or("/")).await?;
    let user = &call.user;
    let tree = Tree::for_superuser(user, path)?;
    // A lease never holds up a decommission: the leader seals the open chunks.
    let mut next = (request.types != [BLOCKING_DECOMMISSION]).then_some(request.after);
    let mut files = Vec::new();
    while files.is_empty()
        && let Some(after) = next
    {
        let page = user.fs.list_leased_files(after).await;
        let page = page.map_err(|error| user.fail(error))?;
        (files, next) = (page.files, page.next);
        files.retain(|file| tree.contains(&file.path));
    }
    let uids: Vec<_> = files.iter().map(|file| file.uid).collect();
    let names = user
        .shared
        .accounts()
        .describe(&user.gateway_fs, &uids, &[])
        .await;
    let names = names.map_err(|error| user.fail(error))?;
    Ok(OpenFilesReply {
        files: files
            .iter()
            .map(|file| open_file(file, &names.user_name(file.uid)))
            .collect(),
        has_more: next.is_some(),
        types: request.types,
    })
}

/// A lease stores only a hash of the client's name, and not its machine.
fn open_file(file: &LeasedFile, user: &str) -> OpenFile {
    OpenFile {
        id: file.inode,
        path: match file.path.as_slice() {
            [] => format!("/.reserved/.inodes/{}", file.inode),
            path => String::from_utf8_lossy(path).into_owned(),
        },
        client_name: format!("{user}-{:016x}", file.holder),
        client_machine: "unknown".to_owned(),
    }
}

/// Scans the chunk table, but only while the leader counts a chunk as unavailable or lost.
pub(super) async fn corrupt_files(
    call: &mut Call,
    request: PathTextRequest,
) -> Result<CorruptFilesReply> {
    let path = &*call.path(&request.path).await?;
    let user = &call.user;
    let tree = Tree::for_superuser(user, path)?;
    let status = user.fs.status_summary().await;
    let counts = status.map_err(|error| user.fail(error))?.counts;
    let mut cursor = match request.text.as_str() {
        _ if counts.chunks_unavailable + counts.chunks_lossy == 0 => Vec::new(),
        LAST_COOKIE => Vec::new(),
        "" => vec![FsckRequest::PASS_REPLICAS],
        cookie => percent_decode_str(cookie).collect(),
    };
    let mut paths = Vec::new();
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    while paths.is_empty() && !cursor.is_empty() {
        if Instant::now() > deadline {
            let message = "the cluster has missing data, and too many chunks to search in one call: run `dfs fsck PATH`";
            return Err(Refusal::new(Exception::Io, message));
        }
        let page = user.fs.fsck_page(cursor, 0).await;
        let page = page.map_err(|error| user.fail(error))?;
        paths = corrupt_paths(user, &tree, page.problems).await?;
        cursor = page.cursor;
    }
    let cookie = match cursor.as_slice() {
        [] => LAST_COOKIE.to_owned(),
        cursor => percent_encode(cursor, NON_ALPHANUMERIC).to_string(),
    };
    Ok(CorruptFilesReply {
        page: CorruptFiles { paths, cookie },
    })
}

async fn corrupt_paths(
    user: &User,
    tree: &Tree,
    mut problems: Vec<FsckProblem>,
) -> Result<Vec<String>> {
    problems.retain(|it| it.severe && !it.path.is_empty() && tree.contains(&it.path));
    let named: BTreeSet<_> = problems.into_iter().map(|it| it.path).collect();
    let mut paths = Vec::new();
    for path in named {
        match user.fs.stat_link(path.as_slice()).await {
            Ok(_) => paths.push(String::from_utf8_lossy(&path).into_owned()),
            // fsck also gives the former paths of files in the trash.
            Err(error)
                if matches!(error.code(), ErrorCode::NotFound | ErrorCode::NotADirectory) => {}
            Err(error) => return Err(user.fail(error)),
        }
    }
    Ok(paths)
}

/// The path that a list is limited to, without a final slash. It need not exist.
struct Tree(Vec<u8>);

impl Tree {
    fn for_superuser(user: &User, path: &[u8]) -> Result<Self> {
        if user.caller.uid != 0 {
            let message = format!(
                "Access denied for user {}. Superuser privilege is required",
                user.name
            );
            return Err(Refusal::new(Exception::AccessControl, message));
        }
        let mut path = normalise(path)
            .map_err(|failure| Refusal::new(Exception::InvalidPath, failure.message))?;
        path.pop_if(|byte| *byte == b'/');
        Ok(Self(path))
    }

    fn contains(&self, path: &[u8]) -> bool {
        matches!(path.strip_prefix(self.0.as_slice()), Some([] | [b'/', ..]))
    }
}
