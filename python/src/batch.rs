//! Reads or changes many files at once, with bounded concurrency.

use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use cairn_client::batches::independent;
use cairn_client::{Bytes, Error, ErrorCode, Failure, FileSystem, Reader, Result, Subject};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;

/// Ranges in flight.
const READS_MAX: usize = 16;

/// A path, with a start and an end as in a Python slice.
pub(crate) type Request = (OsString, Option<i64>, Option<i64>);

/// Sends independent changes at once, so that they share log entries. After a failure, it finishes
/// only those that it has begun.
pub(crate) async fn change<'a, T, R, F: Future<Output = Result<R>>>(
    items: &'a [T],
    path: impl Fn(&T) -> &[u8],
    change: impl Fn(&'a T) -> F,
) -> Result<()> {
    for batch in independent(items, path) {
        for result in join_all(batch.iter().map(&change)).await {
            result?;
        }
    }
    Ok(())
}

/// Fails as a whole if the cluster does not answer.
pub(crate) async fn read(fs: &FileSystem, requests: &[Request]) -> Result<Vec<Result<Bytes>>> {
    let (indexes, paths): (Vec<_>, Vec<_>) = requests
        .iter()
        .enumerate()
        .filter(|(_, request)| matches!(request, (_, None | Some(0), None)))
        .map(|(index, (path, ..))| (index, path.as_bytes()))
        .unzip();
    let mut results = vec![None; requests.len()];
    for (index, result) in indexes.into_iter().zip(fs.read_files(&paths).await?) {
        // A file that is too large for `read_files` is read as a range.
        if !result
            .as_ref()
            .is_err_and(|error| error.code() == ErrorCode::InvalidArgument)
        {
            results[index] = Some(result);
        }
    }
    let rest: Vec<_> = (0..requests.len())
        .filter(|&index| results[index].is_none())
        .collect();
    let files: &HashMap<_, _> = &rest
        .iter()
        .map(|&index| (&requests[index].0, OnceCell::new()))
        .collect();
    let mut reads = stream::iter(rest)
        .map(|index| async move {
            let (path, start, end) = &requests[index];
            let result = match files[path].get_or_init(|| fs.open(path.as_os_str())).await {
                Ok(file) => read_slice(file, *start, *end).await,
                Err(error) => Err(error.clone()),
            };
            match result {
                Err(error @ Error::Unreachable { .. }) => Err(error),
                result => Ok((index, result)),
            }
        })
        .buffer_unordered(READS_MAX);
    while let Some((index, result)) = reads.try_next().await? {
        results[index] = Some(result);
    }
    Ok(results.into_iter().flatten().collect())
}

async fn read_slice(file: &Reader, start: Option<i64>, end: Option<i64>) -> Result<Bytes> {
    let size = file.attributes().size;
    let offset = |index: i64| match index {
        0.. => size.min(index.unsigned_abs()),
        _ => size.saturating_sub(index.unsigned_abs()),
    };
    let start = start.map_or(0, offset);
    let length = end.map_or(size, offset).saturating_sub(start) as usize;
    let mut content = Vec::new();
    content
        .try_reserve_exact(length)
        .map_err(|_| Error::Refused {
            subject: Subject::Inode(file.inode()),
            failure: Failure::new(
                ErrorCode::FileTooLarge,
                format!("{length} bytes do not fit into memory"),
            ),
        })?;
    content.resize(length, 0);
    let count = crate::reader::read_range(file, start, &mut content).await?;
    content.truncate(count);
    Ok(content.into())
}
