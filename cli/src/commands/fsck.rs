//! `dfs fsck`: checks the whole namespace and all chunks, or the files of one tree.

mod gaps;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::Write;
use std::time::Duration;

use cairn_client::walk::{Step, Walk};
use cairn_client::{Attributes, Error, FileSystem, InodeId, counted, is_awaited};
use cairn_protocol::messages::admin::FsckProblem;
use clap::Args;
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use super::status::{losses, stripe_counts};
use crate::output::{JsonArray, escape, is_directory, json_name, size_with_unit};
use crate::session::{Ending, Session, complain};

/// Check that all stored data is consistent and fully replicated.
///
/// Without `--zero-lost` this command changes nothing; the cluster repairs itself automatically. Only
/// the superuser can run it. The exit status is 1 if data is lost or the metadata is inconsistent. Replicas that are
/// being restored, or are in too few racks, are reported, but are not an error. Neither are
/// erasure-coded stripes that are `degraded` (readable, but short of fragments) or `misplaced`,
/// nor files that a power loss has `shortened` in the last week.
#[derive(Debug, Args)]
pub(crate) struct Fsck {
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
    /// First replace the lost bytes of the file PATH with holes, so that the rest can be used. They
    /// then read as zeros. It tries to read them first. Bytes that can be read, or are only
    /// unavailable or damaged, stay.
    #[arg(long, requires = "path", conflicts_with = "json")]
    zero_lost: bool,
    /// Check only this file or tree, and report by file. The trash and snapshots are left out,
    /// unless the path is `/` or leads into `.snapshot`.
    path: Option<OsString>,
}

const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Longer than datanodes are awaited.
const LOOKS_MAX: usize = 30;

/// Records checked by one request.
const PAGE: u32 = 10_000;

/// Files of a tree that are checked together.
const BATCH: usize = 2048;

/// The lost files for which other versions are looked up.
const ADVISED_MAX: u64 = 100;

/// Prints and counts the findings.
struct Report {
    totals: Totals,
    /// Present if the output is JSON.
    array: Option<JsonArray>,
}

#[derive(Default)]
struct Totals {
    inodes: u64,
    chunks: u64,
    extents: u64,
    problems: u64,
    severe: u64,
}

/// The part of the file system that was asked about.
#[derive(Default)]
struct Part {
    /// Without symbolic links, as problems have it.
    path: Vec<u8>,
    /// False for the root: then everything is checked.
    is_checked_alone: bool,
    directories: u64,
    files: u64,
    bytes: u64,
    /// The files that have further names.
    linked: BTreeSet<u64>,
}

/// A leader that has just been elected takes all for unavailable that it has not heard yet. Who stays silent is not waited for.
async fn wait_for_datanodes(fs: &FileSystem) -> Result<(), Error> {
    for _ in 0..LOOKS_MAX {
        let status = fs.status_without_volumes().await?;
        if !status.datanodes.iter().any(is_awaited) {
            break;
        }
        sleep(LOOK_AGAIN).await;
    }
    // Until then, a missing replica would count as healthy.
    let mut looks = 0;
    while has_pending_reports(fs).await? {
        looks += 1;
        if looks == LOOKS_MAX {
            complain("waiting for datanodes to report their replicas");
        }
        sleep(LOOK_AGAIN * if looks < LOOKS_MAX { 1 } else { 10 }).await;
    }
    // Until then, a replica that has moved would be reported as lost.
    while let Some(recovery) = fs.status_summary().await?.recovery {
        if !recovery.is_matching {
            complain(losses(&recovery));
            break;
        }
        sleep(LOOK_AGAIN).await;
    }
    Ok(())
}

/// Whether a datanode that is heard has yet to report.
async fn has_pending_reports(fs: &FileSystem) -> Result<bool, Error> {
    let pending = fs.background_status().await?.reports_pending;
    if pending == 0 {
        return Ok(false);
    }
    let status = fs.status_without_volumes().await?;
    let dead_after_ms = status.settings.unwrap_or_default().datanode_dead_after_ms;
    // The leader also counts those that are silent, but not dead yet.
    let silent = status.datanodes.iter().filter(|it| {
        (!it.alive || it.late) && it.replica_count > 0 && it.silent_ms <= dead_after_ms
    });
    Ok(pending > silent.count() as u64)
}

impl Fsck {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<Ending> {
        let mut start = None;
        if let Some(typed) = &self.path {
            let path = session.path(typed)?;
            // This also refuses other users than the superuser before a long walk.
            session.fs.fsck_files(&[]).await?;
            let attributes = session.fs.stat(&path).await?;
            let part = Part {
                path: session.fs.real_path(&path).await?,
                is_checked_alone: attributes.inode != InodeId::ROOT.0,
                ..Part::default()
            };
            start = Some((part, attributes));
        }
        wait_for_datanodes(&session.fs).await?;
        if let Some((part, file)) = start.as_ref().filter(|_| self.zero_lost) {
            gaps::zero(session, &part.path, file).await?;
        }
        let mut report = Report {
            totals: Totals::default(),
            array: self.json.then(JsonArray::default),
        };
        if self.json {
            write!(session.out, "{{\"problems\": ")?;
        }
        let part = match start {
            Some((part, attributes)) => Some(part.walk(session, attributes, &mut report).await?),
            None => None,
        };
        if !part.as_ref().is_some_and(|part| part.is_checked_alone) {
            report.check_everything(session, part.as_ref()).await?;
        }
        let Report { totals, array } = report;
        if let Some(array) = array {
            array.end(&mut session.out)?;
            let mut rest = match &part {
                Some(part) => json!({
                    "files": part.files, "directories": part.directories, "bytes": part.bytes,
                }),
                None => json!({
                    "inodes": totals.inodes, "chunks": totals.chunks, "extents": totals.extents,
                }),
            };
            rest["severe"] = json!(totals.severe);
            rest["healthy"] = json!(totals.problems == 0);
            let rest = rest.to_string();
            // The object was begun above.
            writeln!(session.out, ", {}", rest.trim_start_matches('{'))?;
        } else {
            // The leader counts stripes only for the whole cluster.
            if !part.as_ref().is_some_and(|part| part.is_checked_alone)
                && let Ok(status) = session.fs.background_status().await
                && status.storage.stripes > 0
            {
                writeln!(session.out, "{}", stripe_counts(&status.storage))?;
            }
            let checked = part.map_or_else(|| totals.checked(), |part| part.checked());
            writeln!(session.out, "{checked} checked: {}", totals.verdict())?;
        }
        Ok(if totals.severe > 0 || session.has_failed() {
            Ending::Failed
        } else {
            Ending::Done
        })
    }
}

impl Report {
    async fn add(&mut self, session: &mut Session, problem: &FsckProblem) -> anyhow::Result<()> {
        let problem = &mut problem.clone();
        if problem.kind == "lost"
            && !problem.path.is_empty()
            && self.totals.severe < ADVISED_MAX
            && let Ok(version) = gaps::other_version(&session.fs, &problem.path).await
        {
            problem.message.extend(version.map(|it| format!("; {it}")));
            problem.message += "; dfs fsck --zero-lost FILE gives the lost bytes up";
        }
        self.totals.problems += u64::from(problem.kind != "shortened");
        self.totals.severe += u64::from(problem.severe);
        match &mut self.array {
            Some(array) => array.element(&mut session.out, &as_json(problem))?,
            None => writeln!(session.out, "{}", line(problem))?,
        }
        Ok(())
    }

    async fn check_files(
        &mut self,
        session: &mut Session,
        paths: BTreeMap<InodeId, Vec<u8>>,
    ) -> anyhow::Result<()> {
        let files = Vec::from_iter(paths.keys().copied());
        for mut found in session.fs.fsck_files(&files).await? {
            let path = paths.get(&InodeId(found.inode));
            found.problem.path = path.cloned().unwrap_or_default();
            self.add(session, &found.problem).await?;
        }
        Ok(session.out.flush()?)
    }

    async fn check_everything(
        &mut self,
        session: &mut Session,
        part: Option<&Part>,
    ) -> anyhow::Result<()> {
        let mut cursor = Vec::new();
        loop {
            let page = match part {
                Some(_) => session.fs.fsck_page_by_file(cursor, PAGE).await?,
                None => session.fs.fsck_page(cursor, PAGE).await?,
            };
            self.totals.inodes += page.inodes;
            self.totals.chunks += page.chunks;
            self.totals.extents += page.extents;
            for problem in &page.problems {
                self.add(session, problem).await?;
            }
            session.out.flush()?;
            cursor = page.cursor;
            if cursor.is_empty() {
                return Ok(());
            }
        }
    }
}

impl Totals {
    fn checked(&self) -> String {
        format!(
            "{}, {} and {}",
            counted(self.inodes, "inode", "inodes"),
            counted(self.extents, "extent", "extents"),
            counted(self.chunks, "chunk", "chunks")
        )
    }

    fn verdict(&self) -> String {
        let problems = counted(self.problems, "problem", "problems");
        match (self.problems, self.severe) {
            (0, _) => "healthy".to_owned(),
            (_, 0) => format!(
                "{problems}, none severe: the cluster repairs such problems by itself if it has enough datanodes"
            ),
            (_, severe) => format!("{problems}, {severe} of them severe"),
        }
    }
}

impl Part {
    /// Counts what is there, and checks it if it is checked alone.
    async fn walk(
        mut self,
        session: &mut Session,
        attributes: Attributes,
        report: &mut Report,
    ) -> anyhow::Result<Self> {
        let mut walk = Walk::from(&session.fs, &self.path, attributes);
        let mut batch = BTreeMap::new();
        while let Some(step) = session.next_step(&mut walk).await {
            let Step::Enter(found) = step else { continue };
            if self.count(&found.attributes) && self.is_checked_alone {
                batch.insert(InodeId(found.attributes.inode), found.path);
            }
            if batch.len() == BATCH {
                report
                    .check_files(session, std::mem::take(&mut batch))
                    .await?;
            }
        }
        if !batch.is_empty() {
            report.check_files(session, batch).await?;
        }
        Ok(self)
    }

    /// False if this is another name of a file that was already counted.
    fn count(&mut self, attributes: &Attributes) -> bool {
        if is_directory(attributes) {
            self.directories += 1;
            return true;
        }
        self.files += 1;
        self.bytes = self.bytes.saturating_add(attributes.size);
        attributes.nlink <= 1 || self.linked.insert(attributes.inode)
    }

    fn checked(&self) -> String {
        let files = counted(self.files, "file", "files");
        let (path, bytes) = (escape(&self.path), size_with_unit(self.bytes));
        match self.directories {
            0 => format!("{path}: {files}, {bytes}"),
            some => {
                let directories = counted(some, "directory", "directories");
                format!("{path}: {files} in {directories}, {bytes}")
            }
        }
    }
}

fn line(problem: &FsckProblem) -> String {
    let severity = if problem.severe { "SEVERE " } else { "" };
    let path = if problem.path.is_empty() {
        String::new()
    } else {
        format!("{}: ", escape(&problem.path))
    };
    format!("{severity}{}: {path}{}", problem.kind, problem.message)
}

fn as_json(problem: &FsckProblem) -> Value {
    let mut object = Map::new();
    object.insert("kind".to_owned(), json!(problem.kind));
    object.insert("severe".to_owned(), json!(problem.severe));
    object.insert("message".to_owned(), json!(problem.message));
    if !problem.path.is_empty() {
        json_name(&mut object, "path", &problem.path);
    }
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::admin::FsckProblem;

    use super::{Part, Totals, line};

    #[test]
    fn the_last_line_is_the_verdict() {
        let mut totals = Totals {
            inodes: 5,
            chunks: 2,
            extents: 3,
            ..Totals::default()
        };
        assert_eq!(totals.checked(), "5 inodes, 3 extents and 2 chunks");
        assert_eq!(totals.verdict(), "healthy");
        totals.problems = 2;
        assert_eq!(
            totals.verdict(),
            "2 problems, none severe: the cluster repairs such problems by itself if it has enough datanodes"
        );
        totals.severe = 1;
        assert_eq!(totals.verdict(), "2 problems, 1 of them severe");
        let part = Part {
            path: b"/a".to_vec(),
            files: 1,
            directories: 2,
            bytes: 1536,
            ..Part::default()
        };
        assert_eq!(part.checked(), "/a: 1 file in 2 directories, 1.5 KiB");
    }

    #[test]
    fn a_problem_names_its_file() {
        let problem = FsckProblem {
            kind: "lost".to_owned(),
            message: "chunk 5".to_owned(),
            path: b"/a/b".to_vec(),
            severe: true,
        };
        assert_eq!(line(&problem), "SEVERE lost: /a/b: chunk 5");
    }
}
