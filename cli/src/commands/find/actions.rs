//! Carries out the actions of `dfs find`, in the order of the walk.
//!
//! A search that deletes and runs no command works in batches, whose deletions share log entries.

use std::io::Write;

use cairn_client::batches::BATCH_MAX;
use cairn_client::walk::{Found, Walk};
use cairn_client::{Error, ErrorCode, Place};
use cairn_protocol::ids::InodeId;
use futures::future::join_all;

use super::condition::Facts;
use super::expression::{Action, Search};
use crate::output::{JsonArray, escape, is_directory, json_attributes};
use crate::paths::base_name;
use crate::session::{Session, about};

/// A name that has passed the test, and the directory in which it was listed.
#[derive(Clone)]
struct Match {
    found: Found,
    holder: Option<InodeId>,
}

/// The actions of one search, with what they have put off.
pub(super) struct Actions<'a> {
    search: &'a Search,
    facts: Facts,
    batch: Vec<Match>,
    deletions: Vec<Match>,
    /// For each command, the paths that it has not been run with.
    gathered: Vec<Vec<Vec<u8>>>,
    json: JsonArray,
}

impl<'a> Actions<'a> {
    pub(super) fn new(search: &'a Search, facts: Facts) -> Self {
        Self {
            search,
            facts,
            batch: Vec::new(),
            deletions: Vec::new(),
            gathered: vec![Vec::new(); search.runs.len()],
            json: JsonArray::default(),
        }
    }

    /// Whether the search does anything with this name.
    pub(super) fn apply_to(&self, found: &Found) -> bool {
        !self.search.actions(found, &self.facts).is_empty()
    }

    /// Acts on a name that the walk has just come to or left, now or with its batch.
    pub(super) async fn add(
        &mut self,
        session: &mut Session,
        walk: &mut Walk,
        found: Found,
    ) -> anyhow::Result<()> {
        if !self.apply_to(&found) {
            return Ok(());
        }
        // Deleting one name of a file changes the file, so its next name is tested after that.
        let inode = found.attributes.inode;
        if self
            .batch
            .iter()
            .any(|it| it.found.attributes.inode == inode)
        {
            self.flush(session, walk).await?;
        }
        let holder = walk.holder();
        self.batch.push(Match { found, holder });
        let is_batched = self.search.deletes() && self.search.runs.is_empty();
        if !is_batched || self.batch.len() >= BATCH_MAX {
            self.flush(session, walk).await?;
        }
        Ok(())
    }

    /// Acts on all names that were added.
    pub(super) async fn flush(
        &mut self,
        session: &mut Session,
        walk: &mut Walk,
    ) -> anyhow::Result<()> {
        let batch = std::mem::take(&mut self.batch).into_iter();
        for refreshed in join_all(batch.map(|it| self.refresh(session, it))).await {
            if let Some(current) = session.check(refreshed).flatten() {
                self.act_on(session, walk, &current).await?;
            }
        }
        self.delete_all(session).await;
        Ok(())
    }

    /// Ends the output, and runs the commands with their last paths.
    pub(super) async fn finish(self, session: &mut Session) -> anyhow::Result<()> {
        if self.search.json {
            self.json.end(&mut session.out)?;
        }
        for (run, gathered) in self.search.runs.iter().zip(self.gathered) {
            if !gathered.is_empty() {
                run.run(session, gathered).await?;
            }
        }
        Ok(())
    }

    /// Reads a file's attributes again before it is deleted or given to a command, because the
    /// listing may be old. Returns `None` if no file has the name any more. A directory is not tested
    /// again, because deleting its contents has changed its times.
    async fn refresh(&self, session: &Session, mut old: Match) -> Result<Option<Match>, String> {
        let actions = self.search.actions(&old.found, &self.facts);
        let is_risky = |it: &Action| matches!(it, Action::Delete | Action::Run(_));
        if is_directory(&old.found.attributes) || !actions.iter().any(is_risky) {
            return Ok(Some(old));
        }
        match session.fs.stat_link(place(&old.found, old.holder)).await {
            Ok(now) if is_directory(&now) => Ok(None),
            Ok(now) => {
                old.found.attributes = now;
                Ok(Some(old))
            }
            Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
            Err(error) => Err(about(&old.found.path, &error)),
        }
    }

    async fn act_on(
        &mut self,
        session: &mut Session,
        walk: &mut Walk,
        current: &Match,
    ) -> anyhow::Result<()> {
        let (search, found) = (self.search, &current.found);
        let path = search.qualified(&found.path);
        let mut actions = search.actions(found, &self.facts);
        let mut done = 0;
        while let Some(&action) = actions.get(done) {
            done += 1;
            match action {
                Action::Print if search.json => {
                    let object = json_attributes("path", &path, &found.attributes);
                    self.json.element(&mut session.out, &object.into())?;
                }
                Action::Print => writeln!(session.out, "{}", escape(&path))?,
                Action::Print0 => {
                    session.out.write_all(&path)?;
                    session.out.write_all(b"\0")?;
                }
                Action::Run(index) => {
                    if !self.run(session, index, path.clone()).await? {
                        self.facts.failed_runs.push(index);
                        actions = search.actions(found, &self.facts);
                    }
                }
                Action::Prune if !search.depth_first => walk.prune(found),
                Action::Prune => {}
                Action::Delete => self.deletions.push(current.clone()),
            }
        }
        self.facts.failed_runs.clear();
        Ok(())
    }

    /// Gives a path to a command. Returns false if the command has run and failed.
    async fn run(
        &mut self,
        session: &mut Session,
        index: usize,
        path: Vec<u8>,
    ) -> anyhow::Result<bool> {
        self.delete_all(session).await;
        let (run, gathered) = (&self.search.runs[index], &mut self.gathered[index]);
        gathered.push(path);
        match run.is_enough(gathered) {
            true => run.run(session, std::mem::take(gathered)).await,
            false => Ok(true),
        }
    }

    async fn delete_all(&mut self, session: &mut Session) {
        let deletions = std::mem::take(&mut self.deletions);
        let results = deletions
            .iter()
            .map(|it| delete(session, &it.found, it.holder));
        for result in join_all(results).await {
            session.check(result);
        }
    }
}

/// Addresses a name through its directory, so that a link in that directory's place cannot divert it.
fn place(found: &Found, holder: Option<InodeId>) -> Place {
    match holder {
        Some(holder) => Place::Entry(holder, base_name(&found.path)),
        None => Place::Path(found.path.clone()),
    }
}

/// Removes what was found, unless it has changed since it was tested.
async fn delete(session: &Session, found: &Found, holder: Option<InodeId>) -> Result<(), String> {
    let normal = cairn_client::normalise(&found.path);
    let is_home = normal.is_ok_and(|normal| Ok(normal) == cairn_client::normalise(&session.home));
    // The home directory stays, as `.` does in find(1).
    if is_home && holder.is_none() {
        return Ok(());
    }
    let place = place(found, holder);
    let removed = session
        .fs
        .internal()
        .remove_listed(&place, &found.attributes, false);
    removed.await.map_err(|error| match error {
        // Its directory was asked about, by a number that means nothing to people.
        Error::Refused { failure, .. } if failure.code != ErrorCode::PreconditionFailed => {
            format!("{}: {}", escape(&found.path), failure.code.text())
        }
        other => about(&found.path, &other),
    })
}
