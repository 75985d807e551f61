//! Quotas as Hadoop sets and reports them.

use cairn_client::{Attributes, InodeId, LimitChange};
use cairn_protocol::ErrorCode;

use super::{Exception, Refusal, Result, User, shown};

/// `HdfsConstants.QUOTA_DONT_SET`.
pub(crate) const QUOTA_UNCHANGED: i64 = i64::MAX;
/// `HdfsConstants.QUOTA_RESET`, and the limit of a directory that has none.
const NO_QUOTA: i64 = -1;

pub(crate) fn signed_limit(limit: Option<u64>) -> i64 {
    limit.map_or(NO_QUOTA, u64::cast_signed)
}

impl User {
    pub(crate) async fn set_quota(&self, path: &[u8], names: i64, space: i64) -> Result<()> {
        if names < NO_QUOTA || names == 0 || space < NO_QUOTA {
            let message = format!("Invalid values for quota: {names} and {space}");
            return Err(Refusal::new(Exception::IllegalArgument, message));
        }
        let change = |value: i64| {
            let limit = u64::try_from(value).ok();
            (value != QUOTA_UNCHANGED).then_some(LimitChange { limit })
        };
        let set = self.fs.set_quota(path, change(names), change(space)).await;
        set.map_err(|error| match error.code() {
            ErrorCode::NotADirectory => {
                let message = format!("Cannot set quota on a file: {}", shown(path));
                Refusal::new(Exception::FileNotFound, message)
            }
            _ => self.fail(error),
        })
    }

    /// Fails unless a whole new block of the file fits its quotas, as in HDFS. A refusal in the
    /// middle of a block would reach the client only as a broken pipeline.
    pub(crate) async fn check_block_fits(&self, file: &Attributes, path: &[u8]) -> Result<()> {
        let limits = self.gateway_fs.limits(InodeId(file.inode)).await;
        let quota = limits.map_err(|error| self.fail(error))?.tightest_space;
        let needed = self
            .fs
            .block_size(file)
            .saturating_mul(file.replication.into());
        match quota.filter(|quota| quota.remaining() < needed) {
            None => Ok(()),
            Some(quota) => {
                let message = format!(
                    "The DiskSpace quota above {} is exceeded: quota = {} B, {} B are used, and a block needs {needed} B",
                    shown(path),
                    quota.limit,
                    quota.used
                );
                Err(Refusal::new(Exception::SpaceQuotaExceeded, message))
            }
        }
    }
}
