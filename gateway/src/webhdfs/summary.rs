//! Content summaries and quota usage.

use serde_json::json;

use super::call::json_answer;
use super::{Answer, Call};

pub(super) async fn content_summary(call: &Call) -> Answer {
    let found = call.user.summary(&call.path).await?;
    Ok(json_answer(json!({ "ContentSummary": {
        "directoryCount": found.totals.directories,
        "ecPolicy": found.erasure_coding_policy,
        "fileCount": found.totals.files,
        "length": found.totals.length,
        "quota": found.name_quota,
        "spaceConsumed": found.totals.space,
        "spaceQuota": found.space_quota,
        "typeQuota": {},
        "snapshotDirectoryCount": 0,
        "snapshotFileCount": 0,
        "snapshotLength": 0,
        "snapshotSpaceConsumed": 0,
    }})))
}

pub(super) async fn quota_usage(call: &Call) -> Answer {
    let found = call.user.summary(&call.path).await?;
    Ok(json_answer(json!({ "QuotaUsage": {
        "fileAndDirectoryCount": found.totals.files + found.totals.directories,
        "quota": found.name_quota,
        "spaceConsumed": found.totals.space,
        "spaceQuota": found.space_quota,
        "typeQuota": {},
    }})))
}
