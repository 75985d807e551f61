//! The oracle for power losses: afterwards every file can be read, and holds a state that it had at
//! or after its last sync.
//!
//! One client mixes unsynced appends with overwrites, renames and clones. It abandons a file after an
//! error or a power loss, because it then no longer knows the file's state.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use cairn_client::{ClusterConfig, Error, FileSystem, Writer};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::operation::RenameMode;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::cluster::{Stop, connect};
use super::faults::Fault;
use super::model::{FileModel, Models};
use super::verify::Verifier;
use crate::harness::content;

pub(crate) const CLIENT: &str = "power-writer";

/// The content of a file, or `None` if the path does not exist.
type State = Option<Vec<u8>>;

/// The states that one path may have.
#[derive(Clone)]
pub(crate) struct Expectation {
    path: String,
    /// There are several only after an error.
    current: Vec<State>,
    /// What a power loss may leave instead.
    fallbacks: Vec<State>,
    /// The number of power losses at the last sync.
    since: usize,
}

pub(crate) type Expectations = Rc<RefCell<Vec<Expectation>>>;

enum Step {
    Flush(Bytes),
    Record(Bytes),
    Overwrite(usize, Bytes),
    WriteBack(usize, Bytes),
    Grow(usize),
    Sync,
}

impl Step {
    fn draw(rng: &mut StdRng, size: usize) -> Self {
        let bytes = content(rng.random(), rng.random_range(1..12_000));
        let offset = rng.random_range(0..size + 100);
        match rng.random_range(0..24) {
            0..18 => Self::Flush(bytes),
            18 => Self::Record(bytes),
            19..21 => Self::Overwrite(offset, bytes),
            21 => Self::WriteBack(offset, bytes),
            22 => Self::Grow(size + bytes.len()),
            _ => Self::Sync,
        }
    }

    async fn run(&self, fs: &FileSystem, path: &str, writer: &mut Writer) -> Result<(), Error> {
        match self {
            Self::Flush(bytes) => {
                writer.write(bytes).await?;
                writer.flush().await
            }
            Self::Record(bytes) => fs.record_append(path, bytes.clone()).await.map(drop),
            Self::Overwrite(offset, bytes) => {
                let written = fs.write_at(path, *offset as u64, bytes.clone());
                written.await.map(drop)
            }
            Self::WriteBack(offset, bytes) => {
                let file = fs.open_file(fs.stat(path).await?.inode.into()).await?;
                file.write(*offset as u64, bytes.clone()).await?;
                file.flush().await.map(drop)
            }
            Self::Grow(size) => fs.truncate(path, *size as u64).await.map(drop),
            Self::Sync => writer.sync().await,
        }
    }

    fn apply(&self, state: &State) -> State {
        let mut file = FileModel::new(state.clone()?);
        match self {
            Self::Flush(bytes) | Self::Record(bytes) => file.content.extend(bytes),
            Self::Overwrite(offset, bytes) | Self::WriteBack(offset, bytes) => {
                file.write(*offset, bytes)
            }
            Self::Grow(size) => file.content.resize(*size, 0),
            Self::Sync => {}
        }
        Some(file.content)
    }
}

impl Expectation {
    fn record(&mut self, step: &Step, has_succeeded: bool, models: &Models) {
        let before = self.clone();
        let apply = |states: &[State]| Vec::from_iter(states.iter().map(|it| step.apply(it)));
        self.current = apply(&before.current);
        // The file may have been shortened before the step.
        let is_cut = models.may_have_lost_since(self.since);
        self.fallbacks = match is_cut || !has_succeeded {
            true => apply(&before.fallbacks),
            false => Vec::new(),
        };
        if !has_succeeded {
            self.allow(&before);
        } else if matches!(step, Step::Flush(_)) {
            self.fallbacks.extend(before.fallbacks);
            self.fallbacks.extend(before.current);
        } else if !is_cut {
            self.since = models.power_loss_count();
        }
    }

    fn allow(&mut self, other: &Self) {
        self.current.extend_from_slice(&other.current);
        self.fallbacks.extend_from_slice(&other.fallbacks);
        self.since = self.since.min(other.since);
    }

    fn size(&self) -> usize {
        self.current[0].as_ref().map_or(0, Vec::len)
    }
}

/// Draws a power loss of all machines, counted from the start of the faults.
pub(crate) fn draw_cut(rng: &mut StdRng, window: Duration) -> [(Duration, Fault); 2] {
    let at = window.mul_f64(rng.random_range(0.1..0.9));
    let pause = Duration::from_millis(rng.random_range(50..800));
    [
        (at, Fault::StopAll(Stop::PowerLoss)),
        (at + pause, Fault::StartAll),
    ]
}

pub(crate) async fn write(
    config: ClusterConfig,
    models: Models,
    mut rng: StdRng,
    stop: Rc<Cell<bool>>,
) -> anyhow::Result<()> {
    let fs = connect(&config, 10).await?;
    for number in (0..).take_while(|_| !stop.get()) {
        let mut file = create(&fs, &models, &mut rng, format!("/log-{number}")).await;
        let mut target = create(&fs, &models, &mut rng, format!("/target-{number}")).await;
        if file.current.len() + target.current.len() == 2
            && change(&fs, &models, &mut rng, &mut file).await
            && rng.random_bool(0.5)
        {
            replace(&fs, &models, rng.random(), &mut file, &mut target).await;
        }
        models.expectations.borrow_mut().extend([file, target]);
    }
    // Faults may have ended the session.
    let _ = fs.close().await;
    Ok(())
}

async fn create(fs: &FileSystem, models: &Models, rng: &mut StdRng, path: String) -> Expectation {
    sleep(Duration::from_millis(10)).await;
    let bytes = content(rng.random(), 3_000);
    let mut current = vec![Some(bytes.to_vec())];
    let created = fs.write_file(&path, bytes, &Default::default()).await;
    current.extend(created.is_err().then_some(None));
    Expectation {
        path,
        current,
        fallbacks: Vec::new(),
        since: models.power_loss_count(),
    }
}

/// Returns whether the file's state is still known. The file is never closed.
async fn change(
    fs: &FileSystem,
    models: &Models,
    rng: &mut StdRng,
    file: &mut Expectation,
) -> bool {
    let Ok(mut writer) = fs.open_append(&file.path).await else {
        return false;
    };
    for _ in 0..rng.random_range(1..20) {
        sleep(Duration::from_millis(rng.random_range(0..60))).await;
        let step = Step::draw(rng, file.size());
        let result = step.run(fs, &file.path, &mut writer).await;
        file.record(&step, result.is_ok(), models);
        if result.is_err() || models.may_have_lost_since(file.since) {
            return false;
        }
    }
    true
}

/// Gives `target` the content of `file`, which is at least as long, by a rename or a clone.
async fn replace(
    fs: &FileSystem,
    models: &Models,
    renames: bool,
    file: &mut Expectation,
    target: &mut Expectation,
) {
    let (from, to) = (&file.path, &target.path);
    let has_succeeded = match renames {
        true => fs.rename(from, to, RenameMode::Replace).await.is_ok(),
        false => fs
            .clone_range(from, 0, file.size() as u64, to, 0)
            .await
            .is_ok(),
    };
    file.record(&Step::Sync, has_succeeded, models);
    if has_succeeded {
        target.current.clear();
    }
    target.allow(file);
    if renames {
        file.current.retain(|_| !has_succeeded);
        file.current.push(None);
    }
}

pub(crate) async fn check(verifier: &Verifier) -> anyhow::Result<()> {
    let expectations = verifier.models.expectations.borrow().clone();
    for expected in expectations {
        let path = &expected.path;
        let read = || async {
            match verifier.fs.read_file(path).await {
                Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
                read => read.map(|it| Some(it.to_vec())),
            }
        };
        let found = verifier.patiently(path, read).await?;
        if !expected.current.contains(&found) {
            ensure!(
                verifier.models.may_have_lost_since(expected.since)
                    && expected.fallbacks.contains(&found),
                "I1: {path}, with {:?} bytes, is in no state that it had since its last sync",
                found.map(|it| it.len())
            );
            verifier.trace.tally("files shortened");
        }
    }
    Ok(())
}
