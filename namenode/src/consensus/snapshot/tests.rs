//! Snapshots that arrive: whatever comes, and whenever the process ends, the state is the old one or the new one as a whole, and
//! the log begins where it ends.

mod resuming;
mod sending;
mod stopping;
mod stopping_disk;
mod together;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_daemon::disk::{Disk, RealDisk};
use cairn_protocol::checksum::crc32c;
use cairn_protocol::rpc::RpcError;

use super::step::{Action, Manifest, Step};
use super::{Receiver, StepOutcome, build, install, list_files};
use crate::consensus::network::encode_body;
use crate::consensus::state::State;
use crate::consensus::state_machine::{Snapshot, encode_applied};
use crate::consensus::types::{LeaderId, LogId, Membership, NodeId, StoredMembership, Vote};
use crate::store::{Read, StoreOptions};

const LEADER: NodeId = 9;

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

fn vote(term: u64) -> Vote {
    Vote {
        leader_id: LeaderId {
            term,
            voted_for: LEADER,
        },
        committed: true,
    }
}

fn open(disk: Arc<dyn Disk>, directory: &Path) -> State {
    State::open(disk, directory, StoreOptions::small()).unwrap()
}

/// A state as after this entry: every number in it is the entry's index.
fn fill(state: &State, reached: LogId) {
    let members = Membership::new_with_defaults(vec![[LEADER].into()], [LEADER]);
    let members = StoredMembership::new(Some(log_id(1, 0)), members);
    let store = state.store();
    let mut txn = store.begin();
    txn.cluster_mut().file_count = reached.index;
    txn.cluster_mut().chunk_count = reached.index;
    txn.commit(encode_applied(reached, &members).unwrap())
        .unwrap();
    state.advance(reached, members, Vec::new(), Vec::new());
}

/// Index of the entry that all of the state is as after.
fn content(state: &State) -> u64 {
    let cluster = state.store().snapshot().cluster_record().unwrap();
    assert_eq!(cluster.file_count, cluster.chunk_count);
    let applied = state.applied_log_id().map_or(0, |log_id| log_id.index);
    assert_eq!(cluster.file_count, applied);
    applied
}

/// What a leader has to send.
async fn snapshot_of(directory: &Path, reached: LogId) -> Snapshot {
    let state = Arc::new(open(Arc::new(RealDisk), directory));
    fill(&state, reached);
    build(&state).await.unwrap()
}

/// A whole transfer, with one piece for each file.
fn steps_of(snapshot: &Snapshot) -> Vec<(Step, Bytes)> {
    let directory = &snapshot.snapshot.directory;
    let manifest = Manifest::from_iter(list_files(directory).unwrap());
    let mut actions = vec![(Action::Begin, encode_body(&manifest).unwrap())];
    for file in manifest.into_keys() {
        let bytes = Bytes::from(std::fs::read(directory.join(&file)).unwrap());
        let verify = Action::Verify {
            file: file.clone(),
            crc32c: crc32c(&bytes),
        };
        actions.push((Action::Write { file, offset: 0 }, bytes));
        actions.push((verify, Bytes::new()));
    }
    actions.push((Action::Install, Bytes::new()));
    let step = |action| Step {
        vote: vote(2),
        meta: snapshot.meta.clone(),
        action,
    };
    Vec::from_iter(actions.into_iter().map(|it| (step(it.0), it.1)))
}

async fn receive_and_install(state: &Arc<State>, steps: &[(Step, Bytes)]) -> anyhow::Result<()> {
    let mut receiver = Receiver::default();
    for (step, payload) in steps {
        let outcome = receiver.step(state, step.clone(), payload.clone()).await?;
        if let StepOutcome::Install(Snapshot { meta, snapshot }) = outcome {
            install(state, &meta, snapshot).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_snapshot_that_is_not_the_announced_state_is_not_installed() {
    let directory = tempfile::tempdir().unwrap();
    let mut snapshot = snapshot_of(&directory.path().join("leader"), log_id(2, 20)).await;
    let state = Arc::new(open(Arc::new(RealDisk), &directory.path().join("member")));
    fill(&state, log_id(1, 5));
    let whole = steps_of(&snapshot);
    snapshot.meta.last_log_id = Some(log_id(2, 21));
    let misplaced = steps_of(&snapshot);
    snapshot.meta.last_log_id = Some(log_id(2, 20));
    std::fs::remove_file(snapshot.snapshot.directory.join("CURRENT")).unwrap();
    for wrong in [misplaced, steps_of(&snapshot)] {
        let error = receive_and_install(&state, &wrong).await.unwrap_err();
        let code = error.downcast::<RpcError>().unwrap().code();
        assert_eq!(code, cairn_protocol::ErrorCode::ChecksumMismatch);
        assert_eq!(content(&state), 5);
    }
    receive_and_install(&state, &whole).await.unwrap();
    assert_eq!(content(&state), 20);
}
