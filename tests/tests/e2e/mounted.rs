//! A mounted folder, as a test uses it: it is unmounted and its process ended when the test is over, however it ends.

use std::fs;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::program::{Cluster, Finished, Running, eventually, finish, signal};
pub(crate) use crate::tools::has;
use crate::tools::{requires, succeeds};

/// How long the process of a mount may take to end by itself.
const ENDING: Duration = Duration::from_secs(20);

/// Requires root and the right to mount FUSE. The probe mounts without `dfs`, so that a fault of
/// the product never looks like a reason to skip.
pub(crate) fn can_mount() -> bool {
    let mount =
        "mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 probe \"$0\" 3<>/dev/fuse";
    let place = tempfile::tempdir().expect("a directory");
    let mut probe = Command::new("unshare");
    probe.args(["--mount", "sh", "-c", mount]).arg(place.path());
    requires(
        succeeds(&mut probe),
        "root and the right to mount /dev/fuse",
    )
}

/// Like [`can_mount`], but `fusermount3` will do instead of root.
pub(crate) fn can_mount_as_user() -> bool {
    if rustix::process::geteuid().is_root() {
        return can_mount();
    }
    let place = tempfile::tempdir().expect("a directory");
    // The helper sends the device over this socket. Closing it leaves a dead mount.
    let (ours, theirs) = UnixStream::pair().expect("a socket");
    let mut probe = Command::new("fusermount3");
    probe.env("_FUSE_COMMFD", "0").stdin(OwnedFd::from(theirs));
    let works = succeeds(probe.arg(place.path()));
    drop((ours, Unmount(place.path())));
    requires(works, "fusermount3 and access to /dev/fuse")
}

/// Names, kinds, modes, sizes, link targets and contents below a directory, whatever file system it is on.
pub(crate) const LISTING: &str = "find . -mindepth 1 -not -path './.git/*' -printf '%P %y %m %l\\n' | sort; \
    find . -type f -not -path './.git/*' -exec sha256sum {} + | sort -k 2";

/// Ends what a command left mounted, also if the test fails.
pub(crate) struct Unmount<'a>(pub(crate) &'a Path);

impl Drop for Unmount<'_> {
    fn drop(&mut self) {
        // Also where a new one has taken its place: the test is over.
        while is_mounted(self.0) {
            if !succeeds(Command::new("umount").arg("-l").arg(self.0))
                && !succeeds(Command::new("fusermount3").arg("-uz").arg(self.0))
            {
                break;
            }
        }
    }
}

/// A mount by `dfs mount -f`.
pub(crate) struct Mounted {
    process: Option<Child>,
    folder: PathBuf,
}

impl Mounted {
    /// Mounts on `folder`, which is made if it is not there.
    pub(crate) fn on(cluster: &Cluster, folder: PathBuf, options: &[&str]) -> Self {
        Self::start(cluster.command(["mount", "-f"]), folder, options)
    }

    /// The same by somebody who has nothing but `options` to prove who it is.
    pub(crate) fn on_as_stranger(cluster: &Cluster, folder: PathBuf, options: &[&str]) -> Self {
        Self::start(cluster.stranger(["mount", "-f"]), folder, options)
    }

    /// The same in a PID namespace of its own, where `/proc` shows none of the callers.
    pub(crate) fn in_container(cluster: &Cluster, folder: PathBuf) -> Self {
        let dfs = cluster.command(["mount", "-f"]);
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--kill-child"]);
        command.arg(dfs.get_program()).args(dfs.get_args());
        for (name, value) in dfs.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        Self::start(command, folder, &[])
    }

    /// The same by a command that ends in `mount -f`.
    pub(crate) fn start(mut command: Command, folder: PathBuf, options: &[&str]) -> Self {
        // A killed mount can still cover the mount point.
        if !is_mounted(&folder) {
            fs::create_dir_all(&folder).expect("make the mount point");
        }
        let log = folder.with_extension("log");
        let log = fs::File::create(log).expect("make a log");
        command
            .args(options)
            .arg(&folder)
            .env("CAIRN_NOSHARECACHE", "1");
        let process = command
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("start dfs mount");
        let mut mounted = Self {
            process: Some(process),
            folder,
        };
        eventually("the folder is mounted", || {
            assert!(!mounted.has_ended(), "{}", mounted.log());
            // One that is dead may still be in the table.
            is_mounted(&mounted.folder) && rustix::fs::statfs(&mounted.folder).is_ok()
        });
        mounted
    }

    /// Where it is.
    pub(crate) fn path(&self) -> &Path {
        &self.folder
    }

    /// What its process said that no test expects. Releases up to 0.5.0 warn of a second mount.
    pub(crate) fn log(&self) -> String {
        let said = fs::read_to_string(self.folder.with_extension("log")).unwrap_or_default();
        let lines = said.split_inclusive('\n');
        lines
            .filter(|line| !line.contains("the same cluster is already mounted"))
            .collect()
    }

    fn has_ended(&mut self) -> bool {
        let ended = |process: &mut Child| process.try_wait().is_ok_and(|ended| ended.is_some());
        self.process.as_mut().is_none_or(ended)
    }

    /// The number of its process.
    pub(crate) fn pid(&self) -> u32 {
        self.process.as_ref().expect("it runs").id()
    }

    /// How many requests the kernel has sent so far: each is one read(2) of the device by one of these threads.
    pub(crate) fn requests(&self) -> u64 {
        let line = "for thread in $(grep -ls ^fuser */comm); do grep ^syscr ${thread%comm}io; done";
        let counts = shell(Path::new(&format!("/proc/{}/task", self.pid())), line);
        counts.split_whitespace().flat_map(str::parse::<u64>).sum()
    }

    /// How many requests the runtime's threads answer during `work`, instead of the threads that took them.
    /// This needs `strace`: the kernel's counters also include wake-ups, which a busy machine multiplies.
    pub(crate) fn handed_on_during(&self, work: impl FnOnce()) -> usize {
        let trace = tempfile::NamedTempFile::new().expect("a file");
        let mut strace = Command::new("strace");
        strace.args(["--follow-forks", "--decode-pids=comm", "--trace=writev"]);
        strace.args([
            "--trace-path=/dev/fuse",
            "--attach",
            &self.pid().to_string(),
        ]);
        let strace = Running::start(strace.arg("--output").arg(trace.path()));
        let calls = || fs::read_to_string(trace.path()).expect("the trace");
        eventually("strace sees a reply", || {
            rustix::fs::statfs(self.path()).expect("statfs");
            calls().contains("writev(")
        });
        let replies = || {
            let is_reply = |line: &&str| line.contains("<tokio") && line.contains("writev(");
            calls().lines().filter(is_reply).count()
        };
        let before = replies();
        work();
        signal("INT", strace.id());
        strace.finish();
        replies() - before
    }

    /// `umount`, as people do it; the process then ends by itself, well.
    pub(crate) fn unmount(self) {
        tool("umount", &[self.folder.as_os_str()]).ok();
        self.wait_for_its_end();
    }

    /// Its process ends by itself, well.
    pub(crate) fn wait_for_its_end(mut self) {
        let mut process = self.process.take().expect("it runs");
        let mut status = None;
        eventually("the process of the mount ends", || {
            status = process.try_wait().expect("wait for it");
            status.is_some()
        });
        assert!(status.expect("it has ended").success(), "{}", self.log());
    }

    /// A new mount without options in the place of one that had no complaint: whatever it shows comes from the cluster.
    pub(crate) fn afresh(self, cluster: &Cluster) -> Self {
        assert_eq!(self.log(), "");
        let folder = self.folder.clone();
        self.unmount();
        Self::on(cluster, folder, &[])
    }

    /// `kill -9`. The folder stays behind, dead.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().expect("kill it");
            process.wait().expect("wait for it");
        }
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("what the mount said: {}", self.log());
        }
        drop(Unmount(&self.folder));
        let Some(mut process) = self.process.take() else {
            return;
        };
        let pid = process.id();
        if process.try_wait().is_ok_and(|ended| ended.is_none()) {
            signal("TERM", pid);
        }
        let deadline = Instant::now() + ENDING;
        while process.try_wait().is_ok_and(|ended| ended.is_none()) {
            if Instant::now() > deadline {
                // Not waited for: while programs wait for it in the kernel it may not end.
                let _ = process.kill();
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Whether something is mounted there, without asking whoever serves it.
pub(crate) fn is_mounted(folder: &Path) -> bool {
    let mut table = String::new();
    let file = fs::File::open("/proc/self/mounts");
    let read = file.and_then(|mut file| file.read_to_string(&mut table));
    let shown = folder.to_str().expect("text");
    read.is_ok()
        && table
            .lines()
            .any(|line| line.split(' ').nth(1) == Some(shown))
}

/// Runs a program of this machine to its end.
pub(crate) fn tool<A: AsRef<std::ffi::OsStr>>(name: &str, arguments: &[A]) -> Finished {
    finish(Command::new(name).args(arguments), b"")
}

/// Runs a line of shell in a directory.
#[track_caller]
pub(crate) fn shell(directory: &Path, line: &str) -> String {
    let mut command = Command::new("bash");
    command
        .args(["-c", &format!("set -euo pipefail; {line}")])
        .current_dir(directory)
        .env("LC_ALL", "C");
    // A `make` of a test is not one of the `make test` that runs it.
    for variable in ["MAKEFLAGS", "MFLAGS", "MAKELEVEL"] {
        command.env_remove(variable);
    }
    let done = finish(&mut command, b"");
    assert_eq!(
        done.status,
        Some(0),
        "{line}\nstderr: {}\nstdout: {}",
        done.err,
        done.out.escape_ascii()
    );
    String::from_utf8(done.out).expect("text")
}
