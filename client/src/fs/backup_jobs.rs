//! The records of backup jobs, and the hidden state of the inodes that they read.

use cairn_protocol::ErrorCode;
use cairn_protocol::Method;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::backup_job::{
    BackupJob, HIDDEN_STATES_MAX, HiddenState, HiddenStateReply, HiddenStateRequest,
    JOB_XATTR_PREFIX,
};
use prost::Message;

use super::internal::Internal;
use crate::error::{Error, Result, Subject};

impl Internal<'_> {
    /// The hidden state of each of these inodes of a snapshot. Only the superuser may ask.
    pub async fn hidden_states(self, inodes: &[u64]) -> Result<Vec<HiddenState>> {
        let (mut request, mut all) = (HiddenStateRequest::default(), Vec::new());
        request.caller = self.0.asker();
        while all.len() < inodes.len() {
            request.inodes = inodes[all.len()..]
                .iter()
                .take(HIDDEN_STATES_MAX)
                .copied()
                .collect();
            let page: HiddenStateReply = self.call(Method::HiddenState, &request).await?;
            if !(1..=request.inodes.len()).contains(&page.states.len()) {
                return Err(Error::unexpected(&Subject::Cluster));
            }
            all.extend(page.states);
        }
        Ok(all)
    }

    /// The cluster's jobs, in order of names. Only the superuser sees any.
    pub async fn backup_jobs(self) -> Result<Vec<BackupJob>> {
        let mut jobs = Vec::new();
        let names = self.0.list_xattrs(InodeId::ROOT, false).await?;
        for name in names
            .iter()
            .filter(|it| it.starts_with(JOB_XATTR_PREFIX.as_bytes()))
        {
            let value = match self.0.get_xattr(InodeId::ROOT, name.clone(), false).await {
                Err(error) if error.code() == ErrorCode::NoAttribute => continue,
                value => value?,
            };
            let job = BackupJob::decode(value.as_slice()).ok();
            jobs.extend(job.filter(|it| it.cluster == self.0.cluster_id()));
        }
        Ok(jobs)
    }
}
