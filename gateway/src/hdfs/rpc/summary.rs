//! Content summaries and quota usage.

use super::call::Call;
use crate::hadoop::Result;
use crate::hdfs::messages::namenode::{
    ContentSummary, ContentSummaryReply, PathRequest, QuotaUsage, QuotaUsageReply,
};

pub(super) async fn content_summary(
    call: &mut Call,
    request: PathRequest,
) -> Result<ContentSummaryReply> {
    let path = &*call.path(&request.path).await?;
    let found = call.user.summary(path).await?;
    let summary = ContentSummary {
        length: found.totals.length,
        files: found.totals.files,
        directories: found.totals.directories,
        quota: found.name_quota.cast_unsigned(),
        space: found.totals.space,
        space_quota: found.space_quota.cast_unsigned(),
        erasure_coding_policy: Some(found.erasure_coding_policy),
    };
    Ok(ContentSummaryReply { summary })
}

pub(super) async fn quota_usage(call: &mut Call, request: PathRequest) -> Result<QuotaUsageReply> {
    let sums = content_summary(call, request).await?.summary;
    let usage = QuotaUsage {
        names: sums.files + sums.directories,
        quota: sums.quota,
        space: sums.space,
        space_quota: sums.space_quota,
    };
    Ok(QuotaUsageReply { usage })
}
