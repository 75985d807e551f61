//! Reads many files by path: the small ones in batches, and the rest one by one.

use bytes::Bytes;
use cairn_protocol::limits::SMALL_FILES_MAX;
use cairn_protocol::messages::query::{LocatedExtents, QueryKind, QueryResult, SmallFiles};
use futures::{StreamExt, TryStreamExt, stream};

use super::FileSystem;
use super::small_files::whole_page;
use crate::error::{Error, Result, Subject};
use crate::path::normalise;

/// Batches in flight.
const BATCHES_MAX: usize = 2;

/// Files of one batch that are read singly at a time.
const SINGLE_READS_MAX: usize = 16;

/// A longer path is read singly, which keeps the query small.
const BATCHED_PATH_BYTES_MAX: usize = 1024;

impl FileSystem {
    /// Reads whole files, and returns for each path what [`FileSystem::read_file`] would. Files of
    /// up to 128 KiB cost one query for every 256 paths, and share their requests to datanodes.
    /// All contents are in memory at once. Cancel-safe.
    ///
    /// # Errors
    /// The call as a whole fails if the cluster does not answer, or refuses this client.
    pub async fn read_files(
        &self,
        paths: &[impl AsRef<[u8]> + Sync],
    ) -> Result<Vec<Result<Bytes>>> {
        let paths: Vec<&[u8]> = paths.iter().map(AsRef::as_ref).collect();
        let batches: Vec<_> = paths
            .chunks(SMALL_FILES_MAX)
            .map(|batch| self.read_batch(batch))
            .collect();
        stream::iter(batches)
            .buffered(BATCHES_MAX)
            .try_concat()
            .await
    }

    async fn read_batch(&self, paths: &[&[u8]]) -> Result<Vec<Result<Bytes>>> {
        let contents = self.read_small_paths(paths).await?;
        let mut results: Vec<_> = contents.into_iter().map(|it| it.map(Ok)).collect();
        let omitted = results
            .iter_mut()
            .zip(paths)
            .filter(|(result, _)| result.is_none());
        let reads: Vec<_> = omitted
            .map(|(result, &path)| async move {
                match Box::pin(self.read_file(path)).await {
                    // Every other file would wait as long.
                    Err(error @ Error::Unreachable { .. }) => return Err(error),
                    read => *result = Some(read),
                }
                Ok(())
            })
            .collect();
        stream::iter(reads)
            .buffer_unordered(SINGLE_READS_MAX)
            .try_collect::<()>()
            .await?;
        Ok(results.into_iter().flatten().collect())
    }

    /// The content for each path, or `None` if the file must be read singly.
    async fn read_small_paths(&self, paths: &[&[u8]]) -> Result<Vec<Option<Bytes>>> {
        let mut contents = vec![None; paths.len()];
        let (positions, pages): (Vec<usize>, Vec<_>) =
            (self.locate_paths(paths).await?.into_iter())
                .filter_map(|(position, file)| Some((position, whole_page(file, false)?)))
                .unzip();
        for (position, content) in positions.into_iter().zip(self.read_pages(&pages).await) {
            contents[position] = content;
        }
        Ok(contents)
    }

    /// Locates up to [`SMALL_FILES_MAX`] whole files with one query, and returns each with the
    /// position of its path. It leaves out a file that is fragmented or that the cluster refuses.
    pub(super) async fn locate_paths(
        &self,
        paths: &[&[u8]],
    ) -> Result<Vec<(usize, LocatedExtents)>> {
        let (positions, paths): (Vec<usize>, Vec<_>) = paths
            .iter()
            .enumerate()
            .filter(|(_, path)| path.len() <= BATCHED_PATH_BYTES_MAX)
            .filter_map(|(position, path)| Some((position, normalise(path).ok()?)))
            .unzip();
        // Without `any_size` the answer would end after 4 MiB of content.
        let query = QueryKind::SmallFiles(SmallFiles {
            inodes: Vec::new(),
            any_size: true,
            paths,
        });
        let located = match self.context.query(&Subject::Cluster, query).await {
            Ok(QueryResult::LocatedFiles(it))
                if it.files.len() == it.path_indexes.len() && it.files.len() <= positions.len() =>
            {
                it
            }
            Ok(_) => return Err(Error::unexpected(&Subject::Cluster)),
            Err(error) => return Err(error),
        };
        let files = located.path_indexes.into_iter().zip(located.files);
        Ok(files
            .filter_map(|(index, file)| Some((*positions.get(index as usize)?, file)))
            .collect())
    }
}
