//! Where a file's bytes are, as blocks: what schedulers use to run work close to its data.

use cairn_client::{BlockLocation, BlockLocations, Place};
use cairn_protocol::messages::common::DatanodeAddress;
use serde_json::{Value, json};

use super::call::json_answer;
use super::{Answer, Call, Refusal};
use crate::status::hex;

/// Hadoop clients parse it, and a client of WebHDFS needs nothing in it.
const EMPTY_TOKEN: &str = "AAAAAA";

/// Blocks of the range that is asked for.
async fn blocks(call: &Call) -> Result<BlockLocations, Refusal> {
    let offset = call.params.number("offset")?.unwrap_or(0);
    let length = call
        .params
        .number_unless_minus_one("length")?
        .unwrap_or(u64::MAX);
    locate(call, call.place(), offset, length).await
}

/// A datanode with an HDFS data port has the same name as on `hdfs://`.
async fn locate(
    call: &Call,
    place: Place,
    offset: u64,
    length: u64,
) -> Result<BlockLocations, Refusal> {
    let fail = |error| call.fail(error);
    let mut located = call
        .fs
        .block_locations(place, offset, length)
        .await
        .map_err(fail)?;
    let status = call
        .shared
        .datanodes()
        .known(&call.user.gateway_fs)
        .await
        .map_err(fail)?;
    let all = &status.datanodes;
    for holder in located
        .blocks
        .iter_mut()
        .flat_map(|block| &mut block.datanodes)
    {
        if let Ok(index) = all.binary_search_by_key(&holder.datanode, |it| it.address.datanode)
            && !all[index].hdfs_data_address.is_empty()
        {
            holder.address.clone_from(&all[index].hdfs_data_address);
        }
    }
    Ok(located)
}

fn host_and_port(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    (host, port.parse().unwrap_or(0))
}

pub(super) async fn block_locations(call: &Call) -> Answer {
    let blocks = blocks(call).await?;
    let described: Vec<Value> = blocks
        .blocks
        .iter()
        .map(|block| {
            let datanodes = &block.datanodes;
            let all = |text: fn(&DatanodeAddress) -> String| -> Vec<String> {
                datanodes.iter().map(text).collect()
            };
            json!({
                "cachedHosts": [],
                "corrupt": false,
                "hosts": all(|datanode| datanode.host.clone()),
                "length": block.length,
                "names": all(|datanode| datanode.address.clone()),
                "offset": block.offset,
                "storageTypes": all(|_| "DISK".to_owned()),
                "topologyPaths": all(|datanode| format!("{}/{}", datanode.rack, datanode.address)),
            })
        })
        .collect();
    Ok(json_answer(
        json!({ "BlockLocations": { "BlockLocation": described } }),
    ))
}

fn datanode_info(datanode: &DatanodeAddress) -> Value {
    let (host, port) = host_and_port(&datanode.address);
    let (_, http_port) = host_and_port(&datanode.http_address);
    json!({
        "adminState": "NORMAL",
        "blockPoolUsed": 0,
        "cacheCapacity": 0,
        "cacheUsed": 0,
        "capacity": 0,
        "dfsUsed": 0,
        "hostName": datanode.host,
        "infoPort": http_port,
        "infoSecurePort": 0,
        "ipAddr": host,
        "ipcPort": port,
        "lastUpdate": 0,
        "lastUpdateMonotonic": 0,
        "name": datanode.address,
        "networkLocation": datanode.rack,
        "remaining": 0,
        "storageID": format!("datanode-{}", datanode.datanode),
        "xceiverCount": 0,
        "xferPort": port,
    })
}

fn located_block(block: &BlockLocation, pool: &str) -> Value {
    let datanodes = &block.datanodes;
    let kinds: Vec<&str> = datanodes.iter().map(|_| "DISK").collect();
    json!({
        "block": {
            "blockId": block.chunk,
            "blockPoolId": pool,
            "generationStamp": block.epoch,
            "numBytes": block.length,
        },
        "blockToken": { "urlString": EMPTY_TOKEN },
        "cachedLocations": [],
        "isCorrupt": false,
        "locations": datanodes.iter().map(datanode_info).collect::<Vec<_>>(),
        "startOffset": block.offset,
        "storageTypes": kinds,
    })
}

pub(super) async fn located_blocks(call: &Call) -> Answer {
    let blocks = blocks(call).await?;
    let pool = format!("BP-{}", hex(&call.fs.cluster_id()));
    let located: Vec<Value> = blocks
        .blocks
        .iter()
        .map(|block| located_block(block, &pool))
        .collect();
    // The last block is the file's, whatever the range.
    let size = blocks.attributes.size;
    let last = match blocks.blocks.last() {
        Some(last) if last.offset + last.length == size => Some(last.clone()),
        _ if size == 0 => None,
        _ => locate(call, call.place(), size - 1, 1).await?.blocks.pop(),
    };
    let last = last.map(|block| located_block(&block, &pool));
    Ok(json_answer(json!({ "LocatedBlocks": {
        "fileLength": blocks.attributes.size,
        "isLastBlockComplete": true,
        "isUnderConstruction": blocks.attributes.lease.is_some(),
        "lastLocatedBlock": last,
        "locatedBlocks": located,
    }})))
}
