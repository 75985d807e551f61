//! Several gateways write one file under one write lease.

use anyhow::{Context, ensure};
use cairn_client::WriteOptions;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::lease::SOFT_LIMIT;

use super::super::cluster::Stop;
use super::stage::Stage;
use crate::harness::content;

const PATH: &str = "/c0/log";
const HOLDER: u64 = 7;

/// Trap 6: the old gateway commits after the new one has synced the same bytes, and then the power
/// fails. Its unsynced copy must not have replaced them.
pub(super) fn late_commit(stage: &mut Stage) -> anyhow::Result<()> {
    let bytes = content(1, 50_000);
    let written = bytes.clone();
    stage.act(move |fs| async move {
        let file = fs
            .create_leased(PATH, &WriteOptions::default(), HOLDER, 0)
            .await?;
        let (mut old, mut new) = (fs.appender(file.clone())?, fs.appender(file)?);
        old.write(&written[..30_000]).await?;
        new.write(&written).await?;
        new.sync().await?;
        old.flush().await?;
        ensure!(
            old.committed() == 50_000,
            "the old gateway sees {} bytes",
            old.committed()
        );
        Ok(())
    })?;
    stage.expect(PATH, &bytes);
    stage.cluster.stop_all(Stop::PowerLoss);
    stage.pass(200)?;
    stage.finish()
}

/// Each actor has a session of its own. The second resends bytes that the first has committed.
pub(super) fn outlives_gateway_and_leader(stage: &mut Stage) -> anyhow::Result<()> {
    let bytes = content(2, 60_000);
    let (first, second) = (bytes.clone(), bytes.clone());
    stage.act(move |fs| async move {
        let file = fs
            .create_leased(PATH, &WriteOptions::default(), HOLDER, 0)
            .await?;
        let mut appender = fs.appender(file)?;
        for piece in first[..30_000].chunks(3_000) {
            appender.write(piece).await?;
            appender.flush().await?;
        }
        Ok(())
    })?;
    let leader = stage.leader()?;
    stage.cluster.stop_namenode(leader, Stop::PowerLoss);
    stage.act(move |fs| async move {
        let mut file = fs.stat(PATH).await?;
        let lease = file.lease.context("the lease is gone")?;
        ensure!(
            fs.lease_silence(lease.holder).await? < SOFT_LIMIT,
            "a new leader gives a full term"
        );
        file.size -= 1_234;
        let mut appender = fs.appender(file)?;
        appender
            .write(&second[appender.offset() as usize..])
            .await?;
        appender.sync().await?;
        fs.revoke_lease(PATH, 0).await?;
        appender.write(b"fenced").await?;
        let refused = appender.flush().await.err().map(|error| error.code());
        ensure!(
            refused == Some(ErrorCode::LockLost),
            "a fenced writer got {refused:?}"
        );
        Ok(())
    })?;
    stage.expect(PATH, &bytes);
    stage.finish()
}
