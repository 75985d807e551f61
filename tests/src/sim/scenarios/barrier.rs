//! Crosses each operation of a mount with each state of a written file, in each mode (ADR 54).
//!
//! Each cell has the directories `job` and `spare`, and the file `job/part`. Another client checks
//! that no new name is visible beside or above a closed file that is incomplete.

use std::time::Duration;

use anyhow::{Context, ensure};
use cairn_client::{AttributeChange, ClusterConfig, FileSystem, LimitChange};
use cairn_fuse_mount::{MountedFs, NewAttributes, Outcome};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::operation::{RenameMode, XattrMode};
use futures::future::{join_all, try_join_all};
use tokio::time::sleep;

use super::super::cluster::connect;
use super::super::held::mounted::{Descriptor, Mode, Mounted, PROGRAM, reach_datanodes};
use super::removed::os;
use super::stage::Stage;

const CONTENT: &str = "the whole result";

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Clean,
    /// Written, and still open.
    Buffered,
    /// A new file that was closed while no datanode could be reached. Without a journal that fails.
    Journaled,
    /// The same for an existing file, whose close fails in every mode.
    Retrying,
    /// A quota refused the data at the close.
    Lost,
    /// Another client changed the file while the mount was retrying.
    Superseded,
}

const STATES: [State; 6] = [
    State::Clean,
    State::Buffered,
    State::Journaled,
    State::Retrying,
    State::Lost,
    State::Superseded,
];

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Operation {
    Unlink,
    Rmdir,
    Chmod,
    SetXattr,
    // The rest create the name `done`.
    Create,
    CreateAbove,
    Mkdir,
    Mknod,
    Symlink,
    LinkInto,
    LinkFile,
    MoveInto,
    MoveFile,
    MoveDirectory,
    Whiteout,
    Exchange,
}

const OPERATIONS: [Operation; 16] = [
    Operation::Unlink,
    Operation::Rmdir,
    Operation::Chmod,
    Operation::SetXattr,
    Operation::Create,
    Operation::CreateAbove,
    Operation::Mkdir,
    Operation::Mknod,
    Operation::Symlink,
    Operation::LinkInto,
    Operation::LinkFile,
    Operation::MoveInto,
    Operation::MoveFile,
    Operation::MoveDirectory,
    Operation::Whiteout,
    Operation::Exchange,
];

struct Cell<'a> {
    mount: &'a MountedFs,
    operation: Operation,
    top: InodeId,
    job: InodeId,
    spare: InodeId,
    marker: InodeId,
}

impl<'a> Cell<'a> {
    async fn new(mount: &'a MountedFs, parent: InodeId, operation: Operation) -> Outcome<Self> {
        let mkdir = async |parent, name: &str| {
            mount
                .mkdir(PROGRAM, parent, name.as_bytes(), 0o755)
                .await
                .map(|it| InodeId(it.inode))
        };
        let top = mkdir(parent, &format!("{operation:?}")).await?;
        let (job, spare) = (mkdir(top, "job").await?, mkdir(top, "spare").await?);
        mkdir(job, "empty").await?;
        Descriptor::create(mount, job, "old").await?.close().await?;
        let marker = Descriptor::create(mount, spare, "marker").await?;
        marker.close().await?;
        Ok(Self {
            mount,
            operation,
            top,
            job,
            spare,
            marker: marker.inode,
        })
    }

    async fn run(&self, part: InodeId) -> Outcome<()> {
        let Self {
            mount,
            top,
            job,
            spare,
            marker,
            ..
        } = *self;
        let replace = RenameMode::Replace;
        match self.operation {
            Operation::Unlink => mount.unlink(job, b"old").await,
            Operation::Rmdir => mount.rmdir(job, b"empty").await,
            Operation::Chmod => {
                let change = AttributeChange {
                    mode: Some(0o700),
                    ..AttributeChange::default()
                };
                mount
                    .set_attributes(
                        PROGRAM,
                        job,
                        NewAttributes {
                            change,
                            ..NewAttributes::default()
                        },
                    )
                    .await
                    .map(drop)
            }
            Operation::SetXattr => {
                mount
                    .set_xattr(PROGRAM, job, b"user.a", b"b", XattrMode::default())
                    .await
            }
            Operation::Create => Descriptor::create(mount, job, "done").await?.close().await,
            Operation::CreateAbove => Descriptor::create(mount, top, "done").await?.close().await,
            Operation::Mkdir => mount.mkdir(PROGRAM, job, b"done", 0o755).await.map(drop),
            Operation::Mknod => mount
                .make_node(PROGRAM, job, b"done", InodeKind::Fifo, 0o644, 0)
                .await
                .map(drop),
            Operation::Symlink => mount
                .symlink(PROGRAM, job, b"done", b"part")
                .await
                .map(drop),
            Operation::LinkInto => mount.link(marker, job, b"done").await.map(drop),
            Operation::LinkFile => mount.link(part, spare, b"done").await.map(drop),
            Operation::MoveInto => {
                mount
                    .rename((spare, b"marker"), (job, b"done"), replace)
                    .await
            }
            Operation::MoveFile => {
                mount
                    .rename((job, b"part"), (spare, b"done"), replace)
                    .await
            }
            Operation::MoveDirectory => {
                mount.rename((top, b"job"), (spare, b"done"), replace).await
            }
            Operation::Whiteout => {
                mount
                    .rename_with_whiteout((spare, b"marker"), (job, b"done"), replace)
                    .await
            }
            Operation::Exchange => {
                mount
                    .rename((spare, b"marker"), (job, b"old"), RenameMode::Exchange)
                    .await
            }
        }
    }

    async fn is_published(&self, other: &FileSystem) -> anyhow::Result<bool> {
        let (top, job, spare) = (
            other.list_all(self.top).await?,
            other.list_all(self.job).await?,
            other.list_all(self.spare).await?,
        );
        let mut names = top.iter().chain(&job).chain(&spare);
        Ok(names.any(|it| it.name == b"done") || job.iter().any(|it| it.inode == self.marker.0))
    }
}

pub(super) fn table(stage: &mut Stage) -> anyhow::Result<()> {
    stage.pass(2000)?;
    for state in STATES {
        for mode in Mode::ALL {
            let name = format!("{state:?}-{mode:?}");
            let configs = [name.as_str(), "other"].map(|it| stage.cluster.client_config(it));
            stage.cluster.client(&name, row(configs, state, mode));
        }
    }
    stage
        .cluster
        .run_clients(Duration::from_secs(200), "the table")?;
    stage.finish()
}

async fn row([own, other]: [ClusterConfig; 2], state: State, mode: Mode) -> anyhow::Result<()> {
    let (mounted, other) = (
        Mounted::start(&own, mode).await?,
        connect(&other, 10).await?,
    );
    let (mount, host) = (&*mounted.mount, own.client_name.as_str());
    sleep(Duration::from_millis(500)).await;
    let top = InodeId(
        os(mount
            .mkdir(PROGRAM, InodeId::ROOT, host.as_bytes(), 0o755)
            .await)?
        .inode,
    );
    let cells = os(try_join_all(OPERATIONS.map(|it| Cell::new(mount, top, it))).await)?;
    os(mount.sync_names().await)?;
    let parts = reach(state, mode, &cells, host, &other).await?;

    let results = join_all(
        cells
            .iter()
            .zip(&parts)
            .map(|(cell, part)| cell.run(part.inode)),
    )
    .await;
    for (cell, result) in cells.iter().zip(&results) {
        // A close without datanodes fails with `ENOSPC`, which holds back only its own directory.
        if cell.operation == Operation::CreateAbove
            && [State::Journaled, State::Retrying].contains(&state)
        {
            continue;
        }
        let is_held = cell.operation >= Operation::Create
            && ![State::Clean, State::Buffered].contains(&state);
        // The journal takes some operations, and the others wait for it.
        let is_open = (state, mode) == (State::Journaled, Mode::Journal);
        ensure!(
            is_open || result.is_err() == is_held,
            "{:?} returned {result:?}",
            cell.operation
        );
        // The mount's own client recalls nothing.
        ensure!(
            !is_held || !cell.is_published(&mounted.fs).await?,
            "{:?} overtook the data",
            cell.operation
        );
    }

    reach_datanodes(host, true);
    sleep(Duration::from_secs(4)).await;
    for ((cell, part), result) in cells.iter().zip(&parts).zip(results) {
        let operation = cell.operation;
        if state == State::Buffered {
            os(part.close().await)?;
        }
        let reopened = os(Descriptor::open(mount, part.inode).await)?;
        let (synced, content) = (reopened.sync().await, other.read_file(part.inode).await?);
        let is_lost = [State::Lost, State::Superseded].contains(&state);
        ensure!(
            synced.is_err() == is_lost && (content != CONTENT) == is_lost,
            "after {operation:?}, fsync returned {synced:?} for {content:?}"
        );
        os(reopened.close().await)?;
        if result.is_err() {
            // A loss is reported once for each directory.
            for directory in [cell.job, cell.top] {
                ensure!(mount.sync_directory(directory).await.is_ok() || is_lost);
            }
            os(cell.run(part.inode).await).with_context(|| format!("repeat {operation:?}"))?;
        }
        ensure!(
            cell.is_published(&other).await? == (operation >= Operation::Create),
            "{operation:?} is missing"
        );
    }
    mounted.leave().await;
    Ok(other.close().await?)
}

/// Brings the file of each cell into `state`.
async fn reach<'a>(
    state: State,
    mode: Mode,
    cells: &[Cell<'a>],
    host: &str,
    other: &FileSystem,
) -> anyhow::Result<Vec<Descriptor<'a>>> {
    let is_cut_off = [State::Journaled, State::Retrying, State::Superseded].contains(&state);
    reach_datanodes(host, !is_cut_off);
    let parts = try_join_all(cells.iter().map(async |cell| {
        let part = os(Descriptor::create(cell.mount, cell.job, "part").await)?;
        if state != State::Journaled {
            os(part.sync().await)?;
        }
        if [State::Lost, State::Superseded].contains(&state) {
            // A later recall would commit the data, or wait for it.
            other.list_all(cell.job).await?;
        }
        os(part.write(CONTENT).await)?;
        if state == State::Lost {
            other
                .set_quota(cell.top, None, Some(LimitChange { limit: Some(1) }))
                .await?;
        }
        if state != State::Buffered {
            let closed = part.close().await;
            let succeeds =
                state == State::Clean || (state, mode) == (State::Journaled, Mode::Journal);
            ensure!(closed.is_ok() == succeeds, "the close returned {closed:?}");
        }
        if state == State::Superseded {
            other.truncate(part.inode, 1).await?;
        }
        Ok(part)
    }))
    .await?;
    if state == State::Superseded {
        reach_datanodes(host, true);
        sleep(Duration::from_secs(4)).await;
    }
    Ok(parts)
}
