//! What scenarios look at to be sure that what they are named for has happened.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use cairn_namenode::consensus::state::State;
use cairn_namenode::store::Read;
use cairn_namenode::store::records::ChunkRecord;
use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::query::{Extents, QueryKind, QueryResult};
use futures::FutureExt;

use super::stage::Stage;
use crate::sim::stripes::chunks;

/// A replica as it lies on a datanode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Replica {
    pub(super) chunk: ChunkId,
    pub(super) datanode: DatanodeId,
    /// Which life of it.
    pub(super) incarnation: u64,
    pub(super) length: u64,
}

impl Replica {
    /// Whether the cluster relies on it.
    pub(super) fn is_listed(&self, record: &ChunkRecord) -> bool {
        let mut listed = record.replicas.iter();
        listed.any(|it| (it.datanode, it.incarnation) == (self.datanode.0, self.incarnation))
    }
}

impl Stage {
    /// Something of what a namenode has applied.
    pub(super) fn state_of<T>(
        &self,
        namenode: usize,
        look: impl FnOnce(&State) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let running = self.cluster.namenodes[namenode].running.borrow();
        let running = running.as_ref().context("the namenode runs")?;
        look(running.node.group().state())
    }

    /// All chunks as the leader knows them.
    pub(super) fn chunks(&mut self) -> anyhow::Result<BTreeMap<ChunkId, ChunkRecord>> {
        let leader = self.leader()?;
        self.state_of(leader, |state| chunks(&state.store()))
    }

    /// The chunk that a file of one chunk uses, as the leader knows it.
    pub(super) fn chunk_of(&mut self, path: &str) -> anyhow::Result<ChunkId> {
        let leader = self.leader()?;
        let query = QueryKind::Extents(Extents {
            location: Location::path(path),
            length: u64::MAX,
            ..Extents::default()
        });
        self.state_of(leader, |state| {
            let store = state.store();
            match cairn_namenode::namespace::query(&store.snapshot(), &Caller::default(), &query) {
                Ok(QueryResult::LocatedExtents(located)) => match &located.chunks[..] {
                    [chunk] => Ok(ChunkId(chunk.chunk)),
                    chunks => bail!("{path} uses {} chunks", chunks.len()),
                },
                other => bail!("{path}: {other:?}"),
            }
        })
    }

    /// How many inode numbers a namenode knows to have been given out.
    pub(super) fn inodes_given(&self, namenode: usize) -> anyhow::Result<u64> {
        self.state_of(namenode, |state| {
            let store = state.store();
            Ok(store.snapshot().cluster_record()?.next_inode)
        })
    }

    /// Entries that a leader has in its log and could not commit.
    pub(super) fn unfinished(&self, namenode: usize) -> anyhow::Result<u64> {
        let running = self.cluster.namenodes[namenode].running.borrow();
        let group = running.as_ref().context("the namenode runs")?.node.group();
        let mut members = group.members().into_iter();
        let own = members.find(|member| member.id == group.id());
        let written = own.and_then(|own| own.matched_index);
        let applied = group.state().applied_log_id();
        let applied = applied.map_or(0, |log_id| log_id.index);
        Ok(written.context("it leads")?.saturating_sub(applied))
    }

    /// Replicas with something in them on a datanode that runs, as it knows them.
    pub(super) fn replicas_on(&self, datanode: usize) -> anyhow::Result<Vec<Replica>> {
        let running = self.cluster.datanodes[datanode].running.borrow();
        let running = running.as_ref().context("the datanode runs")?;
        let id = running.registered().now_or_never();
        let id = id.context("the datanode has registered")?;
        let replicas = running.store().list().into_iter();
        let replicas = replicas.filter(|info| info.length > 0).map(|info| Replica {
            chunk: info.chunk,
            datanode: id,
            incarnation: info.incarnation.0,
            length: info.length,
        });
        Ok(replicas.collect())
    }

    /// A replica that is not listed any more: its chunk has others, and this life of it is over where it lay.
    pub(super) fn was_replaced(&mut self, datanode: usize, old: Replica) -> anyhow::Result<()> {
        let chunks = self.chunks()?;
        let record = chunks.get(&old.chunk).context("the chunk is still there")?;
        ensure!(!old.is_listed(record), "{old:?} counts: {record:?}");
        ensure!(
            record.replicas.len() as u64 == u64::from(record.replication),
            "nothing took the place of {old:?}: {record:?}"
        );
        let left = self.replicas_on(datanode)?;
        let same = |it: &&Replica| (it.chunk, it.incarnation) == (old.chunk, old.incarnation);
        let left = left.iter().find(same);
        ensure!(left.is_none(), "{left:?} is still there");
        Ok(())
    }
}
