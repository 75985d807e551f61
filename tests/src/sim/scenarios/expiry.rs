//! Two expiry runs race with a client that replaces old files, while leaders lose power.
//! Exactly the replaced files must remain.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_client::{ErrorCode, FileSystem, RenameMode, WriteOptions};
use cairn_transfer::expiry;
use rand::RngExt;
use tokio::time::sleep;

use super::stage::Stage;
use crate::sim::cluster::Stop;

const AGE_MS: u64 = 2_000;
const FILES: usize = 16;

pub(super) fn spares_young_files(stage: &mut Stage) -> Result<()> {
    for round in 0..6 {
        stage.act(prepare)?;
        stage.pass(2 * AGE_MS)?;
        let leader = stage.leader()?;
        let delay = Duration::from_millis(stage.cluster.rng.random_range(0..20));
        stage.begin(move |fs| race(fs, delay));
        if round % 2 == 1 {
            let moment = stage.cluster.rng.random_range(10..200);
            stage.pass(moment)?;
            stage.cluster.stop_namenode(leader, Stop::PowerLoss);
            stage.pass(1_000)?;
            stage.cluster.heal(&[]);
        }
        stage.end()?;
    }
    stage.finish()
}

async fn prepare(fs: FileSystem) -> Result<()> {
    for name in ["old", "new"] {
        fs.mkdir_all(format!("/expiry/{name}"), 0o755).await?;
        for index in 0..FILES {
            fs.write_file(
                format!("/expiry/{name}/{index}"),
                name.into(),
                &WriteOptions::default(),
            )
            .await?;
        }
    }
    let rule = expiry::NewRule {
        prefix: None,
        after_ms: AGE_MS,
        uid: fs.asker().uid,
        allows_permanent: true,
    };
    expiry::set(&fs, b"/expiry/old", rule).await.map(drop)
}

async fn race(fs: FileSystem, delay: Duration) -> Result<()> {
    let status = expiry::select(&fs, None).await?.pop().context("a policy")?;
    fs.mkdir("/expiry/clock", 0o755).await?;
    let now_ms = fs.stat("/expiry/clock").await?.ctime_ns / 1_000_000;
    let run = async |delay: Duration| {
        sleep(delay).await;
        expiry::run(&fs, &status.policy, now_ms, false, |_| Ok(())).await
    };
    let replace = async {
        for index in (0..FILES).step_by(2) {
            let [new, old] = ["new", "old"].map(|it| format!("/expiry/{it}/{index}"));
            fs.rename(new, old, RenameMode::Replace).await?;
        }
        anyhow::Ok(())
    };
    futures::future::try_join3(run(delay), run(2 * delay), replace).await?;
    for index in 0..FILES {
        let found = fs.read_file(format!("/expiry/old/{index}")).await;
        match index % 2 {
            0 => ensure!(found.context("read a young file")? == "new"),
            _ => ensure!(
                found.is_err_and(|it| it.code() == ErrorCode::NotFound),
                "old file {index} remains"
            ),
        }
    }
    fs.remove_tree("/expiry").await?;
    Ok(())
}
