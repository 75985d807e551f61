//! Lists several directories in one call. Each path succeeds or fails alone.

use std::mem::take;

use super::call::Call;
use super::query;
use crate::hadoop::{Exception, PAGE_ENTRIES, Refusal, Result, shown};
use crate::hdfs::messages::namenode::{
    BatchedListingReply, BatchedListingRequest, Listing, ListingRequest, PartialListing,
    RemoteException,
};

/// The default of HDFS's `dfs.batched.ls.limit`.
const PATHS_MAX: usize = 100;

pub(super) async fn list(
    call: &mut Call,
    request: BatchedListingRequest,
) -> Result<BatchedListingReply> {
    let BatchedListingRequest {
        paths,
        mut cursor,
        need_location,
    } = request;
    if paths.len() > PATHS_MAX {
        let message = format!("Too many source paths ({} > {PATHS_MAX})", paths.len());
        return Err(Refusal::new(Exception::IllegalArgument, message));
    }
    let (mut listings, mut entry_count) = (Vec::new(), 0);
    while entry_count < PAGE_ENTRIES as usize
        && let Some(path) = paths.get(cursor.path_index as usize)
    {
        let request = ListingRequest {
            path: path.clone(),
            start_after: take(&mut cursor.start_after),
            need_location,
        };
        let (page, exception) = match list_one(call, request).await {
            Ok(page) => (page, None),
            Err(refusal)
                if matches!(refusal.exception, Exception::Retriable | Exception::Standby) =>
            {
                return Err(refusal);
            }
            Err(Refusal { exception, message }) => {
                let class = exception.class().to_owned();
                (Listing::default(), Some(RemoteException { class, message }))
            }
        };
        let path_index = cursor.path_index;
        match page.entries.last().filter(|_| page.remaining > 0) {
            Some(last) => cursor.start_after.clone_from(&last.name),
            None => cursor.path_index += 1,
        }
        entry_count += page.entries.len();
        listings.push(PartialListing {
            entries: page.entries,
            path_index,
            exception,
        });
    }
    Ok(BatchedListingReply {
        listings,
        has_more: (cursor.path_index as usize) < paths.len(),
        cursor,
    })
}

async fn list_one(call: &mut Call, request: ListingRequest) -> Result<Listing> {
    let path = shown(request.path.as_bytes());
    let listing = query::listing(call, request).await?.listing;
    listing.ok_or_else(|| {
        Refusal::new(
            Exception::FileNotFound,
            format!("Path {path} does not exist"),
        )
    })
}
