//! Locks through two mounts: `fcntl` ranges and `flock`, and what ends them.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use tempfile::TempDir;

use crate::mounted::{Mounted, can_mount, has};
use crate::program::{Cluster, eventually, signal};

/// Does what each line says, and says what came of it.
const LOCKER: &str = "
import ctypes, errno, fcntl, mmap, os, signal, struct, sys

class Alarm(Exception):
    pass

def alarm(*_):
    raise Alarm

signal.signal(signal.SIGUSR1, alarm)
# Python's own maps have a descriptor each, whose close would commit and unlock.
libc, word = ctypes.CDLL(None), ctypes.c_long
libc.mmap.restype, libc.mmap.argtypes = word, [word] * 6
libc.munmap.argtypes, libc.mincore.argtypes = [word] * 2, [word, word, ctypes.c_void_p]
fd = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT, 0o644)
kinds = {'r': fcntl.LOCK_SH, 'w': fcntl.LOCK_EX, 'u': fcntl.LOCK_UN}
print('ready', flush=True)
for line in sys.stdin:
    word, *rest = line.split()
    try:
        said = 'ok'
        if word in ('lock', 'wait'):
            kind, start, length = rest
            at_once = word == 'lock' and kind != 'u'
            fcntl.lockf(fd, kinds[kind] | (fcntl.LOCK_NB if at_once else 0), int(length), int(start))
        elif word in ('flock', 'flockwait'):
            fcntl.flock(fd, kinds[rest[0]] | (fcntl.LOCK_NB if word == 'flock' else 0))
        elif word in ('GETLK', 'OFD_GETLK', 'OFD_SETLK', 'OFD_SETLKW'):
            types = [fcntl.F_RDLCK, fcntl.F_WRLCK, fcntl.F_UNLCK]
            asked = struct.pack('hhqqi4x', types['rwu'.index(rest[0])], 0, int(rest[1]), int(rest[2]), 0)
            kind, _, start, length, pid = struct.unpack('hhqqi4x', fcntl.fcntl(fd, getattr(fcntl, 'F_' + word), asked))
            if 'GET' in word:
                said = 'free' if kind == fcntl.F_UNLCK else '%s %d %d' % ('rw'[types.index(kind)], start, length)
            if word == 'GETLK' and said != 'free':
                said += ' of %d' % pid
        elif word == 'write':
            os.pwrite(fd, rest[0].encode(), 0)
        elif word == 'map':
            mapped = libc.mmap(0, mmap.PAGESIZE, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED, fd, 0)
            ctypes.memmove(mapped, rest[0].encode(), len(rest[0]))
        elif word == 'unmap':
            assert libc.munmap(mapped, mmap.PAGESIZE) == 0
        elif word == 'cached':
            pages, length = (ctypes.c_ubyte * int(rest[0]))(), int(rest[0]) * mmap.PAGESIZE
            private = libc.mmap(0, length, mmap.PROT_READ, mmap.MAP_PRIVATE, fd, 0)
            assert libc.mincore(private, length, pages) == 0 and libc.munmap(private, length) == 0
            said = str(sum(page & 1 for page in pages))
        elif word == 'read':
            said = os.pread(fd, 100, 0).decode()
        elif word == 'fill':
            os.pwrite(fd, b'.' * (int(rest[0]) * mmap.PAGESIZE), 0)
        elif word == 'reopen':
            os.close(fd)
            fd = os.open(sys.argv[1], os.O_RDWR)
        elif word == 'close':
            os.close(os.open(sys.argv[1], os.O_RDONLY))
    except Alarm:
        said = 'interrupted'
    except OSError as error:
        said = errno.errorcode[error.errno]
    print(said, flush=True)
";

/// Adds a row to a database with a write-ahead log for each line, says how many there are, and keeps the database open.
const ADDER: &str = "
import sqlite3, sys

db = None
print('ready', flush=True)
for line in sys.stdin:
    try:
        if db is None:
            db = sqlite3.connect(sys.argv[1], timeout=0, isolation_level=None)
            db.execute('pragma journal_mode=wal')
        db.execute('create table if not exists rows (number integer)')
        db.execute('insert into rows values (1)')
        print(db.execute('select count(*) from rows').fetchone()[0], flush=True)
    except sqlite3.OperationalError as error:
        db = None
        print(error, flush=True)
";

/// A process with the file open.
struct Locker {
    process: Child,
    input: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Locker {
    fn on(file: &Path) -> Self {
        Self::run(LOCKER, file)
    }

    fn run(program: &str, file: &Path) -> Self {
        let mut process = Command::new("python3")
            .args(["-c", program])
            .arg(file)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("start python3");
        let input = process.stdin.take().expect("a pipe");
        let lines = BufReader::new(process.stdout.take().expect("a pipe")).lines();
        let mut locker = Self {
            process,
            input,
            lines,
        };
        assert_eq!(locker.said(), "ready");
        locker
    }

    fn start(&mut self, line: &str) {
        writeln!(self.input, "{line}").expect("it listens");
    }

    fn said(&mut self) -> String {
        self.lines.next().expect("it goes on").expect("text")
    }

    #[track_caller]
    fn does(&mut self, line: &str, expected: &str) {
        self.start(line);
        assert_eq!(self.said(), expected, "{line}");
    }

    /// Starts to wait, and is seen to sleep in it.
    fn waits(&mut self, line: &str) {
        self.start(line);
        let call = if line.starts_with("flock") {
            libc::SYS_flock
        } else {
            libc::SYS_fcntl
        };
        let file = format!("/proc/{}/syscall", self.process.id());
        eventually("it waits", || {
            let read = std::fs::read_to_string(&file).unwrap_or_default();
            read.starts_with(&format!("{call} "))
        });
    }

    fn kill(mut self) {
        self.process.kill().expect("kill it");
        self.process.wait().expect("wait for it");
    }
}

impl Drop for Locker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

struct Setting {
    first: Mounted,
    second: Mounted,
    cluster: Cluster,
    _work: TempDir,
}

fn setting() -> Option<Setting> {
    setting_with(|cluster| cluster)
}

fn setting_with(configure: fn(Cluster) -> Cluster) -> Option<Setting> {
    if !can_mount() || !has("python3") {
        return None;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = configure(Cluster::up(&work, &[]));
    Some(Setting {
        first: Mounted::on(&cluster, work.path().join("first"), &[]),
        second: Mounted::on(&cluster, work.path().join("second"), &[]),
        cluster,
        _work: work,
    })
}

#[test]
fn a_mount_that_cannot_see_its_callers_tells_the_locks_apart_and_is_interrupted() {
    let Some(setting) = setting() else {
        return;
    };
    let contained = Mounted::in_container(&setting.cluster, setting._work.path().join("contained"));
    let mut here = Locker::on(&setting.first.path().join("file"));
    let mut there = Locker::on(&contained.path().join("file"));
    here.does("flock w", "ok");
    there.does("flock w", "EAGAIN");
    there.does("lock w 0 0", "ok");
    there.waits("flockwait w");
    signal("USR1", there.process.id());
    assert_eq!(there.said(), "interrupted");
    here.does("flock u", "ok");
    there.does("flock w", "ok");
    here.does("flock r", "EAGAIN");
}

#[test]
fn a_signal_for_one_thread_does_not_end_the_waits_of_others() {
    const WAITERS: &str = "
import fcntl, os, signal, sys, threading

def wait():
    fd = os.open(sys.argv[1], os.O_RDWR)
    fcntl.flock(fd, fcntl.LOCK_EX)
    granted.append(fd)
    os.close(fd)

def signalled(*_):
    signals.append(1)
    if len(signals) == 20:
        print('signalled', flush=True)

granted, signals = [], []
threads = [threading.Thread(target=wait) for _ in range(8)]
for thread in threads:
    thread.start()
print('ready', flush=True)
signal.signal(signal.SIGALRM, signalled)
signal.setitimer(signal.ITIMER_REAL, 0.07, 0.07)
wait()
for thread in threads:
    thread.join()
signal.setitimer(signal.ITIMER_REAL, 0)
print(len(granted), flush=True)
";
    let Some(setting) = setting() else {
        return;
    };
    let mut holder = Locker::on(&setting.first.path().join("file"));
    holder.does("flock w", "ok");
    let mut waiters = Locker::run(WAITERS, &setting.second.path().join("file"));
    assert_eq!(waiters.said(), "signalled");
    holder.does("flock u", "ok");
    assert_eq!(waiters.said(), "9");
}

#[test]
fn two_mounts_keep_each_other_out() {
    let Some(setting) = setting() else {
        return;
    };
    let mut here = Locker::on(&setting.first.path().join("file"));
    let mut there = Locker::on(&setting.second.path().join("file"));
    // Ranges.
    here.does("lock w 0 10", "ok");
    there.does("lock w 5 10", "EAGAIN");
    there.does("lock r 9 1", "EAGAIN");
    there.does("lock w 10 10", "ok");
    here.does("lock r 15 1", "EAGAIN");
    here.does("lock u 5 5", "ok");
    there.does("lock w 5 5", "ok");
    let listed = setting.cluster.run(["locks", "/file"]).text();
    assert_eq!(
        listed.matches("fcntl").count(),
        2,
        "ranges that touch are one: {listed}"
    );
    // A descriptor of the file that is closed ends all of the process's, as POSIX has it.
    here.does("close", "ok");
    there.does("lock w 0 0", "ok");
    there.does("lock u 0 0", "ok");
    // Whole files: the two kinds do not meet.
    here.does("lock w 0 0", "ok");
    there.does("flock w", "ok");
    here.does("flock r", "EAGAIN");
    there.does("lock r 0 0", "EAGAIN");
    there.does("flock r", "ok");
    here.does("flock r", "ok");
    there.does("flock w", "EAGAIN");
    here.does("flock u", "ok");
    here.does("lock u 0 0", "ok");
    there.does("flock w", "ok");
    there.does("lock r 3 0", "ok");
    here.does("lock r 0 0", "ok");
    here.does("lock w 0 0", "EAGAIN");
    // Who gets a lock sees what the holder before has written, also in a handle that was open and had read.
    for (round, line) in ["wait w 0 5", "flockwait w"].into_iter().enumerate() {
        here.does("lock u 0 0", "ok");
        here.does("flock u", "ok");
        there.does("lock u 0 0", "ok");
        there.does("flock u", "ok");
        here.does(line, "ok");
        there.waits(line);
        here.does(&format!("write round{round}"), "ok");
        let unlock = if round == 0 { "lock u 0 5" } else { "flock u" };
        here.does(unlock, "ok");
        assert_eq!(there.said(), "ok");
        there.does("read", &format!("round{round}"));
        there.does(&format!("write after{round}"), "ok");
        there.does(unlock, "ok");
        here.does(line, "ok");
        here.does("read", &format!("after{round}"));
    }
    drop((here, there));
    assert_eq!(
        setting.first.log() + &setting.second.log(),
        "",
        "nothing went wrong"
    );
    setting.first.unmount();
    setting.second.unmount();
}

#[test]
fn who_asks_is_told_of_locks_and_those_of_an_open_file_end_with_it() {
    let Some(setting) = setting() else {
        return;
    };
    let mut here = Locker::on(&setting.first.path().join("file"));
    let mut beside = Locker::on(&setting.first.path().join("file"));
    let mut there = Locker::on(&setting.second.path().join("file"));
    here.does("lock r 5 10", "ok");
    here.does("GETLK w 0 0", "free");
    beside.does("GETLK w 0 0", &format!("r 5 10 of {}", here.process.id()));
    there.does("GETLK w 0 0", "r 5 10 of 0");
    there.does("GETLK r 0 0", "free");
    there.does("GETLK w 15 0", "free");
    // An open file is another owner than its process.
    here.does("OFD_SETLK w 5 1", "EAGAIN");
    here.does("OFD_SETLK w 20 0", "ok");
    here.does("OFD_GETLK w 20 0", "free");
    // Closing another descriptor ends only the locks of the process.
    here.does("close", "ok");
    there.does("OFD_GETLK w 0 0", "w 20 0");
    there.does("OFD_SETLK r 20 1", "EAGAIN");
    there.does("lock r 20 1", "EAGAIN");
    there.waits("OFD_SETLKW w 0 0");
    here.does("reopen", "ok");
    assert_eq!(there.said(), "ok");
    // Also of a whole file it is no `flock`.
    here.does("lock r 0 1", "EAGAIN");
    here.does("flock w", "ok");
    there.does("OFD_SETLK u 0 0", "ok");
    beside.does("GETLK w 0 0", "free");
}

#[test]
fn a_database_with_a_write_ahead_log_is_open_on_one_mount_at_a_time() {
    let Some(setting) = setting() else {
        return;
    };
    let here = || Locker::run(ADDER, &setting.first.path().join("db"));
    let (mut one, mut other) = (here(), here());
    let mut there = Locker::run(ADDER, &setting.second.path().join("db"));
    one.does("add", "1");
    other.does("add", "2");
    // SQLite's own words, after it has tried for some seconds.
    there.does("add", "locking protocol");
    drop(one);
    other.does("add", "3");
    drop(other);
    // A process that was killed has closed its files a moment later.
    let mut said = String::new();
    eventually("the database is free", || {
        there.start("add");
        said = there.said();
        said != "locking protocol"
    });
    assert_eq!(said, "4", "nothing is lost");
    assert!(setting.second.log().contains("SQLite database in WAL mode"));
}

#[test]
fn whoever_dies_lets_go() {
    let Some(mut setting) = setting_with(Cluster::with_short_sessions) else {
        return;
    };
    let (first, second) = (
        setting.first.path().join("file"),
        setting.second.path().join("file"),
    );
    for (line, unlock) in [("wait w 0 0", "lock u 0 0"), ("flockwait w", "flock u")] {
        let mut holder = Locker::on(&first);
        let mut waiter = Locker::on(&second);
        holder.does(line, "ok");
        // A signal ends the wait, and leaves nothing behind.
        waiter.waits(line);
        signal("USR1", waiter.process.id());
        assert_eq!(waiter.said(), "interrupted");
        // So does the end of the one who waits, through either mount.
        for file in [&first, &second] {
            let mut dying = Locker::on(file);
            dying.waits(line);
            dying.kill();
        }
        // The end of the holder lets the next one in, and closing does.
        waiter.waits(line);
        holder.kill();
        assert_eq!(waiter.said(), "ok");
        let mut holder = Locker::on(&first);
        holder.waits(line);
        waiter.does("reopen", "ok");
        assert_eq!(holder.said(), "ok");
        holder.does(unlock, "ok");
        waiter.does(line, "ok");
    }
    // The whole mount: its session ends, and what was synced is there.
    let mut holder = Locker::on(&first);
    holder.does("lock w 100 10", "ok");
    let mut waiter = Locker::on(&second);
    waiter.waits("wait w 100 10");
    let mut flock_holder = Locker::on(&first.with_extension("other"));
    flock_holder.does("flock w", "ok");
    let mut flock_waiter = Locker::on(&second.with_extension("other"));
    flock_waiter.waits("flockwait w");
    setting.first.kill();
    assert_eq!(waiter.said(), "ok");
    assert_eq!(flock_waiter.said(), "ok");
    drop((holder, waiter, flock_holder, flock_waiter));
    setting.second.unmount();
}

/// Adds numbered records at the end, each under a lock of the whole file.
const RECORDER: &str = "
import fcntl, os, sys

fd = os.open(sys.argv[1], os.O_RDWR)
for number in range(60):
    fcntl.flock(fd, fcntl.LOCK_EX)
    os.lseek(fd, 0, os.SEEK_END)
    os.write(fd, f'{sys.argv[2]} {number}\\n'.encode())
    fcntl.flock(fd, fcntl.LOCK_UN)
";

/// Changes times of the file, and needs no lock for that.
const TOUCHER: &str = "
import os, sys, time

while True:
    os.utime(sys.argv[1])
    time.sleep(0.005)
";

#[test]
fn what_is_added_under_a_lock_stays_whatever_others_change_meanwhile() {
    let Some(setting) = setting() else {
        return;
    };
    let mounts = [setting.first.path(), setting.second.path()];
    let file = mounts[0].join("records");
    std::fs::write(&file, "").expect("a file");
    let python = |script: &str, arguments: &[&std::ffi::OsStr]| {
        let mut command = Command::new("python3");
        command.args(["-c", script]).args(arguments);
        command.spawn().expect("start python3")
    };
    let mut toucher = python(TOUCHER, &[file.as_os_str()]);
    let names = ["a", "b", "c", "d"];
    let recorders = names.iter().enumerate().map(|(index, name)| {
        let file = mounts[index % 2].join("records");
        python(RECORDER, &[file.as_os_str(), name.as_ref()])
    });
    for mut recorder in Vec::from_iter(recorders) {
        assert!(recorder.wait().expect("wait for it").success());
    }
    toucher.kill().expect("kill it");
    toucher.wait().expect("wait for it");
    let text = std::fs::read_to_string(&file).expect("text");
    let expected = names
        .iter()
        .flat_map(|name| (0..60).map(move |number| format!("{name} {number}")));
    let missing: Vec<_> = expected
        .filter(|line| !text.lines().any(|found| found == line))
        .collect();
    assert!(missing.is_empty(), "{missing:?} in {text}");
}

#[test]
fn who_unlocks_or_downgrades_shows_what_was_written_also_to_a_map() {
    let Some(setting) = setting() else {
        return;
    };
    for (way, end) in [("map", "u"), ("map", "r"), ("write", "r")] {
        let name = format!("{way}-{end}");
        let mut here = Locker::on(&setting.first.path().join(&name));
        here.does("write old", "ok");
        here.does("reopen", "ok");
        let mut there = Locker::on(&setting.second.path().join(&name));
        here.does("lock w 0 0", "ok");
        here.does(&format!("{way} new"), "ok");
        here.does(&format!("lock {end} 0 0"), "ok");
        there.does("lock r 0 0", "ok");
        there.does("read", "new");
    }
}

#[test]
fn who_unlocks_shows_what_another_process_wrote_to_a_map_and_what_is_unmapped() {
    let Some(setting) = setting() else {
        return;
    };
    for (text, unmaps) in [("one", false), ("two", true)] {
        let on = |mount: &Mounted| Locker::on(&mount.path().join(text));
        let (mut here, mut helper) = (on(&setting.first), on(&setting.first));
        here.does("write old", "ok");
        here.does("reopen", "ok");
        let mut there = on(&setting.second);
        here.does("lock w 0 9", "ok");
        helper.does(&format!("map {text}"), "ok");
        if unmaps {
            helper.does("unmap", "ok");
        }
        here.does("lock u 0 9", "ok");
        there.does("lock r 0 9", "ok");
        there.does("read", text);
    }
}

#[test]
fn a_file_that_nobody_has_mapped_keeps_its_pages_over_writes_under_locks() {
    let Some(setting) = setting() else {
        return;
    };
    let mut here = Locker::on(&setting.first.path().join("file"));
    here.does("lock w 0 9", "ok");
    here.does("fill 8", "ok");
    for text in ["one", "two"] {
        here.does("lock u 0 9", "ok");
        here.does("lock w 0 9", "ok");
        here.does(&format!("write {text}"), "ok");
        here.does("cached 8", "8");
    }
    here.does("lock u 0 9", "ok");
    // Not over those of others.
    let mut there = Locker::on(&setting.second.path().join("file"));
    there.does("lock w 0 9", "ok");
    there.does("write new", "ok");
    there.does("lock u 0 9", "ok");
    here.does("lock r 0 9", "ok");
    here.does("read", &format!("{:.<100}", "new"));
}
