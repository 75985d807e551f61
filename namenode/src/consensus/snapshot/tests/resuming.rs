//! Transfers by file that are interrupted, repeated or damaged.

use cairn_protocol::ErrorCode;
use tempfile::TempDir;

use super::*;
use crate::consensus::incoming::decode_body;
use crate::consensus::network::encode_body;
use crate::consensus::snapshot::staging::{Staging, StepOutcome};
use crate::consensus::snapshot::step::{Action, Inventory, Manifest, Presence, Step};

struct Follower {
    state: Arc<State>,
    staging: Staging,
    sent: Snapshot,
    manifest: Manifest,
    term: u64,
    _directory: TempDir,
}

impl Follower {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let sent = snapshot_of(&directory.path().join("leader"), log_id(2, 20)).await;
        Self {
            state: Arc::new(open(Arc::new(RealDisk), &directory.path().join("follower"))),
            staging: Staging::default(),
            manifest: Manifest::from_iter(list_files(&sent.snapshot.directory).unwrap()),
            sent,
            term: 2,
            _directory: directory,
        }
    }

    fn step(&mut self, action: Action, payload: &[u8]) -> Result<StepOutcome, ErrorCode> {
        let step = Step {
            vote: vote(self.term),
            meta: self.sent.meta.clone(),
            action,
        };
        self.staging
            .apply(&self.state, step, payload)
            .map_err(|error| error.code())
    }

    fn call(&mut self, action: Action, payload: &[u8]) -> Result<Bytes, ErrorCode> {
        match self.step(action, payload)? {
            StepOutcome::Reply(body) => Ok(body),
            StepOutcome::Install(_) => panic!("the snapshot is not complete"),
        }
    }

    fn begin(&mut self) -> Result<Inventory, ErrorCode> {
        let reply = self.call(Action::Begin, &encode_body(&self.manifest).unwrap())?;
        Ok(decode_body(&reply).unwrap())
    }

    fn original(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.sent.snapshot.directory.join(name)).unwrap()
    }

    fn write(&mut self, name: &str, offset: u64, piece: &[u8]) -> Result<Bytes, ErrorCode> {
        let file = name.to_owned();
        self.call(Action::Write { file, offset }, piece)
    }

    fn verify(&mut self, name: &str) -> bool {
        let (file, crc32c) = (name.to_owned(), crc32c(&self.original(name)));
        decode_body(&self.call(Action::Verify { file, crc32c }, &[]).unwrap()).unwrap()
    }

    fn send(&mut self, name: &str) {
        self.write(name, 0, &self.original(name)).unwrap();
        assert!(self.verify(name));
    }
}

#[tokio::test]
async fn a_transfer_that_is_interrupted_after_every_file_completes() {
    let mut follower = Follower::new().await;
    let mut expected = Inventory::new();
    for name in follower.manifest.clone().into_keys() {
        assert_eq!(follower.begin().unwrap(), expected);
        assert_eq!(
            follower.call(Action::Install, &[]),
            Err(ErrorCode::Unavailable)
        );
        follower.send(&name);
        expected.insert(name, Presence::Verified);
    }
    follower.write("CURRENT", 0, b"late").unwrap();
    let Ok(StepOutcome::Install(complete)) = follower.step(Action::Install, &[]) else {
        panic!("every file was sent");
    };
    install(&follower.state, &complete.meta, complete.snapshot)
        .await
        .unwrap();
    assert_eq!(content(&follower.state), 20);
}

#[tokio::test]
async fn a_file_from_another_transfer_counts_only_if_its_content_matches() {
    let mut follower = Follower::new().await;
    follower.begin().unwrap();
    follower.send("CURRENT");
    for is_intact in [true, false] {
        follower.term += 1;
        assert_eq!(
            follower.write("CURRENT", 0, b"x"),
            Err(ErrorCode::Unavailable)
        );
        assert_eq!(follower.begin().unwrap()["CURRENT"], Presence::Unverified);
        if !is_intact {
            follower.write("CURRENT", 0, b"x").unwrap();
        }
        assert_eq!(follower.verify("CURRENT"), is_intact);
    }
    assert!(follower.begin().unwrap().is_empty());
}

#[tokio::test]
async fn a_step_stays_within_the_announced_files() {
    let mut follower = Follower::new().await;
    follower.begin().unwrap();
    for (name, offset) in [("../a", 0), ("other", 0), ("CURRENT", u64::MAX)] {
        assert_eq!(
            follower.write(name, offset, b"x"),
            Err(ErrorCode::Malformed)
        );
    }
    follower.manifest.insert("../a".to_owned(), 1);
    assert_eq!(follower.begin(), Err(ErrorCode::Malformed));
}
