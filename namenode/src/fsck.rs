//! Consistency checks in pages: the invariants over the tables, and whether every committed byte has a live replica.

mod names;

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::{ChunkId, DatanodeId, Incarnation};
use cairn_protocol::messages::admin::{FsckProblem, FsckReply};
use cairn_protocol::rpc::RpcError;
use cairn_protocol::{ErrorCode, Failure};

use self::names::FileName;
use crate::namespace::invariants;
use crate::store::records::{ChunkRecord, ChunkState};
use crate::store::{Read, StoreError, chunk, chunk_use};

/// Records of one page unless the caller says otherwise, and at most.
const LIMIT_DEFAULT: u32 = 10_000;
const LIMIT_MAX: u32 = 100_000;

/// Problems after which a page ends: each may have cost a look through a directory.
const PROBLEMS_MAX: usize = 1_000;
/// Files of one chunk that are named.
const FILES_MAX: usize = 1_000;

/// Which pass a cursor belongs to: its first byte.
const PASS_INVARIANTS: u8 = 1;
const PASS_REPLICAS: u8 = 2;

/// What the leader knows of datanodes and replicas besides the committed state.
pub(crate) struct Evidence {
    pub alive: BTreeSet<DatanodeId>,
    /// Replicas that are known bad, short or gone.
    pub failed: BTreeSet<Incarnation>,
    /// Of those, the ones that their datanodes do not have, each with whether it may be on a volume that is out of service.
    pub missing: BTreeMap<Incarnation, bool>,
    /// Damaged chunks out of which what can be read is still being moved.
    pub rescued: BTreeSet<ChunkId>,
}

/// What is asked for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Wish {
    /// Records to check at most; 0 leaves it to us.
    pub limit: u32,
    /// What is being repaired is told for each file, too, not only once for its chunk.
    pub name_files: bool,
}

/// One page. The cursor of a page is opaque: a pass, then where in it.
pub(crate) fn page(
    read: &impl Read,
    cursor: &[u8],
    wish: Wish,
    evidence: &Evidence,
) -> Result<FsckReply, RpcError> {
    let limit = match wish.limit {
        0 => LIMIT_DEFAULT,
        limit => limit.min(LIMIT_MAX),
    } as usize;
    let (pass, rest) = cursor
        .split_first()
        .map_or((PASS_INVARIANTS, cursor), |(pass, rest)| (*pass, rest));
    let page = match pass {
        PASS_INVARIANTS => invariants_page(read, rest, limit),
        PASS_REPLICAS => replicas_page(read, rest, (limit, wish.name_files), evidence),
        _ => {
            return Err(Failure::new(ErrorCode::InvalidArgument, "invalid fsck cursor").into());
        }
    };
    page.map_err(|error| RpcError::new(ErrorCode::Internal, error.to_string()))
}

fn invariants_page(read: &impl Read, cursor: &[u8], limit: usize) -> Result<FsckReply, StoreError> {
    let page = invariants::check_page(read, cursor, limit)?;
    let problems = page
        .problems
        .into_iter()
        .map(|problem| FsckProblem {
            kind: problem.invariant.to_owned(),
            message: problem.message,
            path: Vec::new(),
            severe: true,
        })
        .collect();
    let mut next = vec![PASS_INVARIANTS];
    next.extend_from_slice(&page.cursor);
    if page.cursor.is_empty() {
        next = vec![PASS_REPLICAS];
    }
    Ok(FsckReply {
        problems,
        cursor: next,
        inodes: page.inodes,
        chunks: 0,
        extents: page.extents,
    })
}

fn replicas_page(
    read: &impl Read,
    cursor: &[u8],
    (limit, name_files): (usize, bool),
    evidence: &Evidence,
) -> Result<FsckReply, StoreError> {
    let start = <[u8; 8]>::try_from(cursor).map_or(0, u64::from_be_bytes);
    let mut reply = FsckReply::default();
    chunk::scan(read, ChunkId(start), &mut |id, record| {
        if reply.chunks as usize == limit || reply.problems.len() >= PROBLEMS_MAX {
            reply.cursor = vec![PASS_REPLICAS];
            reply.cursor.extend_from_slice(&id.0.to_be_bytes());
            return Ok(false);
        }
        reply.chunks += 1;
        if record.live_bytes == 0 {
            return Ok(true);
        }
        if let Some(problem) = loss(id, &record) {
            per_file(read, id, record.held_length(), problem, &mut reply.problems)?;
        }
        // Which of its files are lost is not known yet.
        let is_named = |problem: &FsckProblem| problem.severe && !evidence.rescued.contains(&id);
        match replica_problem(id, &record, evidence) {
            Some(problem) if is_named(&problem) || name_files => {
                per_file(read, id, 0, problem, &mut reply.problems)?;
            }
            problem => reply.problems.extend(problem),
        }
        Ok(true)
    })?;
    Ok(reply)
}

/// The same problem for each file that uses bytes of the chunk from `start` on; nothing if none does.
fn per_file(
    read: &impl Read,
    id: ChunkId,
    start: u64,
    problem: FsckProblem,
    problems: &mut Vec<FsckProblem>,
) -> Result<(), StoreError> {
    let mut owners = BTreeSet::new();
    let mut is_cut = false;
    chunk_use::scan(read, id, 0, &mut |chunk_use| {
        if chunk_use.end() > start {
            owners.insert(chunk_use.owner);
        }
        is_cut = owners.len() == FILES_MAX;
        Ok(!is_cut)
    })?;
    let mut files = BTreeSet::new();
    for owner in owners {
        files.extend(names::of_owner(read, owner, FILES_MAX - files.len())?);
        if files.len() >= FILES_MAX {
            is_cut = true;
            break;
        }
    }
    for file in files {
        problems.push(of_file(read, file, problem.clone())?);
    }
    if is_cut {
        problems.push(FsckProblem {
            message: format!(
                "{}; only the first {FILES_MAX} files are listed",
                problem.message
            ),
            ..problem
        });
    }
    Ok(())
}

fn of_file(
    read: &impl Read,
    file: FileName,
    mut problem: FsckProblem,
) -> Result<FsckProblem, StoreError> {
    match file {
        FileName::Path(path) => problem.path = path,
        // `path` must never lead to an intact file, which a script would delete.
        FileName::Trash(path) if !problem.severe || names::exists(read, &path)? => {
            let path = String::from_utf8_lossy(&path);
            problem.message = format!("an old {path:?} in the trash: {}", problem.message);
        }
        FileName::Trash(path) => {
            problem.message = format!("in the trash: {}", problem.message);
            problem.path = path;
        }
        FileName::Unknown => {}
    }
    Ok(problem)
}

fn loss(id: ChunkId, record: &ChunkRecord) -> Option<FsckProblem> {
    (record.lost_bytes > 0).then(|| FsckProblem {
        kind: "lost".to_owned(),
        message: format!(
            "chunk {}: its last {} bytes are on no replica; the rest is readable",
            id, record.lost_bytes
        ),
        path: Vec::new(),
        severe: true,
    })
}

fn replica_problem(id: ChunkId, record: &ChunkRecord, evidence: &Evidence) -> Option<FsckProblem> {
    // What is being written is sealed when it loses a replica; here it counts if it began with too few.
    if record.state() == ChunkState::Open
        && (record.length == 0 || record.replicas.len() >= record.replication as usize)
    {
        return None;
    }
    let on_live_datanodes = record
        .replicas
        .iter()
        .filter(|replica| evidence.alive.contains(&DatanodeId(replica.datanode)));
    let reachable = on_live_datanodes.clone().count();
    let live = on_live_datanodes
        .filter(|replica| !evidence.failed.contains(&Incarnation(replica.incarnation)))
        .count();
    let asked = record.replication as usize;
    let missing = || {
        let replicas = record.replicas.iter();
        replicas.map(|replica| evidence.missing.get(&Incarnation(replica.incarnation)))
    };
    let (kind, severe, what) = match live {
        0 if missing().any(|on_absent_volume| on_absent_volume == Some(&true)) => (
            "unavailable",
            true,
            "a datanode that held it has a volume out of service (see `dfs status`): restore that disk and restart the datanode",
        ),
        0 if missing().all(|found| found.is_some()) => ("lost", true, "no replica is left"),
        0 if reachable > 0 && reachable < record.replicas.len() => (
            "unavailable",
            true,
            "the reachable replicas are corrupt or missing, and the others are on dead datanodes: start those",
        ),
        0 if reachable > 0 && evidence.rescued.contains(&id) => (
            "damaged",
            true,
            "every replica is corrupt or missing, and the intact data is being salvaged: run fsck again in a minute to list the lost files",
        ),
        0 if reachable > 0 => (
            "damaged",
            true,
            "every replica is corrupt or missing, and only the intact ranges are readable; if this lasts for several minutes, restore or delete the file",
        ),
        0 => (
            "unavailable",
            true,
            "no datanode that holds it is alive: start one",
        ),
        live if live < asked => (
            "under-replicated",
            false,
            "it will be re-replicated when a datanode is available",
        ),
        _ => return None,
    };
    Some(FsckProblem {
        kind: kind.to_owned(),
        message: format!(
            "chunk {}: healthy replicas {live} of {asked}, {} bytes used: {what}",
            id, record.live_bytes
        ),
        path: Vec::new(),
        severe,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cairn_protocol::ids::{ChunkId, DatanodeId, Incarnation};

    use super::{Evidence, replica_problem};
    use crate::store::records::{ChunkRecord, ChunkState, ReplicaRecord};

    #[test]
    fn what_is_still_being_rescued_is_no_smaller_a_problem() {
        let replica = ReplicaRecord {
            datanode: 1,
            incarnation: 10,
        };
        let record = ChunkRecord {
            state: ChunkState::Sealed.into(),
            length: 100,
            live_bytes: 100,
            replication: 1,
            replicas: vec![replica],
            ..ChunkRecord::default()
        };
        let problem = |rescued| {
            let evidence = Evidence {
                alive: BTreeSet::from([DatanodeId(1)]),
                failed: BTreeSet::from([Incarnation(10)]),
                missing: Default::default(),
                rescued,
            };
            replica_problem(ChunkId(7), &record, &evidence).unwrap()
        };
        let (rescued, given_up) = (
            problem(BTreeSet::from([ChunkId(7)])),
            problem(BTreeSet::new()),
        );
        assert!(rescued.severe && given_up.severe);
        assert!(
            rescued.message.contains("fsck again"),
            "{}",
            rescued.message
        );
        assert!(
            !given_up.message.contains("fsck again"),
            "{}",
            given_up.message
        );
    }
}
