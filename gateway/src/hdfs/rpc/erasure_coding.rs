//! The calls of `hdfs ec`.

use std::collections::BTreeSet;

use cairn_client::{Code, Layout, StorageClass};

use super::call::Call;
use crate::hadoop::Result;
use crate::hadoop::erasure_coding::parse_policy;
use crate::hadoop::erasure_coding::{
    CELL_BYTES, CODEC, CODER, DEFAULT_POLICY, policy_id, policy_name,
};
use crate::hdfs::messages::admin::NameList;
use crate::hdfs::messages::erasure_coding::{
    Codec, CodecsReply, EnablePolicyRequest, PoliciesReply, Policy, Schema, SetPolicyRequest,
    TopologyReply, TopologyResult,
};
use crate::hdfs::messages::namenode::PathRequest;

/// `ErasureCodingPolicyState.ENABLED`.
const ENABLED: i32 = 2;

fn policies(codes: impl IntoIterator<Item = Code>) -> PoliciesReply {
    let policies = codes.into_iter().map(|code| Policy {
        name: policy_name(code),
        schema: Schema {
            codec: CODEC.to_owned(),
            data_units: code.data,
            parity_units: code.parity,
        },
        cell_size: CELL_BYTES,
        id: policy_id(code),
        state: ENABLED,
    });
    PoliciesReply {
        policies: policies.collect(),
    }
}

pub(super) async fn list(call: &mut Call, (): ()) -> Result<PoliciesReply> {
    Ok(policies(call.user.erasure_coding_policies()))
}

pub(super) async fn codecs(_: &mut Call, (): ()) -> Result<CodecsReply> {
    let codecs = vec![Codec {
        name: CODEC.to_owned(),
        coders: CODER.to_owned(),
    }];
    Ok(CodecsReply { codecs })
}

pub(super) async fn enable(_: &mut Call, request: EnablePolicyRequest) -> Result<()> {
    parse_policy(&request.name).map(drop)
}

pub(super) async fn get(call: &mut Call, request: PathRequest) -> Result<PoliciesReply> {
    let path = &*call.path(&request.path).await?;
    call.user.check_policy_access(path).await?;
    Ok(policies(call.user.erasure_coding_policy(path).await?))
}

pub(super) async fn set(call: &mut Call, request: SetPolicyRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    let name = request.name.as_deref().unwrap_or(DEFAULT_POLICY);
    call.user.set_erasure_coding_policy(path, name).await
}

pub(super) async fn unset(call: &mut Call, request: PathRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    call.user.unset_erasure_coding_policy(path).await
}

/// Whether the cluster can place these policies. Without any it checks the default, which is the
/// only enabled policy of a new HDFS.
pub(super) async fn topology(
    call: &mut Call,
    NameList { mut names }: NameList,
) -> Result<TopologyReply> {
    let user = &call.user;
    if names.is_empty() {
        names.push(DEFAULT_POLICY.to_owned());
    }
    let codes = names.iter().map(|name| parse_policy(name));
    let codes: BTreeSet<Code> = codes.collect::<Result<_>>()?;
    let mut obstacles = Vec::new();
    for code in codes {
        let assessment = user
            .fs
            .assess_layout(Layout::new(Some(code), StorageClass::Any))
            .await;
        obstacles.extend(assessment.map_err(|error| user.fail(error))?.obstacle);
    }
    let is_supported = obstacles.is_empty();
    let message = match is_supported {
        true if names.is_empty() => "No erasure coding policy is given".to_owned(),
        true => format!(
            "The cluster setup can support EC policies: {}",
            names.join(", ")
        ),
        false => obstacles.join("; "),
    };
    let result = TopologyResult {
        message,
        is_supported,
    };
    Ok(TopologyReply { result })
}
