//! What Cairn has not: erasure coding, storage types. Questions about it are answered truly; whatever would change it
//! is refused with the exception that Hadoop has for that, and never with a wrong success.

use serde_json::json;

use super::call::{empty, json_answer};
use super::{Answer, Call, Operation, Refusal};
use crate::hadoop::policies::no_erasure_coding;

pub(super) fn erasure_coding_policies() -> Answer {
    Ok(json_answer(
        json!({ "ErasureCodingPolicies": { "ErasureCodingPolicy": [], "ErasureCodingPolicyInfo": [] } }),
    ))
}

pub(super) fn erasure_coding_codecs() -> Answer {
    Ok(json_answer(json!({ "ErasureCodingCodecs": {} })))
}

/// `null` means replication.
pub(super) async fn erasure_coding_policy(call: &Call) -> Answer {
    call.user.check_policy_access(&call.path).await?;
    Ok(json_answer(json!(null)))
}

pub(super) async fn set_erasure_coding_policy(call: &Call) -> Answer {
    let name = call.params.text("ecpolicy").unwrap_or_default();
    call.user
        .set_erasure_coding_policy(&call.path, &name)
        .await?;
    Ok(empty())
}

pub(super) async fn unset_erasure_coding_policy(call: &Call) -> Answer {
    call.user.unset_erasure_coding_policy(&call.path).await?;
    Ok(empty())
}

/// Refuses the operation. A missing path is reported first.
pub(super) async fn refuse(call: &Call) -> Answer {
    call.user.stat(&call.path).await?;
    Err(match call.operation {
        Operation::EnableErasureCodingPolicy | Operation::DisableErasureCodingPolicy => {
            no_erasure_coding(&call.params.text("ecpolicy").unwrap_or_default())
        }
        other => Refusal::unsupported(format!(
            "{} is not supported: Cairn has no storage types",
            other.name()
        )),
    })
}
