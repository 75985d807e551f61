//! Storage and erasure coding policies. Every file is replicated on disks, so setting the policies
//! that say so needs HDFS's permissions and stores nothing. No other policy exists.

use cairn_protocol::messages::common::InodeKind;

use super::{Exception, Refusal, Result, User, shown};

/// The name and id of HDFS's default storage policy.
pub(crate) const HOT: &str = "HOT";
pub(crate) const HOT_ID: u32 = 7;

/// The erasure coding policy that turns erasure coding off.
const REPLICATION: &str = "replication";

/// The bits of access(2).
const READ: u32 = 4;
const WRITE: u32 = 2;

impl User {
    /// Fails unless the user may see the policies of `path`.
    pub(crate) async fn check_policy_access(&self, path: &[u8]) -> Result<()> {
        self.check_access(path, READ).await
    }

    pub(crate) async fn set_storage_policy(&self, path: &[u8], name: &str) -> Result<()> {
        if !name.eq_ignore_ascii_case(HOT) {
            let message = format!(
                "Cannot find a block policy with the name {name:.100}: Cairn has only {HOT}"
            );
            return Err(Refusal::new(Exception::HadoopIllegalArgument, message));
        }
        self.check_access(path, WRITE).await
    }

    pub(crate) async fn set_erasure_coding_policy(&self, path: &[u8], name: &str) -> Result<()> {
        if !name.eq_ignore_ascii_case(REPLICATION) {
            return Err(no_erasure_coding(name));
        }
        self.check_policy_directory(path, Exception::Io).await
    }

    pub(crate) async fn unset_erasure_coding_policy(&self, path: &[u8]) -> Result<()> {
        self.check_policy_directory(path, Exception::NoErasureCodingPolicy)
            .await
    }

    async fn check_policy_directory(&self, path: &[u8], for_file: Exception) -> Result<()> {
        self.check_access(path, WRITE).await?;
        if self.stat(path).await?.kind() == InodeKind::Directory {
            return Ok(());
        }
        let message = format!(
            "Cannot change the erasure coding policy for a file {}",
            shown(path)
        );
        Err(Refusal::new(for_file, message))
    }
}

/// The refusal of the erasure coding policy `name`.
pub(crate) fn no_erasure_coding(name: &str) -> Refusal {
    let message = format!(
        "Policy '{name:.100}' does not match any enabled erasure coding policies: []. Cairn only replicates"
    );
    Refusal::new(Exception::HadoopIllegalArgument, message)
}
