//! Remembers what each program has written on this mount, so that the trash can tell a loss from a
//! program's removal of its own journal or lock file (ADR 23).

use std::fs::File;
use std::hash::{BuildHasher, Hash, RandomState};
use std::num::NonZeroUsize;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::messages::trash::{DeletionKind, DeletionOrigin};
use lru::LruCache;
use tokio::time::Instant;

use super::Thread;

/// How long a thread is taken to belong to the same process without a look at `/proc`.
const THREAD_TTL: Duration = Duration::from_secs(1);
/// A longer pause ends a program's run of deletions.
const RUN_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Entries in each table. Closing a file renews its entry, so a journal is
/// remembered however long its transaction takes.
const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(14_000).unwrap();

/// What a program writes to.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Target<'a> {
    /// A name that it creates in a directory.
    Name(u64, &'a [u8]),
    /// An inode that it has open for writing.
    Inode(u64),
}

/// The recent activity of programs. The lock is never held while `/proc` is read.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    hasher: RandomState,
    tables: Mutex<Tables>,
}

#[derive(Debug)]
struct Tables {
    threads: LruCache<u32, Membership>,
    programs: LruCache<u64, Program>,
    /// The hashes of pairs of a program and a target.
    written: LruCache<u64, ()>,
    last_run_ns: u64,
    /// The open name of the last process. Opening it costs several times as much as reading it.
    name_file: Option<(u32, Arc<File>)>,
}

/// The process and the program of a thread.
#[derive(Clone, Copy, Debug)]
struct Membership {
    process: Thread,
    read_at: Instant,
    /// The hash of the process's id and name. An `exec` changes it.
    program: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Program {
    has_written: bool,
    /// Its current run of deletions, and the time of the last one.
    run: Option<(u64, Instant)>,
}

impl Activity {
    /// Records that a program creates a name or opens a file for writing.
    pub(crate) fn note_write(&self, thread: Thread, target: Target<'_>) {
        self.record(self.read_program(thread), target);
    }

    /// Records that a program locks or closes a file that it has open for writing.
    pub(crate) fn note_use(&self, thread: Thread, inode: u64) {
        self.record(self.program(thread), Target::Inode(inode));
    }

    /// Also ends the program's run of deletions.
    fn record(&self, program: Option<u64>, target: Target<'_>) {
        if let Some(key) = program {
            let mut tables = self.lock();
            tables.programs.put(
                key,
                Program {
                    has_written: true,
                    run: None,
                },
            );
            tables.written.put(self.hasher.hash_one((key, target)), ());
        }
    }

    pub(crate) fn has_written(&self, thread: Thread, target: Target<'_>) -> bool {
        self.program(thread).is_some_and(|key| {
            self.lock()
                .written
                .contains(&self.hasher.hash_one((key, target)))
        })
    }

    /// Adds a deletion to the program's run. `now_ns` is the cluster's time.
    pub(crate) fn note_deletion(&self, thread: Thread, now_ns: u64) -> DeletionOrigin {
        let Some(key) = self.read_program(thread) else {
            return DeletionOrigin::default();
        };
        let mut tables = self.lock();
        let mut program = tables.programs.peek(&key).copied().unwrap_or_default();
        let run_ns = match program.run {
            Some((run_ns, last)) if last.elapsed() <= RUN_PAUSE_MAX => run_ns,
            _ => now_ns.max(tables.last_run_ns + 1),
        };
        tables.last_run_ns = tables.last_run_ns.max(run_ns);
        program.run = Some((run_ns, Instant::now()));
        tables.programs.put(key, program);
        let kind = match program.has_written {
            true => DeletionKind::ByWriter,
            false => DeletionKind::Plain,
        };
        DeletionOrigin {
            deleter: None,
            run_ns,
            kind: kind as i32,
        }
    }

    fn program(&self, thread: Thread) -> Option<u64> {
        let cached = self.membership(thread).map(|it| it.program);
        cached.or_else(|| self.read_program(thread))
    }

    fn membership(&self, thread: Thread) -> Option<Membership> {
        let cached = self.lock().threads.peek(&thread.0).copied();
        cached.filter(|it| it.read_at.elapsed() < THREAD_TTL)
    }

    fn read_program(&self, thread: Thread) -> Option<u64> {
        let (process, read_at) = match self.membership(thread) {
            Some(cached) => (cached.process, cached.read_at),
            None => (thread.process()?, Instant::now()),
        };
        let program = self.hasher.hash_one((process.0, self.name_of(process)?));
        self.lock().threads.put(
            thread.0,
            Membership {
                process,
                read_at,
                program,
            },
        );
        Some(program)
    }

    /// An open file shows the current name, and fails once its process has ended.
    fn name_of(&self, process: Thread) -> Option<[u8; 16]> {
        let read = |file: &File| {
            let mut name = [0; 16];
            file.read_at(&mut name, 0)
                .is_ok_and(|len| len > 0)
                .then_some(name)
        };
        let cached = self.lock().name_file.clone().filter(|it| it.0 == process.0);
        cached.and_then(|it| read(&it.1)).or_else(|| {
            let file = Arc::new(process.open_name()?);
            self.lock().name_file = Some((process.0, file.clone()));
            read(&file)
        })
    }

    fn lock(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Tables {
    fn default() -> Self {
        Self {
            threads: LruCache::sparse(ENTRIES_MAX),
            programs: LruCache::sparse(ENTRIES_MAX),
            written: LruCache::sparse(ENTRIES_MAX),
            last_run_ns: 0,
            name_file: None,
        }
    }
}
