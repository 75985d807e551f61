//! A job takes a lock on a mount and publishes its result by rename, but its machine sleeps in
//! between. Another mount takes the lock meanwhile, and that mount's result must stay.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_client::ClusterConfig;
use cairn_fuse_mount::{MountedFs, Outcome};
use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::messages::lock::{LockMode, LockSpace};
use cairn_protocol::messages::operation::RenameMode;
use rand::RngExt;
use tokio::time::{advance, sleep};

use super::removed::os;
use super::stage::Stage;
use crate::sim::held::mounted::{Descriptor, Mode, Mounted, PROGRAM};

/// How a session ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Absence {
    /// The mount runs, and reaches no node.
    Partition,
    /// None of the mount's tasks notices anything before its clock has leapt.
    Sleep,
    /// The mount has no reason to doubt its session.
    Eviction,
}

#[derive(Clone)]
struct Round {
    name: String,
    mode: Mode,
    space: LockSpace,
    absence: Absence,
    /// Set once the first job has its lock.
    session: Rc<Cell<Option<SessionId>>>,
    is_overtaken: Rc<Cell<bool>>,
}

pub(super) fn run(stage: &mut Stage) -> Result<()> {
    for mode in Mode::ALL {
        for absence in [Absence::Partition, Absence::Sleep, Absence::Eviction] {
            let spaces = [LockSpace::Flock, LockSpace::Posix];
            let round = Round {
                name: format!("{mode:?}-{absence:?}"),
                mode,
                space: spaces[stage.cluster.rng.random_range(0..2_usize)],
                absence,
                session: Rc::default(),
                is_overtaken: Rc::default(),
            };
            play(stage, round)?;
        }
    }
    stage.finish()
}

fn play(stage: &mut Stage, round: Round) -> Result<()> {
    let (name, ttl) = (round.name.clone(), stage.cluster.options.session_ttl);
    let config = stage.cluster.client_config(&name);
    let delay = Duration::from_millis(stage.cluster.rng.random_range(0..4_u64).pow(6));
    stage
        .cluster
        .client(&name, sleeper(config, round.clone(), ttl, delay));
    stage
        .cluster
        .run_until(10 * ttl, "the lock", |_, _| round.session.get().is_some())?;
    stage.cut_off(&name, &[], true);
    match round.session.get() {
        Some(session) if round.absence != Absence::Partition => {
            stage.act(move |fs| async move { Ok(fs.internal().evict(session.0).await?) })?;
        }
        _ => stage.cluster.run_for(2 * ttl)?,
    }
    let (config, second) = (stage.cluster.client_config("second"), round.clone());
    stage.act(move |_| async move {
        let mounted = Mounted::start(&config, second.mode).await?;
        let directory = os(mounted
            .mount
            .lookup(InodeId::ROOT, second.name.as_bytes())
            .await)?;
        os(job(
            &mounted.mount,
            InodeId(directory.inode),
            second.space,
            "second",
        )
        .await)?;
        ensure!(mounted.leave().await, "the second mount cannot leave");
        Ok(())
    })?;
    stage.cut_off(&name, &[], false);
    round.is_overtaken.set(true);
    stage.end()
}

async fn sleeper(
    config: ClusterConfig,
    round: Round,
    ttl: Duration,
    delay: Duration,
) -> Result<()> {
    let mounted = Mounted::start(&config, round.mode).await?;
    let (mount, name) = (&*mounted.mount, round.name.as_bytes());
    sleep(Duration::from_secs(1)).await;
    let directory = InodeId(os(mount.mkdir(PROGRAM, InodeId::ROOT, name, 0o755).await)?.inode);
    os(write(mount, directory, "lock").await)?;
    let lock = os(take_lock(mount, directory, round.space).await)?;
    os(write(mount, directory, "first").await)?;
    os(mount.sync_directory(directory).await)?;
    round
        .session
        .set(Some(SessionId(mounted.fs.tenure().session)));
    while !round.is_overtaken.get() {
        sleep(Duration::from_millis(1)).await;
    }
    if round.absence == Absence::Sleep {
        advance(2 * ttl).await;
    }
    sleep(delay).await;

    // The job tries twice, so that the mount has a new session by the last attempt.
    let mut is_confirmed = false;
    for _ in 0..2 {
        is_confirmed |= publish(mount, directory, "first").await.is_ok()
            && mount.sync_directory(directory).await.is_ok();
        sleep(ttl).await;
    }
    let _ = lock.close().await;
    let _ = mount.sync_directory(directory).await;
    let path = format!("/{}/result", round.name);
    let result = mounted.fs.read_file(path.as_str()).await?;
    ensure!(
        result == "second" && !is_confirmed,
        "a rename after a lost lock has taken effect, and left {result:?}"
    );
    os(job(mount, directory, round.space, "third").await)?;
    ensure!(mounted.fs.read_file(path).await? == "third");
    mounted.leave().await;
    Ok(())
}

async fn job(mount: &MountedFs, directory: InodeId, space: LockSpace, name: &str) -> Outcome<()> {
    let lock = take_lock(mount, directory, space).await?;
    write(mount, directory, name).await?;
    publish(mount, directory, name).await?;
    mount.sync_directory(directory).await?;
    lock.close().await
}

async fn take_lock(
    mount: &MountedFs,
    directory: InodeId,
    space: LockSpace,
) -> Outcome<Descriptor<'_>> {
    let inode = InodeId(mount.lookup(directory, b"lock").await?.inode);
    let file = Descriptor::open(mount, inode).await?;
    file.lock(space, LockMode::Write).await?;
    Ok(file)
}

/// Creates a file that contains its name.
async fn write(mount: &MountedFs, directory: InodeId, name: &str) -> Outcome<()> {
    let file = Descriptor::create(mount, directory, name).await?;
    file.write(name).await?;
    file.close().await
}

async fn publish(mount: &MountedFs, directory: InodeId, name: &str) -> Outcome<()> {
    let (from, to) = ((directory, name.as_bytes()), (directory, &b"result"[..]));
    mount.rename(from, to, RenameMode::Replace).await
}
