//! Refuses the operations on HDFS's storage types.

use super::{Answer, Call, Refusal};

/// Refuses the operation. A missing path is reported first.
pub(super) async fn refuse(call: &Call) -> Answer {
    call.user.stat(&call.path).await?;
    Err(Refusal::unsupported(format!(
        "{} is not supported: Cairn has storage classes (`dfs storage`) instead of storage types",
        call.operation.name()
    )))
}
