//! Quotas as Hadoop sets and reports them.

use cairn_client::{Attributes, ContentSummary, InodeId, InodeKind, LimitChange};
use cairn_protocol::ErrorCode;

use super::erasure_coding::policy_name;
use super::{Exception, Refusal, Result, User, shown};

/// `HdfsConstants.QUOTA_DONT_SET`.
pub(crate) const QUOTA_UNCHANGED: i64 = i64::MAX;
/// `HdfsConstants.QUOTA_RESET`, and the limit of a directory that has none.
const NO_QUOTA: i64 = -1;

/// The totals and limits of a file or tree, without what only snapshots hold.
pub(crate) struct Summary {
    pub(crate) totals: ContentSummary,
    pub(crate) name_quota: i64,
    pub(crate) space_quota: i64,
    pub(crate) erasure_coding_policy: String,
}

impl User {
    pub(crate) async fn summary(&self, path: &[u8]) -> Result<Summary> {
        let (top, code) = tokio::join!(self.stat(path), self.erasure_coding_policy(path));
        let top = top?;
        let is_directory = top.kind() == InodeKind::Directory;
        let usage = match is_directory {
            true => self.fs.usage(path, false).await,
            false => Ok(None),
        };
        let (totals, quota) = match usage.map_err(|error| self.fail(error))? {
            Some(usage) => {
                // HDFS counts symbolic links as files, and so the sum is what the quota limits.
                let files = (usage.totals.names - usage.totals.directories)
                    .max(0)
                    .cast_unsigned();
                (
                    ContentSummary {
                        files,
                        ..usage.totals.into()
                    },
                    usage.quota,
                )
            }
            None => self
                .fs
                .summary_and_quota(path)
                .await
                .map_err(|error| self.fail(error))?,
        };
        // The root of HDFS always has a quota of names.
        let unlimited = if top.inode == InodeId::ROOT.0 {
            i64::MAX
        } else {
            NO_QUOTA
        };
        Ok(Summary {
            totals,
            name_quota: quota.names.map_or(unlimited, u64::cast_signed),
            space_quota: quota.space.map_or(NO_QUOTA, u64::cast_signed),
            erasure_coding_policy: match code? {
                Some(code) => policy_name(code),
                None if is_directory => String::new(),
                None => "Replicated".to_owned(),
            },
        })
    }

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
                let message = format!("`{}': Is not a directory", shown(path));
                Refusal::new(Exception::NotDirectory, message)
            }
            ErrorCode::NotFound => {
                let message = format!("Directory does not exist: {}", shown(path));
                Refusal::new(Exception::FileNotFound, message)
            }
            ErrorCode::NotPermitted if self.caller.uid != 0 => {
                let message = format!(
                    "Access denied for user {}. Superuser privilege is required",
                    self.name
                );
                Refusal::new(Exception::AccessControl, message)
            }
            _ => self.fail(error),
        })
    }

    /// Fails unless a whole new block of the file fits its quotas, as in HDFS. A refusal in the
    /// middle of a block would reach the client only as a broken pipeline.
    pub(crate) async fn check_block_fits(&self, file: &Attributes, path: &[u8]) -> Result<()> {
        let limits = self.lease_fs().limits(InodeId(file.inode)).await;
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
