//! The cluster as clients of HDFS ask about it: defaults, space, and the one storage policy that there is.

use serde_json::{Value, json};

use super::call::{empty, json_answer};
use super::{Answer, Call};
use crate::hadoop::policies::{HOT, HOT_ID};

/// `CRC32C`, among Hadoop's types of checksums.
const CRC32C: u32 = 2;

pub(super) fn server_defaults(call: &Call) -> Answer {
    let settings = call.fs.settings();
    Ok(json_answer(json!({ "FsServerDefaults": {
        "blockSize": settings.chunk_size,
        "bytesPerChecksum": 512,
        "checksumType": CRC32C,
        "defaultStoragePolicyId": HOT_ID,
        "encryptDataTransfer": false,
        "fileBufferSize": 4096,
        "keyProviderUri": "",
        "replication": settings.replication,
        "snapshotTrashRootEnabled": false,
        "trashInterval": 0,
        "writePacketSize": 65536,
    }})))
}

pub(super) async fn space(call: &Call) -> Answer {
    let space = call.fs.statfs().await;
    let space = space.map_err(|error| call.fail(error))?;
    Ok(json_answer(json!({ "FsStatus": {
        "capacity": space.capacity_bytes,
        "used": space.used_bytes,
        "remaining": space.available_bytes,
    }})))
}

fn policy() -> Value {
    json!({
        "copyOnCreateFile": false,
        "creationFallbacks": [],
        "id": HOT_ID,
        "name": HOT,
        "replicationFallbacks": ["ARCHIVE"],
        "storageTypes": ["DISK"],
    })
}

pub(super) fn storage_policies() -> Answer {
    Ok(json_answer(
        json!({ "BlockStoragePolicies": { "BlockStoragePolicy": [policy()] } }),
    ))
}

pub(super) async fn storage_policy(call: &Call) -> Answer {
    call.user.check_policy_access(&call.path).await?;
    Ok(json_answer(json!({ "BlockStoragePolicy": policy() })))
}

/// The policy that everything has may be set; others do not exist.
pub(super) async fn set_storage_policy(call: &Call) -> Answer {
    let name = call.params.required("storagepolicy")?;
    call.user
        .set_storage_policy(&call.path, &String::from_utf8_lossy(name))
        .await?;
    Ok(empty())
}

pub(super) async fn unset_storage_policy(call: &Call) -> Answer {
    call.user.set_storage_policy(&call.path, HOT).await?;
    Ok(empty())
}
