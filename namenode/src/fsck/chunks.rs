//! The pass over all chunks. Naming the files of one chunk can take minutes in large directories,
//! so a page may end in the middle of that.

use std::collections::BTreeSet;
use std::ops::Range;

use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::messages::admin::{FsckProblem, FsckReply};
use cairn_protocol::snapshot::is_read_only;

use super::budget::Budget;
use super::names;
use super::{Evidence, PASS_REPLICAS, loss, replica_problem, stripes};
use crate::namespace::{NameSearch, Whereabouts};
use crate::store::records::ChunkRecord;
use crate::store::{CHUNKS, Read, StoreError, chunk_use, stripe};

/// Files of one chunk that are named.
const FILES_MAX: u64 = 1_000;

/// Where a page starts. A cursor has these as big-endian `u64`s, or only the chunk.
#[derive(Clone, Copy, Default, PartialEq)]
struct Position {
    chunk: u64,
    /// The chunk's lost bytes have been reported; its replicas are next.
    is_past_loss: bool,
    /// The next file to name, and how many were named before it.
    file: u64,
    named: u64,
}

impl Position {
    fn at(chunk: u64) -> Self {
        Self {
            chunk,
            ..Self::default()
        }
    }

    fn decode(cursor: &[u8]) -> Self {
        let mut fields = cursor.as_chunks().0.iter();
        let mut next = || fields.next().map_or(0, |it| u64::from_be_bytes(*it));
        Self {
            chunk: next(),
            is_past_loss: next() != 0,
            file: next(),
            named: next(),
        }
    }

    fn encode(self) -> Vec<u8> {
        let fields = [self.chunk, self.is_past_loss.into(), self.file, self.named];
        let bytes = fields.into_iter().flat_map(u64::to_be_bytes);
        [PASS_REPLICAS].into_iter().chain(bytes).collect()
    }
}

pub(super) fn page(
    read: &impl Read,
    cursor: &[u8],
    limit: usize,
    name_files: bool,
    evidence: &Evidence,
) -> Result<FsckReply, StoreError> {
    let position = Position::decode(cursor);
    let mut page = Page {
        read,
        evidence,
        name_files,
        position,
        budget: Budget::new(limit),
        search: NameSearch::complete(),
        reply: FsckReply::default(),
    };
    CHUNKS.scan(read, ChunkId(position.chunk), &mut |id, record| {
        if id.0 != page.position.chunk {
            page.position = Position::at(id.0);
        }
        if page.budget.is_spent() || !page.check_chunk(id, &record)? {
            page.reply.cursor = page.position.encode();
            return Ok(false);
        }
        page.budget.step();
        page.reply.chunks += u64::from(!record.is_fragment());
        Ok(true)
    })?;
    Ok(page.reply)
}

struct Page<'a, R> {
    read: &'a R,
    evidence: &'a Evidence,
    name_files: bool,
    position: Position,
    budget: Budget,
    search: NameSearch,
    reply: FsckReply,
}

impl<R: Read> Page<'_, R> {
    /// False if the page ends within this chunk.
    fn check_chunk(&mut self, id: ChunkId, record: &ChunkRecord) -> Result<bool, StoreError> {
        if record.live_bytes == 0 {
            return Ok(true);
        }
        if let Some(records) = stripe::of(self.read, record)? {
            let Some(found) = stripes::check(&records, self.evidence) else {
                return Ok(true);
            };
            if self.name_files || (found.problem.severe && !found.is_salvaging) {
                let is_done =
                    self.report_per_file(id, |range| found.affects(range), found.problem.clone())?;
                if is_done && found.problem.severe && self.position.named == 0 {
                    self.report(found.for_survivor());
                }
                return Ok(is_done);
            }
            self.report(found.problem);
            return Ok(true);
        }
        if !self.position.is_past_loss {
            if let Some(problem) = loss(id, record, self.evidence)
                && !self.report_per_file(id, |range| range.end > record.held_length(), problem)?
            {
                return Ok(false);
            }
            self.position = Position {
                is_past_loss: true,
                ..Position::at(id.0)
            };
        }
        if let Some(problem) = replica_problem(id, record, self.evidence) {
            // During a salvage it is not yet known which files are lost.
            if self.name_files || (problem.severe && !self.evidence.rescued.contains(&id)) {
                let readable = if problem.severe {
                    self.evidence.readable_length(record)
                } else {
                    0
                };
                let is_done =
                    self.report_per_file(id, |range| range.end > readable, problem.clone())?;
                if !is_done || readable == 0 || self.position.named > 0 {
                    return Ok(is_done);
                }
            }
            self.report(problem);
        }
        Ok(true)
    }

    /// Reports the problem for each file that uses an affected range of the chunk. False if
    /// the page ends first.
    fn report_per_file(
        &mut self,
        id: ChunkId,
        affects: impl Fn(Range<u64>) -> bool,
        problem: FsckProblem,
    ) -> Result<bool, StoreError> {
        let (mut owners, mut is_cut) = (BTreeSet::new(), false);
        chunk_use::scan(self.read, id, 0, &mut |chunk_use| {
            if affects(chunk_use.offset_in_chunk..chunk_use.end()) {
                owners.insert(chunk_use.owner);
            }
            is_cut = owners.len() as u64 == FILES_MAX;
            Ok(!is_cut)
        })?;
        let mut listed = BTreeSet::new();
        for file in names::files_of(self.read, &owners)?.range(InodeId(self.position.file)..) {
            if self.position.named >= FILES_MAX {
                is_cut = true;
                break;
            }
            if self.budget.is_spent() {
                self.position.file = file.0;
                return Ok(false);
            }
            self.budget.step();
            let name = self
                .budget
                .searching(|| self.search.locate(self.read, *file))?;
            let is_outside_snapshot = name == Whereabouts::Unknown && is_read_only(file.0);
            if !is_outside_snapshot && listed.insert(name.clone()) {
                self.position.named += 1;
                self.report(with_name(self.read, name, problem.clone())?);
            }
        }
        if is_cut {
            let message = format!(
                "{}; only the first {FILES_MAX} files are listed",
                problem.message
            );
            self.report(FsckProblem { message, ..problem });
        } else if self.position.named == 0 && owners.iter().any(|owner| owner.is_kept()) {
            self.report(problem);
        }
        Ok(true)
    }

    fn report(&mut self, problem: FsckProblem) {
        self.budget
            .problem(problem.message.len() + problem.path.len());
        self.reply.problems.push(problem);
    }
}

fn with_name(
    read: &impl Read,
    file: Whereabouts,
    mut problem: FsckProblem,
) -> Result<FsckProblem, StoreError> {
    match file {
        Whereabouts::Path(path) => problem.path = path,
        // `path` must never lead to an intact file, which a script would delete.
        Whereabouts::Trash(path) if !problem.severe || names::exists(read, &path)? => {
            let path = String::from_utf8_lossy(&path);
            problem.message = format!("an old {path:?} in the trash: {}", problem.message);
        }
        Whereabouts::Trash(path) => {
            problem.message = format!("in the trash: {}", problem.message);
            problem.path = path;
        }
        Whereabouts::Unknown => {}
    }
    Ok(problem)
}
