//! Linearizable reads share their rounds: all that wait when a round begins are answered by it. One round asks a quorum
//! whether this member still leads; who arrives while it runs waits for the next one, because only a round that began after a read
//! was asked for proves anything to it. Under a lease (see `lease`) a recent answer of a quorum stands for a new one.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::rpc::RpcError;
use futures::FutureExt;
use openraft::LinearizerOption;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::group::RaftHandle;
use super::proposer::not_leader;
use super::term_check::TermCheck;

/// Reads that wait for their round; beyond this callers wait to join.
const QUEUE_MAX: usize = 8192;

/// A round that takes longer is given up, so that those behind it get a fresh one.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// After this long without an answer to the term check, the library asks all followers.
const HEDGE_AFTER: Duration = Duration::from_millis(20);

/// How long only the library is asked after that, so that a dead follower delays few reads.
const CHECK_PAUSE: Duration = Duration::from_millis(500);

type Answer = oneshot::Sender<Result<u64, RpcError>>;

/// A moment, expressed as the number of rounds that had begun by then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadMark(u64);

#[derive(Default)]
struct Rounds {
    begun: ReadMark,
    /// The moment before the last successful round began, and that round's read index.
    confirmed: Option<(ReadMark, u64)>,
}

impl Rounds {
    fn begin(&mut self) -> ReadMark {
        let before = self.begun;
        self.begun.0 += 1;
        before
    }

    fn index_since(&self, mark: ReadMark) -> Option<u64> {
        self.confirmed.filter(|it| it.0 >= mark).map(|it| it.1)
    }
}

fn lock(rounds: &Mutex<Rounds>) -> MutexGuard<'_, Rounds> {
    rounds.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asks for read indexes. Cheap to clone.
#[derive(Clone)]
pub(super) struct ReaderHandle {
    queue: mpsc::Sender<Answer>,
    rounds: Arc<Mutex<Rounds>>,
}

impl ReaderHandle {
    pub fn mark(&self) -> ReadMark {
        lock(&self.rounds).begun
    }

    /// The read index of a round that began after `mark`, if one has succeeded.
    pub fn index_since(&self, mark: ReadMark) -> Option<u64> {
        lock(&self.rounds).index_since(mark)
    }

    /// An index that a read must have applied to reflect all that was acknowledged before the call. Cancel-safe.
    pub async fn read_index(&self) -> Result<u64, RpcError> {
        let gone = || RpcError::new(ErrorCode::Unavailable, "namenode is shutting down");
        let (answer, answered) = oneshot::channel();
        self.queue.send(answer).await.map_err(|_| gone())?;
        answered.await.map_err(|_| gone())?
    }
}

/// Runs the rounds.
pub(super) struct Reader {
    check: TermCheck,
    /// Selects the followers of the check, and advances when they fail it.
    turn: usize,
    paused_until: Instant,
    lease: Duration,
    queue: mpsc::Receiver<Answer>,
    rounds: Arc<Mutex<Rounds>>,
}

impl Reader {
    pub fn new(check: TermCheck, lease: Duration) -> (Self, ReaderHandle) {
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let handle = ReaderHandle {
            queue: sender,
            rounds: Arc::default(),
        };
        let rounds = handle.rounds.clone();
        (
            Self {
                check,
                turn: 0,
                paused_until: Instant::now(),
                lease,
                queue,
                rounds,
            },
            handle,
        )
    }

    async fn confirm(&mut self) -> Result<u64, RpcError> {
        let library = round(&self.check.raft, self.lease);
        if !self.lease.is_zero() || Instant::now() < self.paused_until {
            return library.await;
        }
        let mut check = pin!(self.check.read_index(self.turn).fuse());
        if let Ok(Some(index)) = tokio::time::timeout(HEDGE_AFTER, &mut check).await {
            return Ok(index);
        }
        self.turn = self.turn.wrapping_add(1);
        self.paused_until = Instant::now() + CHECK_PAUSE;
        tokio::select! {
            biased;
            Some(index) = check => Ok(index),
            result = library => result,
        }
    }

    /// Runs until `stop` is cancelled.
    pub async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let mut waiting = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                taken = self.queue.recv_many(&mut waiting, QUEUE_MAX) => if taken == 0 {
                    return Ok(());
                },
            }
            let mark = lock(&self.rounds).begin();
            let index = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                index = self.confirm() => index,
            };
            if let Ok(index) = index {
                lock(&self.rounds).confirmed = Some((mark, index));
            }
            for answer in waiting.drain(..) {
                // Who does not wait any more does not mind.
                let _ = answer.send(index.clone());
            }
        }
    }
}

async fn round(raft: &RaftHandle, lease: Duration) -> Result<u64, RpcError> {
    let no_quorum = || RpcError::new(ErrorCode::Unavailable, "no quorum of namenodes answers");
    let asked = raft.get_read_linearizer(LinearizerOption::new(Some(lease), true));
    let Ok(answer) = tokio::time::timeout(ROUND_TIMEOUT, asked).await else {
        return Err(no_quorum());
    };
    match answer {
        Ok(linearizer) => Ok(linearizer.read_log_id().log_id().index),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            Err(not_leader(&forward))
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(no_quorum()),
        Err(error) => Err(RpcError::new(ErrorCode::Unavailable, error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::Rounds;

    #[test]
    fn a_round_confirms_only_marks_from_before_it_began() {
        let mut rounds = Rounds::default();
        let before = rounds.begun;
        let round = rounds.begin();
        let during = rounds.begun;
        assert_eq!(rounds.index_since(before), None);
        rounds.confirmed = Some((round, 7));
        assert_eq!(rounds.index_since(before), Some(7));
        assert_eq!(rounds.index_since(during), None);
    }
}
