//! Moves a session, with its locks, to another process of the same user.

use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::messages::lock::LockSpace;
use tokio::sync::SemaphorePermit;

use super::lease::Session;
use super::{MUTATIONS_MAX, Sessions};
use crate::boot_time::Moment;
use crate::error::{Result, Subject};
use crate::mutex::lock;

/// What the next process needs to continue a session.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SessionRecord {
    /// 0 if there is no session.
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    last_sequence: u64,
    #[prost(message, repeated, tag = "3")]
    owners: Vec<OwnerRecord>,
}

/// An owner of locks on one file.
#[derive(Clone, PartialEq, prost::Message)]
struct OwnerRecord {
    #[prost(uint64, tag = "1")]
    inode: u64,
    #[prost(bool, tag = "2")]
    is_flock: bool,
    #[prost(uint64, tag = "3")]
    owner: u64,
    /// `None` if the locks are lost.
    #[prost(uint64, optional, tag = "4")]
    session: Option<u64>,
}

/// Keeps a client from sending mutations until it is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub struct FrozenSession<'a> {
    sessions: &'a Sessions,
    turns: SemaphorePermit<'a>,
}

impl FrozenSession<'_> {
    /// Leaves the session to the other process. This client never mutates or renews it again.
    pub fn abandon(self) {
        self.turns.forget();
        lock(&self.sessions.keep_alive).abort_all();
        *lock(&self.sessions.current) = None;
    }
}

impl Sessions {
    /// Returns `None` while a mutation is in flight.
    pub(crate) fn freeze(&self) -> Option<(FrozenSession<'_>, SessionRecord)> {
        let turns = self.turns.try_acquire_many(MUTATIONS_MAX as u32).ok()?;
        let (id, last_sequence) = self
            .current()
            .map_or((0, 0), |it| (it.id, lock(&it.state).last_sequence));
        let owners = self
            .held
            .all()
            .into_iter()
            .map(|((inode, space, owner), session)| OwnerRecord {
                inode,
                is_flock: space == LockSpace::Flock,
                owner,
                session,
            });
        let record = SessionRecord {
            id,
            last_sequence,
            owners: owners.collect(),
        };
        Some((
            FrozenSession {
                sessions: self,
                turns,
            },
            record,
        ))
    }

    /// Continues a session. If it has ended, its locks count as lost.
    pub(crate) async fn resume(&self, record: &SessionRecord) -> Result<()> {
        for it in &record.owners {
            let space = if it.is_flock {
                LockSpace::Flock
            } else {
                LockSpace::Posix
            };
            match it.session {
                Some(session) => self.held.hold((it.inode, space, it.owner), session),
                None => self.held.lose((it.inode, space, it.owner)),
            }
        }
        let session = Arc::new(Session::new(record.id, Moment::now(), Duration::ZERO));
        lock(&session.state).last_sequence = record.last_sequence;
        let patience = self.namenode.timeouts().patience;
        if record.id != 0 && self.revive(&Subject::Cluster, &session, patience).await? {
            self.install(session);
        }
        Ok(())
    }
}
