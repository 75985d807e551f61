//! HDFS's storage policies. Only the default exists, so setting it needs HDFS's permissions and
//! stores nothing.

use super::{Exception, Refusal, Result, User};

/// The name and id of HDFS's default storage policy.
pub(crate) const HOT: &str = "HOT";
pub(crate) const HOT_ID: u32 = 7;

/// The bits of access(2).
const READ: u32 = 4;
pub(super) const WRITE: u32 = 2;

impl User {
    /// Fails unless the user may see the policies of `path`.
    pub(crate) async fn check_policy_access(&self, path: &[u8]) -> Result<()> {
        self.check_access(path, READ).await
    }

    pub(crate) async fn set_storage_policy(&self, path: &[u8], name: &str) -> Result<()> {
        if !name.eq_ignore_ascii_case(HOT) {
            let message = format!(
                "Cannot find a block policy with the name {name:.100}: Cairn has only {HOT}; `dfs storage set` chooses a storage class"
            );
            return Err(Refusal::new(Exception::HadoopIllegalArgument, message));
        }
        self.check_access(path, WRITE).await
    }
}
