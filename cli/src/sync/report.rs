//! Counts and prints what a run changes, and what fails.

use std::fmt;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Context, Result};
use cairn_client::{Error, ErrorCode, counted};
use serde_json::{Map, Value, json};

use crate::output::{escape, json_name, size_with_unit};
use crate::progress::Progress;
use crate::session::{about, complain, without_number};
use crate::transfer::losses::{Loss, Losses};

/// What happens to a name in the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Create,
    /// It gets other contents, or another kind.
    Replace,
    /// Only its owner, mode, time or extended attributes change.
    Update,
    /// It becomes a hard link to another name.
    Link,
    Delete,
}

/// Each change with its word in a listing, and its key in the summary.
const CHANGES: [(Change, &str, &str); 5] = [
    (Change::Create, "create", "created"),
    (Change::Replace, "replace", "replaced"),
    (Change::Update, "update", "updated"),
    (Change::Link, "link", "linked"),
    (Change::Delete, "delete", "deleted"),
];

/// How changes are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Silent,
    Text,
    Json,
    /// Only their paths.
    Paths,
}

/// Marks an error as one of the source. All others are the target's.
#[derive(Debug)]
struct InSource;

impl fmt::Display for InSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("read the source")
    }
}

pub(super) fn in_source<T, E>(result: Result<T, E>) -> Result<T>
where
    Result<T, E>: Context<T, E>,
{
    result.context(InSource)
}

pub(crate) struct Report {
    /// The names of the source and the target.
    tops: [String; 2],
    format: Format,
    pub(super) progress: Progress,
    losses: Losses,
    changes: [AtomicU64; CHANGES.len()],
    examined: AtomicU64,
    bytes: AtomicU64,
    errors: AtomicU64,
    is_aborted: AtomicBool,
}

impl Report {
    pub(crate) fn new(source: String, target: String, format: Format, is_quiet: bool) -> Self {
        let progress = Progress::new(is_quiet);
        Self {
            tops: [source, target],
            format,
            losses: Losses::new(progress.clone()),
            progress,
            changes: Default::default(),
            examined: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            is_aborted: AtomicBool::new(false),
        }
    }

    pub(super) fn examine(&self) {
        self.examined.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts bytes that were read from the source.
    pub(super) fn transfer(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.progress.advance(bytes);
    }

    pub(super) fn change(&self, change: Change, path: &[u8]) {
        self.changes[change as usize].fetch_add(1, Ordering::Relaxed);
        let word = CHANGES[change as usize].1;
        let path = if path.is_empty() { b"." } else { path };
        let line = match self.format {
            Format::Silent => return,
            Format::Text => format!("{word} {}", escape(path)),
            Format::Paths => escape(path),
            Format::Json => {
                let mut object = Map::from_iter([("action".to_owned(), json!(word))]);
                json_name(&mut object, "path", path);
                Value::Object(object).to_string()
            }
        };
        let printed = self.progress.suspend(|| writeln!(io::stdout(), "{line}"));
        if printed.is_err() {
            self.is_aborted.store(true, Ordering::Relaxed);
        }
    }

    fn name(&self, is_source: bool, path: &[u8]) -> Vec<u8> {
        let top = &self.tops[usize::from(!is_source)];
        match path {
            [] => top.clone().into_bytes(),
            _ => [top.trim_end_matches('/').as_bytes(), b"/", path].concat(),
        }
    }

    pub(super) fn lose(&self, path: &[u8], losses: Vec<Loss>) {
        if !losses.is_empty() {
            self.losses.report(&self.name(false, path), losses);
        }
    }

    /// Reports a failure. One that every other name would meet too ends the run.
    pub(super) fn check<T>(&self, path: &[u8], result: Result<T>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        let name = self.name(error.is::<InSource>(), path);
        let (text, is_fatal) = match error.downcast_ref::<Error>() {
            Some(error) => (about(&name, error), is_fatal(error)),
            None => {
                let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
                let cause = without_number(&error.root_cause().to_string());
                let is_fatal = matches!(
                    kind,
                    Some(io::ErrorKind::StorageFull | io::ErrorKind::NotConnected)
                );
                (format!("{}: {cause}", escape(&name)), is_fatal)
            }
        };
        self.errors.fetch_add(1, Ordering::Relaxed);
        if !self.is_aborted.fetch_or(is_fatal, Ordering::Relaxed) {
            self.progress.suspend(|| complain(text));
        }
        None
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.is_aborted() || self.errors.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.changes.iter().any(|it| it.load(Ordering::Relaxed) > 0)
    }

    /// Ends the report. Returns whether the run has covered everything, and lost nothing.
    pub(crate) fn finish(&self) -> bool {
        self.progress.clear();
        if self.is_aborted() {
            complain("stopped early: the remaining files were not examined");
        }
        !self.losses.summarize() && !self.has_failed()
    }

    pub(crate) fn summary(&self) -> String {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let mut parts = vec![format!("{} examined", load(&self.examined))];
        for (change, _, key) in CHANGES {
            let count = load(&self.changes[change as usize]);
            parts.extend((count > 0).then(|| format!("{count} {key}")));
        }
        parts.push(format!("{} copied", size_with_unit(load(&self.bytes))));
        let errors = load(&self.errors);
        parts.extend((errors > 0).then(|| counted(errors, "error", "errors")));
        parts.join(", ")
    }

    pub(crate) fn summary_json(&self) -> Map<String, Value> {
        let changes = CHANGES.map(|(change, _, key)| (key, &self.changes[change as usize]));
        let others = [
            ("examined", &self.examined),
            ("bytes", &self.bytes),
            ("errors", &self.errors),
        ];
        let counts = changes.into_iter().chain(others);
        counts
            .map(|(key, count)| (key.to_owned(), json!(count.load(Ordering::Relaxed))))
            .collect()
    }
}

fn is_fatal(error: &Error) -> bool {
    matches!(
        error,
        Error::Unreachable { .. } | Error::OutcomeUnknown { .. }
    ) || matches!(
        error.code(),
        ErrorCode::NoSpace | ErrorCode::SessionExpired | ErrorCode::Unauthenticated
    )
}
