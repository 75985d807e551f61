//! Checks given files and the chunks that they use, at a cost that depends on those files alone.

use cairn_protocol::ids::{ChunkId, InodeId, MapId};
use cairn_protocol::messages::admin::{FileProblem, FsckFilesReply, FsckProblem};
use cairn_protocol::snapshot::is_read_only;

use super::budget::Budget;
use super::{Evidence, LIMIT_DEFAULT, loss, replica_problem, shortened, stripes, violation};
use crate::namespace::invariants::check_file_record;
use crate::store::records::ExtentRecord;
use crate::store::{CHUNKS, Read, SnapshotReader, StoreError, extent, inode, stripe, tail};

/// One page, which starts at `offset` in the first file.
pub(crate) fn files_page(
    read: &impl Read,
    inodes: &[u64],
    mut offset: u64,
    evidence: &Evidence,
) -> Result<FsckFilesReply, StoreError> {
    let reader = SnapshotReader::new(read);
    let mut page = Page {
        read,
        evidence,
        budget: Budget::new(LIMIT_DEFAULT as usize),
        reply: FsckFilesReply::default(),
    };
    for file in inodes {
        if page.budget.is_spent() {
            break;
        }
        if let Some(next) = page.check_file(&reader, InodeId(*file), offset)? {
            page.reply.offset = next;
            break;
        }
        page.budget.step();
        page.reply.finished += 1;
        offset = 0;
    }
    Ok(page.reply)
}

struct Page<'a, R> {
    read: &'a R,
    evidence: &'a Evidence,
    budget: Budget,
    reply: FsckFilesReply,
}

impl<R: Read> Page<'_, R> {
    /// Returns the offset at which to resume, unless the file is finished.
    fn check_file(
        &mut self,
        reader: &SnapshotReader<'_, R>,
        file: InodeId,
        offset: u64,
    ) -> Result<Option<u64>, StoreError> {
        let Some(record) = inode::get(reader, file)?.filter(|it| !it.is_retired) else {
            return Ok(None);
        };
        self.check_record(file, &inode::encode(file))?;
        if let Some(cut) = &record.shortening
            && cut.time_ms >= tail::reported_since_ms(self.read)?
        {
            self.report(
                file,
                shortened::notice(cut.size, cut.lost_bytes, cut.time_ms),
            );
        }
        for extent in &record.inline_extents {
            self.check_chunk(file, extent)?;
        }
        if record.map == 0 {
            return Ok(None);
        }
        let (map, mut next) = (MapId(record.map), None);
        extent::scan(reader, map, offset, &mut |extent| {
            if self.budget.is_spent() {
                next = Some(extent.offset_in_file);
                return Ok(false);
            }
            self.check_record(file, &extent::encode(map, extent.offset_in_file))?;
            self.check_chunk(file, &extent)?;
            self.budget.step();
            Ok(true)
        })?;
        Ok(next)
    }

    /// The records of snapshots have other invariants, which only the full check covers.
    fn check_record(&mut self, file: InodeId, key: &[u8]) -> Result<(), StoreError> {
        if !is_read_only(file.0) {
            for problem in check_file_record(self.read, key)? {
                self.report(file, violation(problem));
            }
        }
        Ok(())
    }

    fn check_chunk(&mut self, file: InodeId, extent: &ExtentRecord) -> Result<(), StoreError> {
        let id = ChunkId(extent.chunk);
        let Some(record) = CHUNKS.get(self.read, id)? else {
            let problem = FsckProblem {
                kind: "I3".to_owned(),
                message: format!("chunk {id} does not exist"),
                path: Vec::new(),
                severe: true,
            };
            self.report(file, problem);
            return Ok(());
        };
        let end = extent.offset_in_chunk.saturating_add(extent.length);
        if let Some(records) = stripe::of(self.read, &record)? {
            match stripes::check(&records, self.evidence) {
                Some(found) if found.affects(extent.offset_in_chunk..end) => {
                    self.report(file, found.problem)
                }
                Some(found) => self.report(file, found.for_survivor()),
                None => {}
            }
            return Ok(());
        }
        let held = record.held_length();
        if let Some(problem) = loss(id, &record, self.evidence).filter(|_| end > held) {
            self.report_gap(file, problem, extent, held);
        }
        match replica_problem(id, &record, self.evidence) {
            Some(mut problem)
                if problem.severe && end <= self.evidence.readable_length(&record) =>
            {
                (problem.kind, problem.severe) = ("under-replicated".to_owned(), false);
                problem.message = format!(
                    "this file is readable, but not the end of {}",
                    problem.message
                );
                self.report(file, problem);
            }
            Some(problem) if problem.kind == "lost" => self.report_gap(file, problem, extent, 0),
            Some(problem) => self.report(file, problem),
            None => {}
        }
        Ok(())
    }

    /// Reports that the extent's chunk is lost beyond `held`. That is a gap unless a replica has
    /// returned with lost bytes.
    fn report_gap(
        &mut self,
        file: InodeId,
        problem: FsckProblem,
        extent: &ExtentRecord,
        held: u64,
    ) {
        self.report(file, problem);
        if self.evidence.recoverable.contains(&ChunkId(extent.chunk)) {
            return;
        }
        let intact = held.saturating_sub(extent.offset_in_chunk);
        if let Some(found) = self.reply.problems.last_mut() {
            (found.gap_offset, found.gap_length) =
                (extent.offset_in_file + intact, extent.length - intact);
        }
    }

    fn report(&mut self, file: InodeId, problem: FsckProblem) {
        self.budget.problem(problem.message.len());
        let found = FileProblem {
            inode: file.0,
            problem,
            ..FileProblem::default()
        };
        self.reply.problems.push(found);
    }
}
