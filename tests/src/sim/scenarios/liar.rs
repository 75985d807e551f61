//! A client that claims bytes that are not its own, or not there at all. The namenode believes nothing that it cannot check,
//! and what others wrote stays as it is.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use cairn_client::{ClusterConfig, FileSystem};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{
    AllocateChunk, ChunkGrant, Commit, CommitExtent, CommitPlace, OperationKind, OutcomeKind,
    ReturnChunk, SealChunk,
};
use cairn_protocol::messages::session::{
    MutateReply, MutateRequest, OpenSessionReply, OpenSessionRequest,
};
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers, RpcError};
use cairn_protocol::{ErrorCode, Method};

use super::replicas::{flush, lose_the_end, write};
use super::stage::Stage;
use crate::sim::cluster::connect;
use crate::sim::trace::Trace;
use crate::sim::workload::RECORDS;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Speaks the protocol itself, so that it can say anything.
pub(super) struct Liar {
    peers: Peers,
    leader: String,
    session: u64,
    sequence: u64,
    trace: Trace,
}

impl Liar {
    pub(super) async fn new(fs: &FileSystem, trace: Trace) -> anyhow::Result<Self> {
        let status = fs.status().await?;
        let leader = status
            .namenodes
            .into_iter()
            .find(|one| one.namenode == status.leader);
        let leader = leader.context("nobody leads")?.address;
        let peers = Peers::new(
            Hello::new("client", Some(fs.cluster_id()), 0),
            ConnectionOptions::default(),
        );
        let open = OpenSessionRequest {
            client_name: "liar".to_owned(),
            nonce: u128::from(trace.now_ms()).to_be_bytes().to_vec(),
            ..OpenSessionRequest::default()
        };
        let (reply, _) = peers
            .call_typed::<OpenSessionReply>(
                &leader,
                Method::OpenSession.into(),
                &open,
                Bytes::new(),
                TIMEOUT,
            )
            .await?;
        Ok(Self {
            peers,
            leader,
            session: reply.session,
            sequence: 0,
            trace,
        })
    }

    pub(super) async fn say(
        &mut self,
        kind: OperationKind,
    ) -> Result<Option<OutcomeKind>, RpcError> {
        self.sequence += 1;
        let request = MutateRequest {
            session: self.session,
            sequence: self.sequence,
            lowest_unanswered: self.sequence,
            caller: Caller::default(),
            operation: Some(kind.into()),
            handles: Vec::new(),
            ..MutateRequest::default()
        };
        let method = Method::Mutate.into();
        let (reply, _) = self
            .peers
            .call_typed::<MutateReply>(&self.leader, method, &request, Bytes::new(), TIMEOUT)
            .await?;
        Ok(reply.outcome.and_then(|outcome| outcome.kind))
    }

    /// One of its own, or one in which others have bytes.
    pub(super) async fn chunk(&mut self, whole: bool) -> anyhow::Result<ChunkGrant> {
        let allocate = AllocateChunk {
            replication: 3,
            whole,
            ..AllocateChunk::default()
        };
        match self.say(OperationKind::AllocateChunk(allocate)).await? {
            Some(OutcomeKind::Chunk(grant)) => Ok(grant),
            other => bail!("no chunk but {other:?}"),
        }
    }

    /// Says something that must be refused. Fails if nobody decides.
    async fn lie(&mut self, what: &str, kind: OperationKind) -> anyhow::Result<()> {
        match self.say(kind).await {
            Err(error) if error.code().is_retryable() => bail!("{what}: {error}"),
            Err(error) if error.code() != ErrorCode::Internal => {
                self.trace.event(format!("liar: {what}: {error}"))
            }
            other => self
                .trace
                .violation(format!("{what} was answered with {other:?}")),
        }
        Ok(())
    }
}

/// Lies again and again about the chunks of what all clients of a seed append to, while its faults happen.
pub(crate) async fn keep_lying(
    config: ClusterConfig,
    trace: Trace,
    stop: Rc<Cell<bool>>,
) -> anyhow::Result<()> {
    let fs = connect(&config, 10).await?;
    while !stop.get() {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let round = async {
            let mut liar = Liar::new(&fs, trace.clone()).await?;
            lie_in_commits(&fs, &mut liar, RECORDS, RECORDS).await?;
            lie_in_seals(&fs, &mut liar, RECORDS).await
        };
        if let Err(error) = round.await {
            trace.event(format!("liar: interrupted: {error}"));
        }
    }
    Ok(())
}

fn commit(path: &str, extent: CommitExtent) -> OperationKind {
    OperationKind::Commit(Commit {
        location: Location::path(path.as_bytes()),
        extents: vec![extent],
        place: CommitPlace::At as i32,
        ..Commit::default()
    })
}

pub(super) fn lies(stage: &mut Stage) -> anyhow::Result<()> {
    write(stage, "/c0/victim", 1, 30_000)?;
    let trace = stage.cluster.trace.clone();
    stage.act(move |fs| async move {
        fs.create("/c0/loot", 0o644, Default::default()).await?;
        let mut liar = Liar::new(&fs, trace).await?;
        lie_in_commits(&fs, &mut liar, "/c0/victim", "/c0/loot").await?;
        lie_in_seals(&fs, &mut liar, "/c0/victim").await?;
        write_honestly(&fs).await?;
        ensure!(
            fs.stat("/c0/loot").await?.size == 0,
            "a lie became part of a file"
        );
        Ok(())
    })?;
    stage.expect("/c0/loot", &[]);
    stage.pass(4_000)?;
    stage.finish()
}

/// A lie that nobody can see through: bytes in its own part of a chunk, which it has never written, and which it says to be on all
/// disks. It loses them, and nobody else loses anything: what lies below was flushed by a neighbour, who syncs it now.
pub(super) fn claims_what_it_never_wrote(stage: &mut Stage) -> anyhow::Result<()> {
    let neighbour = flush(stage, "/c0/neighbour", 1, 30_000)?;
    // Its chunk waits for its next writer.
    stage.pass(200)?;
    let trace = stage.cluster.trace.clone();
    let shared = stage.chunk_of("/c0/neighbour")?;
    stage.act(move |fs| async move {
        fs.create("/c0/claimed", 0o644, Default::default()).await?;
        let mut liar = Liar::new(&fs, trace).await?;
        let grant = liar.chunk(false).await?;
        ensure!(grant.chunk == shared.0, "it has a chunk to itself");
        let claim = CommitExtent {
            chunk: grant.chunk,
            epoch: grant.epoch,
            offset_in_chunk: grant.start,
            length: 10_000,
            synced: true,
            ..CommitExtent::default()
        };
        liar.say(commit("/c0/claimed", claim)).await?;
        fs.sync("/c0/neighbour").await?;
        Ok(())
    })?;
    stage.expect("/c0/neighbour", &neighbour);
    lose_the_end(stage, ("/c0/neighbour", neighbour), "/c0/claimed")
}

async fn lie_in_commits(
    fs: &FileSystem,
    liar: &mut Liar,
    victim: &str,
    loot: &str,
) -> anyhow::Result<()> {
    let located = fs.extents(victim, 0, 30_000).await?;
    let Some(theirs) = located.chunks.first() else {
        bail!("the victim has no chunk")
    };
    let honest = CommitExtent {
        chunk: theirs.chunk,
        epoch: theirs.epoch,
        length: 1_000,
        ..CommitExtent::default()
    };
    liar.lie("a commit of a neighbour's bytes", commit(loot, honest))
        .await?;
    let later = CommitExtent {
        epoch: theirs.epoch + 1,
        ..honest
    };
    liar.lie("a commit at an epoch to come", commit(loot, later))
        .await?;
    let nowhere = CommitExtent {
        chunk: 1 << 40,
        ..honest
    };
    liar.lie(
        "a commit of a chunk that does not exist",
        commit(loot, nowhere),
    )
    .await?;
    let grant = liar.chunk(true).await?;
    let own = CommitExtent {
        chunk: grant.chunk,
        epoch: grant.epoch,
        length: 10,
        ..honest
    };
    let beyond = CommitExtent {
        offset_in_chunk: grant.capacity,
        ..own
    };
    liar.lie("a commit beyond the chunk's end", commit(loot, beyond))
        .await?;
    let overflow = CommitExtent {
        offset_in_chunk: u64::MAX - 5,
        ..own
    };
    liar.lie("a commit that overflows", commit(loot, overflow))
        .await?;
    let empty = CommitExtent { length: 0, ..own };
    liar.lie("a commit of nothing", commit(loot, empty)).await?;
    let old = CommitExtent {
        epoch: grant.epoch.wrapping_sub(1),
        ..own
    };
    liar.lie("a commit at an epoch that is over", commit(loot, old))
        .await?;
    liar.lie("an overwrite that no replica can sync", commit(loot, own))
        .await
}

/// Claims about replicas and lengths in chunks, its own and others'.
async fn lie_in_seals(fs: &FileSystem, liar: &mut Liar, victim: &str) -> anyhow::Result<()> {
    let located = fs.extents(victim, 0, 30_000).await?;
    let Some(theirs) = located.chunks.first() else {
        bail!("the victim has no chunk")
    };
    let seal = SealChunk {
        chunk: theirs.chunk,
        epoch: theirs.epoch,
        failed: theirs.datanodes.clone(),
    };
    let seal = OperationKind::SealChunk(seal);
    if victim == RECORDS {
        // Its writer may seal it at any moment, and to seal it once more is granted to anybody: that changes nothing.
        let _ = liar.say(seal).await;
    } else {
        liar.lie("a seal of somebody else's chunk", seal).await?;
    }
    let back = ReturnChunk {
        chunk: theirs.chunk,
        epoch: theirs.epoch,
        length: 5,
    };
    liar.lie(
        "a return of somebody else's chunk",
        OperationKind::ReturnChunk(back),
    )
    .await?;
    // Its own chunk, of which it says that it is longer than its replicas are, so that the next writer starts too far on.
    let grant = liar.chunk(true).await?;
    let back = ReturnChunk {
        chunk: grant.chunk,
        epoch: grant.epoch,
        length: grant.capacity / 2,
    };
    let _ = liar.say(OperationKind::ReturnChunk(back)).await;
    // And one whose replicas it says have all failed.
    let grant = liar.chunk(true).await?;
    let failed = grant
        .targets
        .iter()
        .map(|target| target.datanode.datanode)
        .collect();
    let seal = SealChunk {
        chunk: grant.chunk,
        epoch: grant.epoch,
        failed,
    };
    let _ = liar.say(OperationKind::SealChunk(seal)).await;
    Ok(())
}

/// Into the chunks that were lied about.
async fn write_honestly(fs: &FileSystem) -> anyhow::Result<()> {
    for number in 0..3 {
        let path = format!("/c0/honest-{number}");
        fs.write_file(
            path.as_str(),
            Bytes::from(path.clone()),
            &Default::default(),
        )
        .await?;
        ensure!(
            fs.read_file(path.as_str()).await? == path.as_bytes(),
            "{path} differs"
        );
        fs.unlink(path.as_str()).await?;
    }
    Ok(())
}
