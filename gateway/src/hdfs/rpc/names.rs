//! Calls that create, move and remove names, or join and cut files.

use super::call::Call;
use crate::hadoop::{ReservedPath, Result};
use crate::hdfs::messages::namenode::{
    BooleanReply, ConcatRequest, DeleteRequest, MkdirsRequest, PathNumberRequest, Permission,
    RenameRequest, SymlinkRequest,
};

/// The bits of a mode that HDFS has. The Go client sends more.
pub(super) fn mode(permission: &Permission) -> u32 {
    permission.bits & 0o1777
}

pub(super) async fn mkdirs(call: &mut Call, request: MkdirsRequest) -> Result<BooleanReply> {
    let path = &*call.path(&request.path).await?;
    let (user, mode) = call
        .creator(path)
        .await?
        .creating(mode(&request.masked), request.unmasked.as_ref().map(mode));
    user.mkdirs(path, mode, request.create_parent).await?;
    Ok(BooleanReply { result: true })
}

pub(super) async fn rename(call: &mut Call, request: RenameRequest) -> Result<BooleanReply> {
    ReservedPath::require_name(request.source.as_bytes())?;
    let (source, target) = (
        &*call.path(&request.source).await?,
        &*call.path(&request.target).await?,
    );
    Ok(BooleanReply {
        result: call.user.rename(source, target).await?,
    })
}

pub(super) async fn rename2(call: &mut Call, request: RenameRequest) -> Result<()> {
    ReservedPath::require_name(request.source.as_bytes())?;
    ReservedPath::require_name(request.target.as_bytes())?;
    let (source, target) = (
        &*call.path(&request.source).await?,
        &*call.path(&request.target).await?,
    );
    call.user
        .rename2(source, target, request.overwrite.unwrap_or(false))
        .await
}

pub(super) async fn delete(call: &mut Call, request: DeleteRequest) -> Result<BooleanReply> {
    ReservedPath::require_name(request.path.as_bytes())?;
    let path = &*call.path(&request.path).await?;
    call.details = Some(format!("recursive={}", request.recursive));
    Ok(BooleanReply {
        result: call.user.delete(path, request.recursive).await?,
    })
}

pub(super) async fn create_symlink(call: &mut Call, request: SymlinkRequest) -> Result<()> {
    let path = &*call.path(&request.link).await?;
    let user = call.creator(path).await?;
    user.create_symlink(path, request.target.as_bytes(), request.create_parent)
        .await
}

pub(super) async fn concat(call: &mut Call, request: ConcatRequest) -> Result<()> {
    let target = &*call.path(&request.target).await?;
    let mut sources = Vec::new();
    for source in &request.sources {
        ReservedPath::require_name(source.as_bytes())?;
        sources.push(call.path(source).await?);
    }
    let sources: Vec<_> = sources.iter().map(Vec::as_slice).collect();
    call.user.concat(target, &sources).await
}

/// True: the file is usable at once, because there is no block recovery.
pub(super) async fn truncate(call: &mut Call, request: PathNumberRequest) -> Result<BooleanReply> {
    let path = &*call.path(&request.path).await?;
    call.details = Some(format!("newlength={}", request.value));
    call.user.truncate(path, request.value).await?;
    Ok(BooleanReply { result: true })
}
