//! Reports the files that a power loss has shortened. They are consistent, so nothing here is severe.

use cairn_protocol::messages::admin::{FsckProblem, FsckReply};
use jiff::Timestamp;

use super::budget::Budget;
use super::{PASS_REPLICAS, PASS_SHORTENED};
use crate::store::tail::{SHORTENED, scan_shortened};
use crate::store::{Read, StoreError};

pub(super) fn notice(size: u64, lost_bytes: u64, time_ms: u64) -> FsckProblem {
    let time = Timestamp::from_second((time_ms / 1000).cast_signed()).unwrap_or_default();
    FsckProblem {
        kind: "shortened".to_owned(),
        message: format!(
            "a power loss destroyed {lost_bytes} unsynced bytes, and the file was shortened to {size} bytes at {time}"
        ),
        path: Vec::new(),
        severe: false,
    }
}

/// The cursor of this pass, or that of the next one if no file was shortened.
pub(super) fn first_cursor(read: &impl Read) -> Result<Vec<u8>, StoreError> {
    Ok(
        match SHORTENED.page(read, Default::default(), 1)?.is_empty() {
            true => vec![PASS_REPLICAS],
            false => vec![PASS_SHORTENED],
        },
    )
}

pub(super) fn page(read: &impl Read, cursor: &[u8], limit: usize) -> Result<FsckReply, StoreError> {
    let mut budget = Budget::new(limit);
    let mut reply = FsckReply {
        cursor: vec![PASS_REPLICAS],
        ..FsckReply::default()
    };
    scan_shortened(
        read,
        SHORTENED.decode(cursor).unwrap_or_default(),
        |key, file| {
            if budget.is_spent() {
                reply.cursor = [vec![PASS_SHORTENED], SHORTENED.encode(key)].concat();
                return false;
            }
            let mut problem = notice(file.size, file.lost_bytes, file.time_ms);
            if file.path.is_empty() {
                problem.message = format!("inode {}: {}", file.inode, problem.message);
            }
            budget.step();
            budget.problem(problem.message.len() + file.path.len());
            reply.problems.push(FsckProblem {
                path: file.path,
                ..problem
            });
            true
        },
    )?;
    Ok(reply)
}
