"""Takeovers and crashes of real mounts. Run one with `DFS=PROGRAM python3 cases.py -k NAME`."""

import os
import select
import shutil
import signal
import socket
import sqlite3
import subprocess
import unittest
from pathlib import Path

from cairn_rig import eventually, freeze, is_mounted, run
from rig import DFS, Program, Rig, Systemd, has_blocked_invalidation

CONTAINER = "unshare --pid --fork --kill-child"
OPEN = "f = os.open('file', os.O_RDWR | os.O_CREAT)"
TRY_LOCK = "fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB)"
TAKEOVERS = 50 if "LONG_DRILLS" in os.environ else 10
# A mount logs this when a flush takes half a second, as it may on a busy machine.
SLOW_FLUSH = "cannot return the delegations"


class Cases(Rig):
    def workload(self, name: str) -> subprocess.Popen[str]:
        script = Path(__file__).with_name("workloads.py")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = self.spawn("python3", script, self.top, *name.split(), **pipes)
        self.assertEqual(process.stdout.readline(), "running\n")
        return process

    def writer(self, directory: Path) -> Program:
        program = Program(self, directory)
        program.run(f"{OPEN}; {TRY_LOCK}; os.write(f, b'one')")
        return program

    def waiter(self, directory: Path, call: str = "lockf") -> Program:
        program = Program(self, directory)
        program.run(f"{OPEN}; signal.signal(signal.SIGUSR1, lambda *_: os.close(-1))")
        program.begin(f"fcntl.{call}(f, fcntl.LOCK_EX)")
        return program

    def complete(self, writer: Program, *waiters: Program, path: str = "/file") -> None:
        """The lock has excluded the waiters so far, and no write is lost."""
        self.assertEqual(select.select([it.output for it in waiters], [], [], 0)[0], [])
        writer.run("os.write(f, b' two'); os.fsync(f); os.close(f)")
        self.assertEqual(self.dfs("cat", path), "one two")
        for waiter in waiters:
            self.assertEqual(waiter.result(), "ok")
            waiter.run("assert os.read(f, 9) == b'one two'; os.close(f)")

    def test_repeated_takeovers_cause_no_error(self) -> None:
        self.up()
        self.take_over()
        self.mount(at=self.other)
        writer, remote = self.writer(self.top), Program(self, self.other)
        writer.run("fcntl.flock(f, fcntl.LOCK_EX)")
        waiters = [self.waiter(self.top), self.waiter(self.top, "flock")]
        interrupted = self.waiter(self.top)
        remote.run(OPEN)
        writer.run("u = os.open('unlinked', os.O_RDWR | os.O_CREAT); os.unlink('unlinked')")
        writer.run("t = os.open('.', os.O_RDWR | os.O_TMPFILE)")
        writer.run("os.mkdir('many'); names = [f'{n:0200}' for n in range(1200)]")
        writer.run("for name in names: os.mknod(f'many/{name}')")
        writer.run("listing = os.scandir('many'); seen = []")
        names = ["database wal", "database wal", "database delete", "mapping", "append", "stream", "tree"]
        workloads = [self.workload(name) for name in names]

        for number in range(TAKEOVERS):
            writer.run("seen += [next(listing).name for _ in range(20)]; os.unlink(f'many/{seen[-1]}')")
            writer.run(f"for it in u, t: os.write(it, bytes([{number}]))")
            self.take_over()
            remote.run(TRY_LOCK, "EAGAIN")
            writer.run(f"assert os.pread(u, 99, 0) == os.pread(t, 99, 0) == bytes(range({number + 1}))")

        writer.run("assert seen + [it.name for it in listing] == names")
        interrupted.process.send_signal(signal.SIGUSR1)
        self.assertEqual(interrupted.result(), "EBADF", "the signal's handler runs")
        self.complete(writer, *waiters)
        remote.run(TRY_LOCK)
        outputs = [it.communicate("")[0] for it in workloads]
        self.assertEqual([it.returncode for it in workloads], [0] * len(names))
        wal, second_wal, delete, mapped, appended, streamed, files = map(int, outputs)
        for name, rows in (("wal", wal + second_wal), ("delete", delete)):
            database = sqlite3.connect(self.other / f"{name}.db")
            self.assertEqual(database.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
            self.assertEqual(database.execute("SELECT count(*) FROM t").fetchall(), [(rows,)])
            database.close()
        self.assertEqual((self.other / "mapped").read_bytes()[4092:4100], mapped.to_bytes(8))
        self.assertEqual([*map(int, self.dfs("cat", "/appended").split())], [*range(1, appended + 1)])
        self.assertTrue((self.other / "streamed").read_bytes() == streamed.to_bytes(8) * (5 << 17))
        for number in range(1, files + 1):
            self.assertEqual((self.other / f"tree/{number // 20}/{number}").read_text(), str(number))
        log = (self.work / "log").read_text().splitlines()
        self.assertEqual([line for line in log if SLOW_FLUSH not in line], [])

    def test_the_successor_invalidates_what_the_kernel_has_cached(self) -> None:
        self.up()
        self.dfs("mkdir", "/d")
        for name in ("changed", "removed"):
            self.dfs("put", "-", f"/d/{name}", input="old")
        self.mount()
        changed, removed, added = (self.top / "d" / name for name in ("changed", "removed", "added"))
        for _ in range(50):
            self.assertEqual((changed.read_text(), removed.exists(), added.exists()), ("old", True, False))
        self.mount(prefix=CONTAINER)
        self.mount(prefix=CONTAINER)
        self.mount(at=self.other)
        (self.other / "d/changed").write_text("newer")
        (self.other / "d/removed").rename(self.other / "d/added")
        eventually(lambda: (changed.stat().st_size, removed.exists(), added.exists()) == (5, False, True))
        self.assertEqual(changed.read_text(), "newer")

    def test_after_a_crash_old_descriptors_fail_and_bind_mounts_work(self) -> None:
        self.up()
        self.hold()
        mount = self.mount(self.holder_flag)
        self.bind()
        for _ in range(3):
            old, new = self.writer(self.bound), Program(self, self.bound)
            old.run("os.fsync(f); d = os.open('.', os.O_RDONLY); m = mmap.mmap(f, 3); m[:] = b'bad'")
            mount.kill()
            mount.wait(60)
            new.begin("os.listdir()")
            self.mount(self.holder_flag)
            self.assertEqual(new.result(), "ok")
            eventually(lambda old=old: old.attempt("os.pread(f, 3, 0)") == "EIO")
            new.run(f"{OPEN}; assert os.read(f, 3) == b'one'")
            new.run(TRY_LOCK, "EAGAIN")
            mount = self.mount(self.holder_flag)
            new.run("os.stat('file'); os.listdir(); assert os.pread(f, 3, 0) == b'one'")
            for call in ("pread(f, 3, 0)", "write(f, b'x')", "ftruncate(f, 0)", "fsync(f)", "listdir(d)"):
                old.run(f"os.{call}", "EIO")
            old.run(TRY_LOCK, "EIO")
            old.begin("m[:] = b'bad'")
            self.assertEqual(old.process.wait(60), -signal.SIGBUS)
            eventually(lambda new=new: new.attempt(TRY_LOCK) == "ok")
            self.complete(new, path="/volume/file")
            new.run("os.truncate('file', 0)")

    def test_after_a_crash_no_lookup_leaves_an_old_map_writable(self) -> None:
        self.up()
        self.hold()
        mount = self.mount(self.holder_flag)
        lookups = {"listing": "os.listdir()", "open": "open('199').close()", "link": "os.link('199', 'new')"}
        for name, lookup in lookups.items():
            (self.top / name).mkdir()
            old, new = (Program(self, self.top / name) for _ in range(2))
            old.run("files = [os.open(str(n), os.O_RDWR | os.O_CREAT) for n in range(200)]")
            old.run("for f in files: os.ftruncate(f, 1 << 16)")
            old.run("for f in files: os.fsync(f)")
            # Dirty pages are slow to invalidate, so the lookup is ready before the last file's turn.
            old.run("maps = [mmap.mmap(f, 0) for f in files]; [m.write(b'x' * len(m)) for m in maps]")
            mount.kill()
            mount.wait(60)
            new.begin(lookup)
            mount = self.mount(self.holder_flag)
            self.assertEqual(new.result(), "ok")
            new.run("open('199').close()")
            # A system call gets EFAULT where a store would get SIGBUS.
            with self.subTest(name):
                old.run("os.readv(os.open('/dev/zero', os.O_RDONLY), maps[-1:])", "EFAULT")

    def test_a_recovery_completes_pending_changes_and_distrusts_cached_names(self) -> None:
        cluster = self.up()
        self.hold()
        self.dfs("put", "-", "/file", input="kept")
        mount = self.mount(self.holder_flag)
        program = Program(self, self.top)
        program.run("open('file').read(); os.mkdir('d'); [os.mknod(f'd/{n}') for n in range(50)]")
        run("sync", self.top)
        freeze(cluster)
        program.run("os.mknod('d/pending')")
        mount.kill()
        mount.wait(60)
        cluster.send_signal(signal.SIGCONT)
        self.mount(self.holder_flag)
        program.run("os.fsync(os.open('d', os.O_RDONLY))")
        self.dfs("stat", "/d/pending")
        self.dfs("mv", "/file", "/rotated")
        self.dfs("put", "-", "/file", input="other")
        program.run("f = os.open('file', os.O_WRONLY | os.O_TRUNC); os.write(f, b'new'); os.fsync(f)")
        self.assertEqual(self.dfs("cat", "/rotated", "/file"), "keptnew")

    def test_a_process_that_is_killed_during_an_invalidation_exits(self) -> None:
        cluster = self.up()
        self.hold()
        self.dfs("put", "-", "/file", input="one")
        mount = self.mount(self.holder_flag)
        program = Program(self, self.top)
        program.run("for _ in range(20): os.stat('.'); os.stat('file'); time.sleep(0.05)")
        # The silent feed invalidates the name, whose directory the request has locked.
        freeze(cluster)
        program.begin("os.mkdir('new')")
        eventually(lambda: has_blocked_invalidation(mount.pid))
        mount.kill()
        mount.wait(60)
        self.assertEqual(program.result(), "ECONNABORTED")
        cluster.send_signal(signal.SIGCONT)
        self.mount(self.holder_flag)
        program.run("assert open('file').read() == 'one'")

    def test_a_process_that_is_killed_during_the_write_back_of_a_map_exits(self) -> None:
        cluster = self.up()
        self.hold()
        self.dfs("put", "-", "/file", input="x" * (32 << 20))
        mount = self.mount(self.holder_flag)
        program = Program(self, self.top)
        program.run(f"{OPEN}; {TRY_LOCK}; m = mmap.mmap(f, 0); m.madvise(mmap.MADV_RANDOM); m[-1] = 0")
        # The write-back waits for an earlier page, whose read fails only with the kill. It then
        # queues a write of the dirty page, which no process serves.
        freeze(cluster)
        program.run("os.posix_fadvise(f, 16 << 20, 1, os.POSIX_FADV_WILLNEED)")
        program.begin("fcntl.lockf(f, fcntl.LOCK_UN)")
        eventually(lambda: has_blocked_invalidation(mount.pid))
        mount.kill()
        mount.wait(60)
        cluster.send_signal(signal.SIGCONT)
        self.mount(self.holder_flag)
        program.result()
        program.run("assert os.listdir() == ['file']")

    def test_a_restarted_holder_keeps_open_files_between_two_processes(self) -> None:
        self.up()
        holder = self.hold()
        first = self.mount(self.holder_flag)
        writer, waiter = self.writer(self.top), self.waiter(self.top)
        second = self.mount(self.holder_flag)
        self.refused("which its successor needs too")
        self.assertIsNone(first.poll())
        self.stop(first)
        holder.kill()
        held = Path(f"/proc/{self.hold().pid}/fd")
        eventually(
            lambda: (
                b"/dev/fuse" in subprocess.run(["ls", "-l", held], check=False, capture_output=True).stdout
            )
        )
        self.stop(second)
        self.assertEqual(self.dfs("cat", "/file"), "one")
        self.assertIn("no process", self.attempt("mount", self.top, "--check").stderr)
        self.refused("acts as user 0", self.holder_flag, "--user", 4321)
        self.mount(self.holder_flag)
        self.complete(writer, waiter)

    def test_without_its_holder_a_stopped_process_commits_and_does_not_unmount(self) -> None:
        self.up()
        mount = self.mount("--holder", self.work / "absent")
        writer = self.writer(self.top)
        mount.terminate()
        self.assertEqual(mount.wait(60), 1)
        self.assertEqual(self.dfs("cat", "/file"), "one")
        writer.run(f"os.mkdir('{self.top}/new')", "ENOTCONN")

    def test_the_unit_reloads_and_recovers(self) -> None:
        self.up()
        self.top.rmdir()
        systemd = Systemd(self)
        systemd.execute("ExecStart")
        self.bind()
        writer, waiter = self.writer(self.bound), self.waiter(self.bound)
        self.refused("systemctl reload")
        systemd.execute("ExecReload")
        systemd.execute("ExecReload")
        self.assertFalse(systemd.main_exited_early)
        self.complete(writer, waiter, path="/volume/file")
        for _ in range(2):
            writer.run(OPEN)
            systemd.kill()
            systemd.execute("ExecStart")
            self.assertEqual((self.bound / "file").read_text(), "one two")
            writer.run("os.close(f)", "EIO")
        for program in (writer, waiter):
            program.run("os.chdir('/')")
        subprocess.run(["umount", self.bound], check=True)
        systemd.execute("ExecStop")
        self.assertFalse(is_mounted(self.top))
        systemd.execute("ExecStart")
        systemd.kill()
        systemd.execute("ExecStart")
        self.assertEqual((self.top / "volume/file").read_text(), "one two")

    def relay(self) -> tuple[socket.socket, bytes]:
        """Starts a successor, and holds back its request. Also returns a link to the mount."""
        listener, link = (
            self.enterContext(socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)) for _ in range(2)
        )
        path = f"{self.work}/relay{len(self.processes)}"
        listener.bind(path)
        listener.listen()
        self.spawn(DFS, "mount", self.top, "-f", "--takeover", "-odefaults", "--control", path)
        request = self.enterContext(listener.accept()[0]).recv(4096)
        link.connect(f"{self.top}.sock")
        return link, request

    def test_the_mount_continues_if_its_successor_fails(self) -> None:
        self.up(name="foreign")
        foreign = self.env.pop("CAIRN_CLUSTER")
        self.up()
        self.mount()
        writer, waiter = self.writer(self.top), self.waiter(self.top)
        self.refused("another cluster", "--cluster", foreign)
        self.refused("acts as user 0", "--user", 4321)
        self.refused("takes a new mount", "--holder", self.work / "holder.sock")
        self.refused("NOTIFY_SOCKET", "--systemd")
        self.refused("read-only", "-o", "ro")
        self.refused("not a socket", "--control", self.other)
        for hangs in (False, True):
            link, request = self.relay()
            link.send(request)
            self.assertEqual(link.recv(4096), b"\x01")
            if not hangs:
                link.close()
            writer.run("os.fsync(f)")
        self.mount()
        self.complete(writer, waiter)

    def test_with_the_cluster_down_the_old_process_stays(self) -> None:
        cluster = self.up()
        self.mount()
        writer = self.writer(self.top)
        link, request = self.relay()
        freeze(cluster)
        link.send(request)
        self.refused("namenode", "--timeout=2s")
        self.assertIn(b"cannot flush", link.recv(4096))
        self.dfs("mount", self.top, "--check", "--instance=p1")
        cluster.send_signal(signal.SIGCONT)
        self.complete(writer)

    def test_another_user_cannot_take_over(self) -> None:
        self.up()
        self.mount()
        self.work.chmod(0o755)
        self.refused("belongs to user 0", user=65534, executable=shutil.copy(DFS, self.work))
        os.chmod(f"{self.top}.sock", 0o666)
        stranger = Program(self, self.work)
        stranger.run("import socket; os.setuid(65534)")
        stranger.run("s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET); s.connect('top.sock')")
        stranger.run("assert s.recv(4096) == b''")

    def test_on_a_secured_cluster_open_files_keep_their_access(self) -> None:
        self.up("--secure")
        self.dfs("mkdir", "-p", "/outer/inner")
        self.dfs("chmod", "-R", "777", "/outer")
        tokens = []
        for index, user in enumerate((4321, 4321, 4322)):
            path = self.work / f"token{index}"
            path.touch(0o600)
            path.write_text(self.dfs("token", "issue", user))
            tokens.append(f"--token-file={path}")
        self.mount(tokens[0])
        writer = self.writer(self.top / "outer/inner")
        writer.run("u = os.open('u', os.O_RDWR | os.O_CREAT); os.write(u, b'u'); os.unlink('u')")
        self.dfs("chmod", "700", "/outer")
        self.refused("access an open file", tokens[1])
        self.refused("acts as user 4321", tokens[2])
        self.mount(tokens[0])
        self.mount(tokens[0])
        writer.run("assert os.listdir() == ['file'] and os.pread(u, 9, 0) == b'u'; os.close(u)")
        self.dfs("chmod", "777", "/outer")
        self.mount(tokens[1])
        self.complete(writer, path="/outer/inner/file")

    def test_a_write_back_error_is_reported_after_a_takeover(self) -> None:
        self.up()
        mount = self.mount()
        self.mount(at=self.other)
        writer = self.writer(self.top)
        writer.run("os.fsync(f)")
        waiter = self.waiter(self.other)
        writer.run("os.write(f, b' lost')")
        mount.send_signal(signal.SIGSTOP)
        self.assertEqual(waiter.result(), "ok", "the session expires")
        mount.send_signal(signal.SIGCONT)
        self.mount()
        writer.run("os.write(f, b'unlocked')", "EIO")
        # A slow test gives the write time to be committed.
        expected = "EIO" if self.dfs("cat", "/file") == "one" else "ok"
        writer.run("os.close(f)", expected)
        writer.run("os.mkdir('done')", expected)


if __name__ == "__main__":
    unittest.main()
