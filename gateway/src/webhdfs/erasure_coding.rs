//! Operations on erasure coding policies.

use cairn_client::Code;
use serde_json::{Value, json};

use super::call::{empty, json_answer};
use super::{Answer, Call, Refusal};
use crate::hadoop::Exception;
use crate::hadoop::erasure_coding::parse_policy;
use crate::hadoop::erasure_coding::{
    CELL_BYTES, CODEC, CODER, FIXED_POLICIES, USER_ID_MIN, policy_id, policy_name,
};

fn policy(code: Code) -> Value {
    json!({
        "cellSize": CELL_BYTES,
        "codecName": CODEC,
        "id": policy_id(code),
        "name": policy_name(code),
        "numDataUnits": code.data,
        "numParityUnits": code.parity,
        "replicationPolicy": false,
        "schema": {
            "codecName": CODEC,
            "extraOptions": {},
            "numDataUnits": code.data,
            "numParityUnits": code.parity,
        },
        "systemPolicy": policy_id(code) < USER_ID_MIN,
    })
}

pub(super) fn list(call: &Call) -> Answer {
    let policies = Vec::from_iter(call.user.erasure_coding_policies().into_iter().map(policy));
    let states = Vec::from_iter(
        policies
            .iter()
            .map(|it| json!({ "policy": it, "state": "ENABLED" })),
    );
    Ok(json_answer(json!({ "ErasureCodingPolicies": {
        "ErasureCodingPolicy": policies,
        "ErasureCodingPolicyInfo": states,
    }})))
}

pub(super) fn codecs() -> Answer {
    Ok(json_answer(
        json!({ "ErasureCodingCodecs": { CODEC: CODER } }),
    ))
}

pub(super) fn enable(call: &Call) -> Answer {
    let name = call.params.text("ecpolicy").unwrap_or_default();
    parse_policy(&name)?;
    Ok(empty())
}

pub(super) fn disable() -> Answer {
    Err(Refusal::new(
        Exception::HadoopIllegalArgument,
        FIXED_POLICIES,
    ))
}

/// `null` means replication.
pub(super) async fn get(call: &Call) -> Answer {
    call.user.check_policy_access(&call.path).await?;
    let code = call.user.erasure_coding_policy(&call.path).await?;
    Ok(json_answer(code.map_or(Value::Null, policy)))
}

/// Unlike the RPC, WebHDFS has no default policy.
pub(super) async fn set(call: &Call) -> Answer {
    let name = call.params.text("ecpolicy").unwrap_or_default();
    call.user
        .set_erasure_coding_policy(&call.path, &name)
        .await?;
    Ok(empty())
}

pub(super) async fn unset(call: &Call) -> Answer {
    call.user.unset_erasure_coding_policy(&call.path).await?;
    Ok(empty())
}
