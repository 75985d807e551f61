//! Kills mounts, and cuts their power, while they run jobs that ignore the result of `close`, as a
//! shell does. The next process replays the journal, and compares the cluster with the calls' results.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use cairn_client::{ClusterConfig, FileSystem};
use cairn_daemon::disk::Disk;
use cairn_daemon::disk::sim::SimDisk;
use cairn_fuse_mount::{JournalStore, MountedFs, Outcome, replay};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::RenameMode;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::time::{sleep, timeout};

use super::super::cluster::connect;
use super::super::held::mounted::{Descriptor, Mode, Mounted, PROGRAM, reach_datanodes};
use super::removed::os;
use super::stage::Stage;

const ROUNDS: u32 = 8;
const JOURNALS: &str = "/journals";

/// What the calls of one job have returned. Its file `part` contains the job's path.
#[derive(Debug, Default)]
struct Job {
    path: String,
    is_closed: bool,
    is_marked: bool,
    is_synced: bool,
}

struct Machine {
    mode: Mode,
    disk: SimDisk,
    boot: u64,
    jobs: Rc<RefCell<Vec<Job>>>,
}

impl Machine {
    fn store(&self) -> JournalStore {
        JournalStore::simulated(Arc::new(self.disk.mount()), Path::new(JOURNALS), self.boot)
    }
}

pub(super) fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(stage.cluster.rng.next_u64());
    let mut machines = Mode::ALL.map(|mode| Machine {
        mode,
        disk: SimDisk::new(),
        boot: 0,
        jobs: Rc::default(),
    });
    for round in 0..ROUNDS {
        for machine in &machines {
            // The simulated clock gives each journal the same name.
            machine.disk.wipe();
            machine.disk.create_dir_all(Path::new(JOURNALS))?;
            machine.disk.sync_dir(Path::new("/"))?;
            let name = format!("{:?}-{round}", machine.mode);
            let config = stage.cluster.client_config(&name);
            stage.cluster.client(
                &name,
                work(
                    config,
                    machine.mode,
                    machine.store(),
                    machine.jobs.clone(),
                    rng.next_u64(),
                ),
            );
        }
        stage.end()?;
        // Sessions expire in some rounds.
        stage.pass(if rng.random_bool(0.3) { 5000 } else { 1 })?;
        for machine in &mut machines {
            let loses_power = round % 2 == 1;
            if loses_power {
                machine.disk.crash(&mut rng);
                machine.boot += 1;
            } else {
                machine.disk.kill();
            }
            let (store, jobs) = (machine.store(), machine.jobs.take());
            let may_lose = loses_power && machine.mode == Mode::Journal;
            let interruption = Duration::from_millis(rng.random_range(0..40));
            let config = stage.cluster.client_config("interrupted");
            stage.begin(move |fs| async move {
                for journal in store.journals()? {
                    let (journal, first) = (journal?, connect(&config, 10).await?);
                    let _ = timeout(interruption, replay(&first, &journal)).await;
                    let report = replay(&fs, &journal).await?.report;
                    ensure!(
                        may_lose || report.is_none(),
                        "a conflict without another writer"
                    );
                    journal.remove()?;
                }
                check(&fs, &jobs, may_lose).await
            });
        }
        stage.end()?;
    }
    stage.finish()
}

/// Runs jobs, loses the datanodes, and dies: at once, or after closes have failed.
async fn work(
    mut config: ClusterConfig,
    mode: Mode,
    store: JournalStore,
    jobs: Rc<RefCell<Vec<Job>>>,
    seed: u64,
) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    config.timeouts.patience = Duration::from_secs(2);
    config.timeouts.pipeline = Duration::from_millis(500);
    let mounted = Mounted::start_with(&config, mode, &store).await?;
    let (mount, host) = (&*mounted.mount, config.client_name.as_str());
    sleep(Duration::from_millis(500)).await;
    let top = InodeId(
        mounted
            .fs
            .mkdir(format!("/{host}").as_str(), 0o755)
            .await?
            .inode,
    );
    os(mount.lookup(InodeId::ROOT, host.as_bytes()).await)?;
    let (healthy_ms, longest_ms) = (
        rng.random_range(100..400),
        if rng.random_bool(0.5) { 100 } else { 8000 },
    );
    let cut_off_ms = rng.random_range(0..longest_ms);
    let faults = async {
        sleep(Duration::from_millis(healthy_ms)).await;
        reach_datanodes(host, false);
        sleep(Duration::from_millis(cut_off_ms)).await;
    };
    let mut started = Vec::new();
    let programs = async {
        for number in 0..60 {
            let job = started.push_mut(Job {
                path: format!("/{host}/{number}"),
                ..Job::default()
            });
            let _ = run_job(mount, top, &number.to_string(), job, &mut rng).await;
            sleep(Duration::from_millis(rng.random_range(1..20))).await;
        }
    };
    tokio::select! {
        biased;
        () = faults => {}
        () = programs => {}
    }
    jobs.replace(started);
    mounted.die().await;
    Ok(())
}

async fn run_job(
    mount: &MountedFs,
    top: InodeId,
    name: &str,
    job: &mut Job,
    rng: &mut StdRng,
) -> Outcome<()> {
    let directory = InodeId(
        mount
            .mkdir(PROGRAM, top, name.as_bytes(), 0o755)
            .await?
            .inode,
    );
    Descriptor::create(mount, top, &format!("{name}.marker"))
        .await?
        .close()
        .await?;
    let mut part = Descriptor::create(mount, directory, "part").await?;
    if rng.random_bool(0.3) {
        part.write("a draft that is longer than the path of any job")
            .await?;
        part.close().await?;
        sleep(Duration::from_millis(rng.random_range(0..40))).await;
        part = Descriptor::open(mount, part.inode).await?;
        part.empty().await?;
    }
    if rng.random_bool(0.1) {
        // The creation or the truncation leaves without the content.
        part.sync().await?;
    }
    part.write(&job.path).await?;
    job.is_closed = part.close().await.is_ok();
    if rng.random_bool(0.5) {
        Descriptor::create(mount, directory, "done")
            .await?
            .close()
            .await?;
    } else {
        mount
            .rename(
                (top, format!("{name}.marker").as_bytes()),
                (directory, b"done"),
                RenameMode::Replace,
            )
            .await?;
    }
    job.is_marked = true;
    job.is_synced = rng.random_bool(0.1) && mount.sync_directory(directory).await.is_ok();
    Ok(())
}

async fn check(fs: &FileSystem, jobs: &[Job], may_lose: bool) -> anyhow::Result<()> {
    for job in jobs {
        let read =
            async |name: &str| match fs.read_file(format!("{}/{name}", job.path).as_str()).await {
                Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
                read => read.map(Some),
            };
        let is_marked = read("done").await?.is_some();
        let is_whole = read("part").await?.is_some_and(|it| it == job.path);
        ensure!(
            is_whole || !is_marked,
            "a marker is beside an incomplete file: {job:?}"
        );
        if job.is_synced || !may_lose {
            ensure!(is_whole || !job.is_closed, "a closed file is lost: {job:?}");
            ensure!(is_marked || !job.is_marked, "a marker is lost: {job:?}");
        }
    }
    Ok(())
}
