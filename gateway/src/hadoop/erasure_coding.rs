//! HDFS's erasure coding policies, as names for the codes of Cairn's storage policies.
//!
//! A policy must never appear in a file status or in located blocks: clients would switch to
//! Hadoop's striped protocol.

use cairn_client::{Code, EffectivePolicy, InodeKind, Layout, StorageClass, StoragePolicy};
use cairn_protocol::ErrorCode;

use super::policies::WRITE;
use super::{Exception, Refusal, Result, User, shown};

/// Hadoop's name for Reed-Solomon, and the name of its implementation here.
pub(crate) const CODEC: &str = "rs";
pub(crate) const CODER: &str = "cairn";

/// The cell size in HDFS's names. It has no effect on Cairn's format.
pub(crate) const CELL_BYTES: u32 = 1 << 20;

/// The first id that is not reserved for Hadoop's built-in policies.
pub(crate) const USER_ID_MIN: u32 = 64;

/// The reason why policies cannot be added, removed or disabled.
pub(crate) const FIXED_POLICIES: &str = "Cairn's erasure coding policies are built in and always enabled; `hdfs ec -listPolicies` shows them";

/// HDFS's default policy.
pub(crate) const DEFAULT_POLICY: &str = "RS-6-3-1024k";

/// The policy that turns erasure coding off.
const REPLICATION: &str = "replication";

pub(crate) fn policy_name(code: Code) -> String {
    format!("RS-{}-{}-1024k", code.data, code.parity)
}

/// An id of at most 127. Given the id of a built-in policy, Java's client ignores all other fields.
pub(crate) fn policy_id(code: Code) -> u32 {
    match (code.data, code.parity) {
        (6, 3) => 1,
        (3, 2) => 2,
        (10, 4) => 5,
        (data, parity) => USER_ID_MIN + 4 * data + parity,
    }
}

pub(crate) fn parse_policy(name: &str) -> Result<Code> {
    name.parse::<Code>().map_err(|failure| {
        let message = format!(
            "Policy '{name:.100}' does not match any enabled erasure coding policies: {}",
            failure.message
        );
        Refusal::new(Exception::HadoopIllegalArgument, message)
    })
}

impl User {
    pub(crate) fn erasure_coding_policies(&self) -> Vec<Code> {
        let codes = (2..=12).flat_map(|data| (1..=4).map(move |parity| Code { data, parity }));
        codes.filter(|code| code.check().is_ok()).collect()
    }

    /// The code that the path's data has or will be converted to. `None` means replication.
    pub(crate) async fn erasure_coding_policy(&self, path: &[u8]) -> Result<Option<Code>> {
        Ok(self
            .effective_policy(path)
            .await?
            .policy
            .and_then(|it| it.layout.code))
    }

    /// Keeps the class and the delay that apply to the directory.
    pub(crate) async fn set_erasure_coding_policy(&self, path: &[u8], name: &str) -> Result<()> {
        let code = match name.eq_ignore_ascii_case(REPLICATION) {
            true => None,
            false => Some(parse_policy(name)?),
        };
        let old = self.directory_policy(path, Exception::Io).await?;
        let default = StoragePolicy::new(Layout::default(), StoragePolicy::DEFAULT_DELAY);
        let mut policy = old.policy.unwrap_or(default);
        policy.layout.code = code;
        match self.fs.set_storage_policy(path, Some(policy)).await {
            // Write permission is enough to ask for the replication that the directory has anyway.
            Err(error)
                if error.code() == ErrorCode::NotPermitted
                    && code.is_none()
                    && policy == old.policy.unwrap_or(default) =>
            {
                Ok(())
            }
            result => result.map_err(|error| self.fail(error)),
        }
    }

    /// Returns the directory to its parent's code. It keeps a storage class of its own.
    pub(crate) async fn unset_erasure_coding_policy(&self, path: &[u8]) -> Result<()> {
        let old = self
            .directory_policy(path, Exception::NoErasureCodingPolicy)
            .await?;
        let Some(mut own) = old.policy.filter(|_| old.is_own) else {
            return Ok(());
        };
        let fail = |error| self.fail(error);
        self.fs.set_storage_policy(path, None).await.map_err(fail)?;
        let inherited = self
            .effective_policy(path)
            .await?
            .policy
            .unwrap_or_default()
            .layout;
        if ![StorageClass::Any, inherited.class()].contains(&own.layout.class()) {
            own.layout.code = inherited.code;
            self.fs
                .set_storage_policy(path, Some(own))
                .await
                .map_err(fail)?;
        }
        Ok(())
    }

    /// The policy of a directory that the user may write to.
    async fn directory_policy(&self, path: &[u8], for_file: Exception) -> Result<EffectivePolicy> {
        self.check_access(path, WRITE).await?;
        if self.stat(path).await?.kind() == InodeKind::Directory {
            return self.effective_policy(path).await;
        }
        let message = format!(
            "Cannot change the erasure coding policy for a file {}",
            shown(path)
        );
        Err(Refusal::new(for_file, message))
    }

    async fn effective_policy(&self, path: &[u8]) -> Result<EffectivePolicy> {
        let found = self.fs.storage_policy(path).await;
        found.map_err(|error| self.fail(error))
    }
}
