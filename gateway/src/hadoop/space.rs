//! Tells a writer that the cluster is full, which a pipeline's acknowledgement cannot do.

use cairn_client::{cannot_write, is_full};

use super::{Exception, Refusal, Result, User, shown};

impl User {
    /// Fails only if the cluster is known to be too full for this replication, and no space is
    /// coming. 0 is the default replication.
    pub(crate) async fn check_space(&self, replication: u32) -> Result<()> {
        let Ok(space) = self.fs.statfs().await else {
            return Ok(());
        };
        let replication = if replication == 0 {
            space.replication
        } else {
            replication
        };
        // Dead datanodes also make this 0, but writes then go on with fewer replicas.
        if space
            .writable_bytes
            .get(replication.saturating_sub(1) as usize)
            .is_none_or(|bytes| *bytes == 0)
            && let Ok(status) = self.gateway_fs.status_without_volumes().await
            && is_full(&status)
            && let Some(reason) = cannot_write(&status)
            && !self
                .gateway_fs
                .space_report()
                .await
                .is_ok_and(|it| it.is_reclaiming)
        {
            return Err(Refusal::new(Exception::Io, reason.to_string()));
        }
        Ok(())
    }

    /// On a full cluster the new file would stay empty, and the old one be purged from the trash.
    pub(super) async fn check_space_to_replace(&self, path: &[u8], replication: u32) -> Result<()> {
        let status = self.shared.datanodes().known(&self.gateway_fs).await;
        if !status.is_ok_and(|status| is_full(&status))
            || !self.fs.stat(path).await.is_ok_and(|old| old.size > 0)
        {
            return Ok(());
        }
        self.check_space(replication).await.map_err(|refusal| {
            Refusal::new(
                Exception::Io,
                format!("{} is not overwritten. {}", shown(path), refusal.message),
            )
        })
    }
}
