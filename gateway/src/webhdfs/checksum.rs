//! GETFILECHECKSUM, both kinds that HDFS has.
//!
//! - `MD5-of-…MD5-of-512CRC32C`, the default: see [`crate::hadoop::checksum`]. The file is read for it.
//! - `COMPOSITE-CRC32C` (with `combinemode=COMPOSITE_CRC`, HDFS's `dfs.checksum.combine.mode`): the CRC32C of the whole, whatever the
//!   blocks. Nothing is read for it.

use crate::hadoop::checksum::Sums;
use cairn_client::{FileChecksum, Reader};
use serde_json::json;

use super::call::json_answer;
use super::download::holders;
use super::redirect::{is_second_step, to_gateway};
use super::{Answer, Call, Exception, Refusal};
use crate::status::hex;

/// A file that changes is read so often before we give up.
const ATTEMPTS_MAX: u32 = 4;

pub(super) async fn file_checksum(call: &Call) -> Answer {
    let mode = call.params.text("combinemode").unwrap_or_default();
    match mode.to_uppercase().as_str() {
        "COMPOSITE_CRC" => {
            let checksum = call.fs.checksum(call.place()).await;
            let FileChecksum { crc32c, .. } = checksum.map_err(|error| call.fail(error))?;
            Ok(answer("COMPOSITE-CRC32C", &crc32c.to_be_bytes()))
        }
        "" | "MD5MD5CRC" if !is_second_step(call) => {
            let holders = holders(call, 0).await?;
            to_gateway(call, &holders).await
        }
        "" | "MD5MD5CRC" => md5_of_md5s(call).await,
        other => Err(Refusal::parameter(
            "combinemode",
            format!("{other} is neither MD5MD5CRC nor COMPOSITE_CRC"),
        )),
    }
}

fn answer(algorithm: &str, bytes: &[u8]) -> axum::response::Response {
    json_answer(json!({ "FileChecksum": {
        "algorithm": algorithm,
        "bytes": hex(bytes),
        "length": bytes.len(),
    }}))
}

async fn md5_of_md5s(call: &Call) -> Answer {
    for _ in 0..ATTEMPTS_MAX {
        let reader = call.fs.open(call.place()).await;
        let reader = reader.map_err(|error| call.fail(error))?;
        let block_bytes = call.fs.block_size(&reader.attributes());
        if let Some(sums) = read_sums(call, &reader, block_bytes).await? {
            let (algorithm, bytes) = sums.finish();
            return Ok(answer(&algorithm, &bytes));
        }
    }
    let message = format!("{} changed while it was being read", call.path_text());
    Err(Refusal::new(Exception::Io, message))
}

/// `None` if the file changed meanwhile.
async fn read_sums(
    call: &Call,
    reader: &Reader,
    block_bytes: u64,
) -> Result<Option<Sums>, Refusal> {
    let before = reader.attributes();
    let mut sums = Sums::new(block_bytes);
    let mut stream = reader.stream(0);
    while sums.length < before.size {
        match stream.next().await.map_err(|error| call.fail(error))? {
            Some(bytes) => sums.add(&bytes),
            None => break,
        }
    }
    let after = reader.refresh().await.map_err(|error| call.fail(error))?;
    let same = after.version == before.version && sums.length == before.size;
    Ok(same.then_some(sums))
}
