//! The records of backup jobs, and the hidden state and the checksums of the inodes that they read.

use std::collections::HashMap;

use cairn_protocol::ErrorCode;
use cairn_protocol::Method;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::SMALL_FILES_MAX;
use cairn_protocol::messages::backup_job::{
    BackupJob, HIDDEN_STATES_MAX, HiddenState, HiddenStateReply, HiddenStateRequest,
    JOB_XATTR_PREFIX,
};
use cairn_protocol::messages::common::{Attributes, InodeKind};
use futures::future::try_join_all;
use prost::Message;

use super::internal::Internal;
use crate::error::{Error, Result, Subject};
use crate::read::checksum::known_checksum;

impl Internal<'_> {
    /// The CRC32C of each file, if a query that many files share can tell it. No data is read.
    pub async fn known_checksums(self, inodes: &[&Attributes]) -> Result<Vec<Option<u32>>> {
        let has_data = inodes
            .iter()
            .filter(|it| it.kind() == InodeKind::File && it.size > 0);
        let files = Vec::from_iter(has_data.map(|it| InodeId(it.inode)));
        let located = files
            .chunks(SMALL_FILES_MAX)
            .map(|it| self.0.locate_files(it));
        let located = try_join_all(located).await?.into_iter().flatten();
        let known: HashMap<_, _> = located
            .map(|it| (it.attributes().inode, known_checksum(&it.0)))
            .collect();
        let of = |it: &&Attributes| match (it.kind(), it.size) {
            (InodeKind::File, 0) => Some(0),
            _ => known.get(&it.inode).copied().flatten(),
        };
        Ok(inodes.iter().map(of).collect())
    }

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
