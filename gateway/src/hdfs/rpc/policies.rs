//! Calls about storage policies.

use super::call::Call;
use crate::hadoop::Result;
use crate::hadoop::policies::{HOT, HOT_ID};
use crate::hdfs::block::DISK;
use crate::hdfs::messages::namenode::{
    PathRequest, PathTextRequest, StoragePoliciesReply, StoragePolicy, StorageTypes,
};

/// `StorageTypeProto.ARCHIVE`.
const ARCHIVE: i32 = 3;

pub(super) async fn list_storage(_: &mut Call, (): ()) -> Result<StoragePoliciesReply> {
    let policy = StoragePolicy {
        id: HOT_ID,
        name: HOT.to_owned(),
        creation: StorageTypes { types: vec![DISK] },
        replication_fallback: StorageTypes {
            types: vec![ARCHIVE],
        },
    };
    Ok(StoragePoliciesReply {
        policies: vec![policy],
    })
}

pub(super) async fn storage(call: &mut Call, request: PathRequest) -> Result<StoragePoliciesReply> {
    let path = &*call.path(&request.path).await?;
    call.user.check_policy_access(path).await?;
    list_storage(call, ()).await
}

pub(super) async fn set_storage(call: &mut Call, request: PathTextRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    call.user.set_storage_policy(path, &request.text).await
}

pub(super) async fn unset_storage(call: &mut Call, request: PathRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    call.user.set_storage_policy(path, HOT).await
}
