//! The calls of a writer. Only create, append and complete change anything; the others check the lease.

use cairn_client::{Place, WriteOptions};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::admin::DatanodeAdminState;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::IfExists;
use cairn_protocol::snapshot::is_read_only;

use super::call::Call;
use super::names::mode;
use super::query::encode_status;
use crate::hadoop::{
    Exception, Refusal, ReservedPath, Result, check_replication, lease_holder, shown,
};
use crate::hdfs::block::{Block, check_lease};
use crate::hdfs::block_token::Mode;
use crate::hdfs::messages::common::{BlockGrant, DatanodeInfo};
use crate::hdfs::messages::namenode::{
    AbandonBlockRequest, AddBlockRequest, AdditionalDatanodeRequest, AppendReply, BlockReply,
    BooleanReply, ClientPathRequest, CompleteRequest, CreateRequest, FsyncRequest, PathRequest,
    RenewLeaseRequest, StatusReply, UpdateBlockRequest, UpdatePipelineRequest,
};

/// `CreateFlagProto`.
const CREATE: u32 = 1;
const OVERWRITE: u32 = 2;

/// Gateways in a pipeline at least. Below replication 3, clients do not replace one that fails.
const LOCATIONS_MIN: usize = 3;

/// What a client resends after a recovery at most: 80 packets of 64 KiB.
const CLIENT_WINDOW_BYTES: u64 = 5 << 20;

pub(super) async fn create(call: &mut Call, request: CreateRequest) -> Result<StatusReply> {
    ReservedPath::require_name(request.path.as_bytes())?;
    let path = &*call.path(&request.path).await?;
    check_replication(request.replication, path)?;
    if request
        .erasure_coding_policy
        .is_some_and(|name| !["", "replication"].contains(&name.as_str()))
    {
        return Err(Refusal::unsupported(
            "a file cannot have its own erasure coding policy: set one on its directory",
        ));
    }
    if request.flags & CREATE == 0 {
        // Without this flag, the file must exist.
        call.user.stat(path).await?;
    }
    let (user, mode) = call
        .creator(path)
        .await?
        .creating(mode(&request.masked), request.unmasked.as_ref().map(mode));
    let overwrite = request.flags & OVERWRITE != 0;
    call.details = Some(format!(
        "permission={mode:o} replication={} overwrite={overwrite}",
        request.replication
    ));
    let options = WriteOptions {
        mode,
        replication: request.replication,
        if_exists: if overwrite {
            IfExists::Replace
        } else {
            IfExists::Fail
        },
        parents: request.create_parent,
        ..WriteOptions::default()
    };
    let file = user
        .create(
            path,
            &options,
            lease_holder(&user.name, &request.client),
            request.block_size,
        )
        .await?;
    Ok(StatusReply {
        status: Some(encode_status(user.status(&file).await?)),
    })
}

/// Names no last block, so every client goes on with `addBlock`.
pub(super) async fn append(call: &mut Call, request: ClientPathRequest) -> Result<AppendReply> {
    let (path, user) = (&*call.path(&request.path).await?, &call.user);
    let file = user
        .append(path, lease_holder(&user.name, &request.client))
        .await?;
    Ok(AppendReply {
        status: Some(encode_status(user.status(&file).await?)),
    })
}

/// An open file is found by its block or id, so that it may be renamed; by its path only without them.
async fn open_file(
    call: &mut Call,
    path: &str,
    block: Option<Block>,
    file_id: Option<u64>,
) -> Result<Place> {
    let path = &*call.path(path).await?;
    let inode = block
        .map(|block| block.inode)
        .or(file_id.filter(|id| *id != 0).map(InodeId));
    if inode.is_some_and(|it| is_read_only(it.0)) {
        let message = format!(
            "File does not exist: {}: no open file has that id",
            shown(path)
        );
        return Err(Refusal::new(Exception::FileNotFound, message));
    }
    Ok(inode.map_or_else(|| Place::from(path), Place::from))
}

/// Returns the file and the number of its lease.
async fn leased_file(
    call: &Call,
    place: Place,
    client: &str,
    number: Option<u64>,
) -> Result<(Attributes, u64)> {
    let user = &call.user;
    let file = user
        .lease_fs()
        .stat(place)
        .await
        .map_err(|error| user.fail(error))?;
    let holder = lease_holder(&user.name, client);
    let number = check_lease(&file, |lease| {
        lease.holder == holder && number.is_none_or(|number| number == lease.number)
    })?;
    Ok((file, number))
}

async fn block_reply(
    call: &Call,
    file: &Attributes,
    block: Block,
    first_location: String,
    locations: Vec<DatanodeInfo>,
) -> Result<BlockReply> {
    let (fs, grant) = (
        &call.user.fs,
        BlockGrant::new(&call.user, 0, first_location),
    );
    let tokens = call.block_tokens(file, grant, Mode::Write).await?;
    let token = tokens.issue(Block {
        length: fs.block_size(file),
        ..block
    })?;
    Ok(BlockReply {
        block: block.located(fs, token, locations),
    })
}

pub(super) async fn add_block(call: &mut Call, request: AddBlockRequest) -> Result<BlockReply> {
    let previous = request
        .previous
        .map(|block| Block::decode(&call.user.fs, &block))
        .transpose()?;
    let place = open_file(call, &request.path, previous, request.file_id).await?;
    let (file, stamp) = leased_file(
        call,
        place,
        &request.client,
        previous.map(|block| block.stamp),
    )
    .await?;
    let io = |message: String| Err(Refusal::new(Exception::Io, message));
    if let Some(end) = previous
        .map(|block| block.end())
        .filter(|end| *end != file.size)
    {
        return io(format!(
            "the previous block ends at {end}, but the file has {} bytes",
            file.size
        ));
    }
    call.user
        .check_block_fits(&file, request.path.as_bytes())
        .await?;
    let gateways = call.gateways().await?;
    let replication = call.user.initial_replication(&file).await? as usize;
    let datanodes = gateways
        .status
        .datanodes
        .iter()
        .filter(|it| it.state() != DatanodeAdminState::Decommissioned)
        .count();
    if datanodes < replication {
        return io(format!(
            "the file needs {replication} replicas, but the number of datanodes is {datanodes}: add datanodes, or lower dfs.replication"
        ));
    }
    gateways
        .test(|| gateways.for_writing(&request.excluded, &request.favored, 1))
        .await;
    // Several are listed so that the client survives the loss of the first, which does the work.
    let locations = gateways.for_writing(
        &request.excluded,
        &request.favored,
        replication.max(LOCATIONS_MIN),
    );
    let Some(first) = locations.first().map(|first| first.id.uuid.clone()) else {
        return io("the client has excluded every gateway".to_owned());
    };
    let block = Block {
        inode: InodeId(file.inode),
        offset: file.size,
        length: 0,
        stamp,
    };
    block_reply(call, &file, block, first, locations).await
}

pub(super) async fn abandon_block(call: &mut Call, request: AbandonBlockRequest) -> Result<()> {
    Block::decode(&call.user.fs, &request.block)?
        .leased_file(&call.user)
        .await
        .map(drop)
}

/// Clients fail unless they get the survivors and exactly the number of new nodes that they asked for.
pub(super) async fn additional_datanode(
    call: &mut Call,
    request: AdditionalDatanodeRequest,
) -> Result<BlockReply> {
    let block = Block::decode(&call.user.fs, &request.block)?;
    let file = block.leased_file(&call.user).await?;
    let (gateways, mut locations) = (call.gateways().await?, request.existing);
    let wanted = locations.len() + request.count as usize;
    let avoided = [locations.as_slice(), &request.excluded].concat();
    locations.extend(gateways.for_writing(&avoided, &[], wanted - locations.len()));
    // The last location receives no data, so even one that has failed will do.
    let spare = gateways.for_writing(&locations, &[], wanted - locations.len());
    locations.extend(spare);
    block_reply(call, &file, block, String::new(), locations).await
}

/// The generation stamp stays: the lease is the only fence.
pub(super) async fn update_block(
    call: &mut Call,
    request: UpdateBlockRequest,
) -> Result<BlockReply> {
    let block = Block::decode(&call.user.fs, &request.block)?;
    let mut file = block.leased_file(&call.user).await?;
    let reply = block_reply(call, &file, block, String::new(), Vec::new()).await?;
    // An acknowledgement carries no cause, so this is where a writer learns of a quota or a full cluster.
    let written = file.size.saturating_sub(block.offset);
    file.block_size = call
        .user
        .fs
        .block_size(&file)
        .saturating_sub(written)
        .min(CLIENT_WINDOW_BYTES);
    if file.block_size > 0 {
        call.user.check_space(file.replication).await?;
        let subject = format!("inode {}", file.inode);
        call.user
            .check_block_fits(&file, subject.as_bytes())
            .await?;
    }
    Ok(reply)
}

pub(super) async fn update_pipeline(call: &mut Call, request: UpdatePipelineRequest) -> Result<()> {
    Block::decode(&call.user.fs, &request.block)?
        .leased_file(&call.user)
        .await
        .map(drop)
}

/// In HDFS this persists the block list and the length. Here every acknowledged packet has done so.
///
/// At the end of a block, `hsync` has no packet to carry its flag and makes only this call.
pub(super) async fn fsync(call: &mut Call, request: FsyncRequest) -> Result<()> {
    let place = open_file(call, &request.path, None, request.file_id).await?;
    let (file, _) = leased_file(call, place, &request.client, None).await?;
    let fs = call.user.lease_fs();
    let length = request.last_block_length.unwrap_or(0).cast_unsigned();
    if file.size == 0 || (1..fs.block_size(&file)).contains(&length) {
        return Ok(());
    }
    let synced = async { fs.appender(file)?.sync().await };
    synced.await.map_err(|error| call.user.fail(error))
}

pub(super) async fn complete(call: &mut Call, request: CompleteRequest) -> Result<BooleanReply> {
    let last = request
        .last
        .map(|block| Block::decode(&call.user.fs, &block))
        .transpose()?;
    let place = open_file(call, &request.path, last, request.file_id).await?;
    let (user, fs) = (&call.user, call.user.lease_fs());
    let fail = |error: cairn_client::Error| {
        user.fail(error.about(Place::from(request.path.as_str()).subject()))
    };
    if fs.settings().sync_on_close {
        fs.sync(&place).await.map_err(fail)?;
    }
    let (number, size) = (
        last.map_or(0, |block| block.stamp),
        last.map(|block| block.end()),
    );
    fs.release_lease(
        place,
        lease_holder(&user.name, &request.client),
        number,
        size,
    )
    .await
    .map_err(fail)?;
    Ok(BooleanReply { result: true })
}

pub(super) async fn renew_lease(call: &mut Call, request: RenewLeaseRequest) -> Result<()> {
    let user = &call.user;
    user.gateway_fs
        .renew_leases(lease_holder(&user.name, &request.client))
        .await
        .map_err(|error| user.fail(error))
}

/// True at once: the length is final when the lease has ended.
pub(super) async fn recover_lease(call: &mut Call, request: PathRequest) -> Result<BooleanReply> {
    let (path, user) = (&*call.path(&request.path).await?, &call.user);
    if let Err(error) = user.step(0).revoke_lease(user.place(path), 0).await {
        // Readers call this too, and need no permission if there is nothing to recover.
        let is_closed = |file: Attributes| file.kind() == InodeKind::File && file.lease.is_none();
        if error.code() != ErrorCode::PermissionDenied || !is_closed(user.stat(path).await?) {
            return Err(user.fail(error));
        }
    }
    Ok(BooleanReply { result: true })
}
