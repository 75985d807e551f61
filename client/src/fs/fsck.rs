//! Consistency checks, for the superuser. They change nothing and are cancel-safe.

use std::collections::BTreeSet;

use cairn_protocol::Method;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::admin::{
    FileProblem, FsckFilesReply, FsckFilesRequest, FsckReply, FsckRequest,
};
use cairn_protocol::messages::leased_files::{LeasedFilesPage, ListLeasedFilesRequest};
use prost::Message;

use super::FileSystem;
use crate::error::{Error, Result, Subject};

const FILES_PER_REQUEST: usize = 4096;

impl FileSystem {
    /// One page of consistency checks: `cursor` is empty for the first, and comes from the last reply for the next. What is severe
    /// names the files that it affects.
    pub async fn fsck_page(&self, cursor: Vec<u8>, limit: u32) -> Result<FsckReply> {
        self.fsck(cursor, limit, false).await
    }

    /// [`FileSystem::fsck_page`], and what is being repaired names its files, too: a problem for each.
    pub async fn fsck_page_by_file(&self, cursor: Vec<u8>, limit: u32) -> Result<FsckReply> {
        self.fsck(cursor, limit, true).await
    }

    async fn fsck(&self, cursor: Vec<u8>, limit: u32, name_files: bool) -> Result<FsckReply> {
        let request = FsckRequest {
            caller: self.asker(),
            cursor,
            limit,
            name_files,
        };
        self.ask_for_page(Method::Fsck, &request).await
    }

    /// Checks these files and the replicas of their chunks, and nothing else.
    pub async fn fsck_files(&self, files: &[InodeId]) -> Result<Vec<FileProblem>> {
        let mut seen = BTreeSet::new();
        self.file_problems(files, |it| {
            seen.insert((it.inode, it.problem.message.clone()))
        })
        .await
    }

    pub(super) async fn file_problems(
        &self,
        mut files: &[InodeId],
        mut keep: impl FnMut(&FileProblem) -> bool,
    ) -> Result<Vec<FileProblem>> {
        let (mut problems, mut offset) = (Vec::new(), 0);
        loop {
            let inodes = files.iter().take(FILES_PER_REQUEST).map(|file| file.0);
            let request = FsckFilesRequest {
                caller: self.asker(),
                inodes: inodes.collect(),
                offset,
            };
            let page: FsckFilesReply = self.ask_for_page(Method::FsckFiles, &request).await?;
            let found = page.problems.into_iter();
            problems.extend(found.filter(&mut keep));
            match files.get(page.finished as usize..) {
                Some([]) => return Ok(problems),
                Some(rest) if page.finished > 0 || page.offset > offset => {
                    (files, offset) = (rest, page.offset)
                }
                _ => return Err(Error::unexpected(&Subject::Cluster)),
            }
        }
    }

    /// One page of the files that have a write lease. `after` is 0, or `next` of the last page.
    pub async fn list_leased_files(&self, after: u64) -> Result<LeasedFilesPage> {
        let request = ListLeasedFilesRequest {
            caller: self.asker(),
            after,
        };
        self.ask_for_page(Method::ListLeasedFiles, &request).await
    }

    /// A slow page would be as slow again, so one attempt gets the whole timeout.
    pub(super) async fn ask_for_page<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
    ) -> Result<R> {
        let timeout = self.core().config.timeouts.patience;
        self.ask_within(method, request, timeout).await
    }
}
