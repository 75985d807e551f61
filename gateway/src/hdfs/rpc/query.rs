//! Statuses, listings and block locations.

use cairn_client::{BlockLocations, SMALL_FILES_MAX};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::snapshot::export_inode;
use futures::{StreamExt, TryStreamExt, stream};

use super::call::Call;
use crate::hadoop::{
    self, Exception, FileType, PAGE_ENTRIES, Refusal, Result, from_java_name, shown, to_java_name,
};
use crate::hdfs::block::{Block, READ_STAMP};
use crate::hdfs::block_token::Mode;
use crate::hdfs::locations::Gateways;
use crate::hdfs::messages::common::BlockGrant;
use crate::hdfs::messages::namenode::{
    BlockLocationsReply, BlockLocationsRequest, BooleanReply, FileStatus, Listing, ListingReply,
    ListingRequest, LocatedBlocks, NumberMessage, PathNumberRequest, PathRequest, Permission,
    StatusReply,
};

/// Entries per page of a listing with locations. One query locates them.
const LOCATED_PAGE_ENTRIES: u32 = SMALL_FILES_MAX as u32;

/// A fragmented file takes a query of its own. So many of those run at once.
const LOCATION_QUERIES: usize = 32;

/// `HdfsFileStatusProto.Flags.HAS_ACL`, and the bit of the permission that older clients read instead.
const HAS_ACL: u32 = 1;
const ACL_BIT: u32 = 1 << 12;

/// `HdfsFileStatusProto.Flags.SNAPSHOT_ENABLED`.
const SNAPSHOT_ENABLED: u32 = 8;

pub(super) fn encode_status(status: hadoop::FileStatus) -> FileStatus {
    FileStatus {
        file_type: match status.file_type {
            FileType::Directory => 1,
            FileType::File => 2,
            FileType::Symlink => 3,
        },
        name: status.name,
        length: status.length,
        permission: Permission {
            bits: status.permission | if status.has_acl { ACL_BIT } else { 0 },
        },
        owner: status.owner,
        group: status.group,
        modification_time: status.modification_time.cast_unsigned(),
        access_time: status.access_time.cast_unsigned(),
        symlink: status.symlink,
        replication: Some(status.replication),
        block_size: Some(status.block_size),
        locations: None,
        file_id: Some(status.inode),
        children: Some(i32::try_from(status.children).unwrap_or(i32::MAX)),
        flags: Some(
            (u32::from(status.has_acl) * HAS_ACL)
                | (u32::from(status.snapshottable) * SNAPSHOT_ENABLED),
        ),
    }
}

async fn status_reply(call: &Call, path: &[u8], follow: bool) -> Result<StatusReply> {
    let status = call.user.path_status(path, follow).await?;
    Ok(StatusReply {
        status: status.map(encode_status),
    })
}

pub(super) async fn file_info(call: &mut Call, request: PathRequest) -> Result<StatusReply> {
    let path = &*call.path(&request.path).await?;
    status_reply(call, path, true).await
}

pub(super) async fn file_link_info(call: &mut Call, request: PathRequest) -> Result<StatusReply> {
    let path = &*call.path(&request.path).await?;
    status_reply(call, path, false).await
}

pub(super) async fn located_file_info(
    call: &mut Call,
    request: PathRequest,
) -> Result<StatusReply> {
    let path = &*call.path(&request.path).await?;
    let mut reply = status_reply(call, path, true).await?;
    add_locations(call, path, reply.status.as_mut_slice()).await?;
    Ok(reply)
}

pub(super) async fn listing(call: &mut Call, request: ListingRequest) -> Result<ListingReply> {
    let path = &*call.path(&request.path).await?;
    let call = &*call;
    let limit = if request.need_location {
        LOCATED_PAGE_ENTRIES
    } else {
        PAGE_ENTRIES
    };
    let page = call
        .user
        .fs
        .list_page(path, from_java_name(&request.start_after), limit, true)
        .await;
    let page = match page {
        Err(error) if error.code() == ErrorCode::NotFound => {
            let entries = call.user.reserved_listing(path).await?;
            let listing = entries.map(|it| Listing {
                entries: it.map(encode_status).into(),
                remaining: 0,
            });
            return Ok(ListingReply { listing });
        }
        page => page.map_err(|error| call.user.fail(error))?,
    };
    let entries = call
        .user
        .statuses(path, &page.entries, request.need_location)
        .await?;
    let turn = call.user.budget().formatting_turn(entries.len()).await;
    // Locations come from a namenode.
    let _turn = turn.filter(|_| !request.need_location);
    let mut entries = Vec::from_iter(entries.into_iter().map(encode_status));
    if request.need_location {
        add_locations(call, path, &mut entries).await?;
    }
    if call.is_java {
        entries.iter_mut().for_each(|it| to_java_name(&mut it.name));
    }
    // Clients only test whether entries remain.
    Ok(ListingReply {
        listing: Some(Listing {
            entries,
            remaining: page.more.into(),
        }),
    })
}

/// Locates the files among the entries of `directory`. A file lists itself, without a name.
async fn add_locations(call: &Call, directory: &[u8], entries: &mut [FileStatus]) -> Result<()> {
    let files = Vec::from_iter(entries.iter_mut().filter(|it| it.replication != Some(0)));
    if files.is_empty() {
        return Ok(());
    }
    let paths = Vec::from_iter(files.iter().map(|it| match it.name.is_empty() {
        true => directory.to_vec(),
        false => [directory, b"/", &it.name].concat(),
    }));
    let paths = Vec::from_iter(paths.iter().map(Vec::as_slice));
    let known = call.user.fs.internal().block_locations_of(&paths).await;
    let known = known.map_err(|error| call.user.fail(error))?;
    let gateways = &call.gateways().await?;
    let additions = (files.into_iter().zip(paths).zip(known))
        .map(|((file, path), known)| add_blocks(call, gateways, path, file, known));
    stream::iter(Vec::from_iter(additions))
        .buffer_unordered(LOCATION_QUERIES)
        .try_collect()
        .await
}

/// A file that the user may not read, or that is gone by now, is listed without blocks.
async fn add_blocks(
    call: &Call,
    gateways: &Gateways,
    path: &[u8],
    file: &mut FileStatus,
    known: Option<BlockLocations>,
) -> Result<()> {
    let found = match known {
        Some(known) => Ok(known),
        None => Box::pin(call.user.fs.block_locations(path, 0, file.length)).await,
    };
    file.locations = Some(match found {
        Ok(blocks) if Some(export_inode(blocks.attributes.inode)) == file.file_id => {
            located_blocks(call, gateways, &blocks).await?
        }
        Err(error) if error.code().is_retryable() => return Err(call.user.fail(error)),
        _ => LocatedBlocks {
            file_length: file.length,
            is_last_block_complete: true,
            ..LocatedBlocks::default()
        },
    });
    Ok(())
}

pub(super) async fn block_locations(
    call: &mut Call,
    request: BlockLocationsRequest,
) -> Result<BlockLocationsReply> {
    let path = &*call.path(&request.path).await?;
    let blocks = call
        .user
        .fs
        .block_locations(call.user.place(path), request.offset, request.length.max(1))
        .await;
    let blocks = blocks.map_err(|error| call.user.fail(error))?;
    Ok(BlockLocationsReply {
        locations: Some(located_blocks(call, &call.gateways().await?, &blocks).await?),
    })
}

/// The length is always exact, so clients never ask a datanode for that of the last block.
async fn located_blocks(
    call: &Call,
    gateways: &Gateways,
    located: &BlockLocations,
) -> Result<LocatedBlocks> {
    let (file, fs) = (&located.attributes, &call.user.fs);
    let grant = BlockGrant::new(&call.user, file.version, String::new());
    let tokens = call.block_tokens(file, grant, Mode::Read).await?;
    let first = |block: &cairn_client::BlockLocation| {
        gateways.for_reading(&block.datanodes, 1).into_iter().next()
    };
    gateways
        .test(|| located.blocks.iter().filter_map(first).collect())
        .await;
    let block = |offset, length, holders| {
        let block = Block {
            inode: InodeId(file.inode),
            offset,
            length,
            stamp: READ_STAMP,
        };
        Ok(block.located(
            fs,
            tokens.issue(block)?,
            gateways.for_reading(holders, file.replication),
        ))
    };
    let blocks: Vec<_> = located
        .blocks
        .iter()
        .map(|it| block(it.offset, it.length, &it.datanodes))
        .collect::<Result<_>>()?;
    let last_block = file.size.checked_sub(1).map(|last_byte| {
        let offset = last_byte - last_byte % fs.block_size(file);
        let known = blocks.last().filter(|last| last.offset == offset).cloned();
        known.map_or_else(|| block(offset, file.size - offset, &[]), Ok)
    });
    Ok(LocatedBlocks {
        file_length: file.size,
        blocks,
        under_construction: file.lease.is_some(),
        last_block: last_block.transpose()?,
        is_last_block_complete: true,
    })
}

pub(super) async fn link_target(call: &mut Call, request: PathRequest) -> Result<PathRequest> {
    let path = &*call.path(&request.path).await?;
    Ok(PathRequest {
        path: call.user.link_target(path).await?,
    })
}

async fn file(call: &mut Call, request: &PathRequest) -> Result<Attributes> {
    let path = &*call.path(&request.path).await?;
    let attributes = call.user.stat(path).await?;
    if attributes.kind() != InodeKind::File {
        return Err(Refusal::new(
            Exception::FileNotFound,
            format!("Path is not a file: {}", shown(path)),
        ));
    }
    Ok(attributes)
}

pub(super) async fn block_size(call: &mut Call, request: PathRequest) -> Result<NumberMessage> {
    let file = file(call, &request).await?;
    Ok(NumberMessage {
        value: call.user.fs.block_size(&file),
    })
}

pub(super) async fn is_file_closed(call: &mut Call, request: PathRequest) -> Result<BooleanReply> {
    Ok(BooleanReply {
        result: file(call, &request).await?.lease.is_none(),
    })
}

pub(super) async fn check_access(call: &mut Call, request: PathNumberRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    call.user
        .check_access(path, (request.value & 7) as u32)
        .await
}
