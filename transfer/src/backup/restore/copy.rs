//! Finds names in the copy that a program has restored. It follows no symbolic link.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::Result;
use cairn_client::{Attributes, FileSystem, InodeId};
use futures::{StreamExt, TryStreamExt, stream};

use crate::backup::REQUESTS_MAX;

#[derive(Clone)]
pub(super) struct Copied {
    pub(super) attributes: Attributes,
    pub(super) may_have_xattrs: bool,
}

/// For each directory and name, what is there. Neighbours share a listing.
pub(super) async fn look_up(
    fs: &FileSystem,
    places: &[Option<(InodeId, &[u8])>],
) -> Result<Vec<Option<Copied>>> {
    let mut wanted = BTreeMap::<InodeId, BTreeSet<&[u8]>>::new();
    for (directory, name) in places.iter().flatten() {
        wanted.entry(*directory).or_default().insert(name);
    }
    let listings = stream::iter(wanted)
        .map(async |(directory, names)| anyhow::Ok((directory, list(fs, directory, names).await?)));
    let found: HashMap<_, _> = listings
        .buffer_unordered(REQUESTS_MAX)
        .try_collect()
        .await?;
    let get = |(directory, name): (InodeId, &[u8])| found.get(&directory)?.get(name).cloned();
    Ok(places.iter().map(|it| it.and_then(get)).collect())
}

async fn list(
    fs: &FileSystem,
    directory: InodeId,
    mut names: BTreeSet<&[u8]>,
) -> Result<HashMap<Vec<u8>, Copied>> {
    let (mut found, mut after) = (HashMap::new(), Vec::new());
    while let Some(first) = names.first() {
        // A name without its last byte comes before that name.
        after = after.max(first[..first.len().saturating_sub(1)].to_vec());
        let page = fs.list_marked(directory, after.clone()).await?;
        for (entry, may_have_xattrs) in page.listing.entries.into_iter().zip(page.has_xattrs) {
            if let Some(attributes) = entry.attributes.filter(|_| names.contains(&entry.name[..])) {
                let copied = Copied {
                    attributes,
                    may_have_xattrs,
                };
                found.insert(entry.name.clone(), copied);
            }
            after = entry.name;
        }
        names.retain(|it| page.listing.more && **it > *after);
    }
    Ok(found)
}
