"""A program that has lost a lock changes nothing on its mount (ADR 63).

The judge is a second mount, which reads the tree before and after the program's attempts.
"""

import inspect
import os
import re
import signal
import subprocess
import unittest
from contextlib import contextmanager

from cairn_rig import copy_file_range, eventually, freeze, run, stop
from network import NetworkRig
from rig import Program

PRELUDE = """
import ctypes, struct, subprocess
def ofd(kind): fcntl.fcntl(lock, fcntl.F_OFD_SETLK, struct.pack('hhqqi4x', kind, 0, 3, 4, 0))
def punch(fd):
    libc, long = ctypes.CDLL(None, use_errno=True), ctypes.c_long
    if libc.fallocate(fd, 3, long(0), long(2)): raise OSError(ctypes.get_errno(), '')
""" + inspect.getsource(copy_file_range)

# How each kind of lock is taken, and how it is given up.
LOCKS = {
    "flock": ("fcntl.flock(lock, fcntl.LOCK_EX)", "fcntl.flock(lock, fcntl.LOCK_UN)"),
    "posix": ("fcntl.lockf(lock, fcntl.LOCK_EX, 4, 3)", "fcntl.lockf(lock, fcntl.LOCK_UN, 4, 3)"),
    "shared": ("fcntl.lockf(lock, fcntl.LOCK_SH)", "os.close(lock)"),
    "ofd": ("ofd(fcntl.F_WRLCK)", "os.close(lock)"),
}

CHANGES = (
    "os.pwrite(data, b'late', 0)",
    "os.write(log, b'late')",
    "os.ftruncate(data, 1)",
    "os.ftruncate(data, 99)",
    "os.truncate('old', 0)",
    "os.open('old', os.O_WRONLY | os.O_TRUNC)",
    "os.posix_fallocate(data, 0, 99)",
    "punch(data)",
    "copy_file_range(os.open('old', os.O_RDONLY), data, 3, 0, 0)",
    "os.open('new', os.O_CREAT | os.O_WRONLY)",
    "os.mkdir('new')",
    "os.mkfifo('new')",
    "os.symlink('old', 'new')",
    "os.link('old', 'new')",
    "os.rename('old', 'new')",
    "os.unlink('old')",
    "os.rmdir('empty')",
    "os.chmod('old', 0o600)",
    "os.utime('old', (1, 1))",
    "os.setxattr('old', 'user.new', b'x')",
    "os.removexattr('old', 'user.old')",
)


def describe(top):
    def one(path):
        status = path.lstat()
        content = path.is_file() and (path.read_bytes(), status.st_mtime_ns, os.listxattr(path))
        return status.st_mode, content

    return {str(path.relative_to(top)): one(path) for path in top.rglob("*")}


class Script(Program):
    """A Program that a shell script starts as `$PYTHON "$LOOP"`."""

    def __init__(self, rig, script):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        script = f"cd {rig.top}/d; export PYTHON='python3 -c' LOOP=$0; {script}"
        self.process = rig.spawn("bash", "-ec", script, self.LOOP, **pipes)
        self.input, self.output = map(rig.enterContext, (self.process.stdin, self.process.stdout))
        self.run("pass")


class Cases(NetworkRig):
    def prepare(self, *flags, session_ttl="3s"):
        self.up()
        self.dfs("admin", "settings", f"session_ttl={session_ttl}")
        self.mount("-owsync", at=self.other)
        self.server = self.mount(*flags)
        self.shell("mkdir top/d")

    @contextmanager
    def asleep(self, lock):
        """Freezes the mount, and ends its session by taking one of its locks."""
        freeze(self.server)
        try:
            run("flock", self.other / lock, "true")
            yield
        finally:
            self.server.send_signal(signal.SIGCONT)

    def lock_holder(self, kind):
        self.shell(f"mkdir -p top/d/{kind}/empty; cd top/d/{kind}; echo first | tee old data mapped log")
        program = Program(self, self.top / "d" / kind)
        program.run(f"exec({PRELUDE!r})")
        program.run("os.setxattr('old', 'user.old', b'x')")
        program.run("lock = os.open('lock', os.O_CREAT | os.O_RDWR)")
        program.run("data, log = os.open('data', os.O_RDWR), os.open('log', os.O_WRONLY | os.O_APPEND)")
        program.run("mapped = mmap.mmap(os.open('mapped', os.O_RDWR), 0)")
        program.run(LOCKS[kind][0])
        return program

    def check_every_change(self, *flags):
        self.prepare(*flags)
        programs = {kind: self.lock_holder(kind) for kind in LOCKS}
        bystander = Program(self, self.top)
        bystander.run("mine = os.open('mine', os.O_CREAT | os.O_WRONLY)")
        for program in programs.values():
            program.run("mapped[:5] = b'dirty'; os.pwrite(data, b'dirty', 0)")
        bystander.run("os.write(mine, b'kept')")
        with self.asleep("d/flock/lock"):
            before = describe(self.other / "d")
            # The mount reads these before it can know that its session has ended.
            for program in programs.values():
                program.begin("os.rename('old', 'early')")
        for program in programs.values():
            self.assertEqual(program.result(), "EIO")
        bystander.run("os.close(mine); os.rename('mine', 'published')")
        for kind, program in programs.items():
            for change in CHANGES:
                program.run(change, "EIO")
            program.run("assert subprocess.run(['rm', 'old'], stderr=subprocess.DEVNULL).returncode")
            program.run(f"{LOCKS[kind][1]}; os.mkdir('../../{kind}')")
            program.attempt("mapped.close()")
            program.attempt("os.fsync(data)")
        self.assertEqual(describe(self.other / "d"), before)
        self.assertEqual((self.other / "published").read_text(), "kept")
        for kind, program in programs.items():
            program.run("os.pwrite(data, b'again', 0); os.fsync(data)")
            self.assertEqual((self.other / "d" / kind / "data").read_text(), "again\n")

    def test_a_lost_lock_stops_every_change_with_a_journal(self):
        self.check_every_change()

    def test_a_lost_lock_stops_every_change_with_wsync(self):
        self.check_every_change("-owsync")

    def test_a_lost_lock_stops_every_change_without_a_journal(self):
        self.check_every_change("-ojournal=none")

    def test_a_lost_lock_stops_the_children_that_inherited_it(self):
        self.prepare()
        heirs = [
            Script(self, 'flock child $PYTHON "$LOOP"'),
            Script(self, 'exec 9>shell; flock 9; $PYTHON "$LOOP"; true'),
            Script(self, """flock orphan sh -c 'exec 8<&0; setsid $PYTHON "$LOOP" <&8 &'"""),
        ]
        self.assertEqual(heirs[-1].process.wait(60), 0)
        # The start of a process is known to a hundredth of a second.
        elder = Script(self, '$PYTHON "$LOOP" <&0 & sleep 0.05; exec 9>elder; flock 9; >taken; wait')
        # A lock holder's file shows on its own mount before the commit, which the freeze could prevent.
        eventually((self.other / "d/taken").exists)
        elder.run("os.stat('taken')")
        with self.asleep("d/child"):
            pass
        for heir in heirs:
            heir.run("os.rename('taken', 'stolen')", "EIO")
        elder.run("os.rename('taken', 'moved')")
        self.assertEqual(sorted(os.listdir(self.other / "d")), ["child", "elder", "moved", "orphan", "shell"])

    def test_an_evicted_lock_holder_stays_stopped_across_takeovers(self):
        self.prepare(session_ttl="20s")
        program = self.lock_holder("flock")
        self.mount()
        self.dfs("client", "evict", eventually(lambda: session_of(self, self.top)))
        program.run("os.rename('old', 'new')", "EIO")
        self.mount()
        program.run("os.rename('old', 'new')", "EIO")
        program.run(f"{LOCKS['flock'][1]}; os.rename('old', 'new')")

    def test_a_lock_that_ends_between_a_crash_and_the_recovery_stops_its_program(self):
        self.up()
        self.hold()
        self.dfs("admin", "settings", "session_ttl=3s")
        self.mount("-owsync", at=self.other)
        server = self.mount(self.holder_flag)
        self.shell("mkdir top/d; touch top/d/old; sync top/d")
        child = Script(self, 'exec 9>shell; flock 9; $PYTHON "$LOOP"; true')
        program, bystander = Program(self, self.top / "d"), Program(self, self.top / "d")
        program.run("lock = os.open('lock', os.O_CREAT | os.O_RDWR); fcntl.lockf(lock, fcntl.LOCK_EX)")
        stop(server)
        run("flock", self.other / "d/shell", "true")
        self.mount(self.holder_flag)
        child.run("os.rename('old', 'stolen')", "EIO")
        program.run("os.unlink('old')", "EIO")
        bystander.run("os.rename('old', 'moved')")
        program.attempt("os.close(lock)")
        eventually(lambda: program.attempt("os.rename('moved', 'new')") == "ok")
        child.run("os.unlink('new')", "EIO")
        self.assertEqual(sorted(os.listdir(self.other / "d")), ["lock", "new", "shell"])

    def test_a_new_mount_after_a_crash_stops_the_programs_that_held_locks(self):
        self.up()
        server = self.mount()
        self.shell("mkdir top/d; touch top/d/old; sync top/d")
        child = Script(self, 'exec 9>shell; flock 9; $PYTHON "$LOOP"; true')
        program, bystander = Program(self, self.top / "d"), Program(self, self.top / "d")
        program.run("lock = os.open('lock', os.O_CREAT | os.O_RDWR); fcntl.lockf(lock, fcntl.LOCK_EX)")
        bystander.run("old = os.open('old', os.O_RDWR)")
        for _ in range(2):
            stop(server)
            server = self.mount()
            for each in child, program, bystander:
                each.run(f"os.chdir({str(self.top / 'd')!r})")
            child.run("os.rename('old', 'stolen')", "EIO")
            program.run("os.unlink('old')", "EIO")
        bystander.run("os.rename('old', 'moved')")
        program.attempt("os.close(lock)")
        program.run("os.rename('moved', 'new'); os.fsync(os.open('.', os.O_RDONLY))")
        child.run("os.unlink('new')", "EIO")
        self.assertEqual(self.dfs("ls", "/d").split(), ["lock", "new", "shell"])

    def test_a_late_write_conflicts_only_with_what_its_mount_has_not_seen(self):
        self.prepare("-owsync")
        self.shell("cd top; echo first | tee punched cloned contested")
        program = Program(self, self.top)
        program.run(f"exec({PRELUDE!r})")
        names = "punched", "cloned", "contested"
        program.run(f"{', '.join(names)} = [os.open(it, os.O_RDWR) for it in {names}]")
        program.run("punch(punched); copy_file_range(contested, cloned, 6, 0, 0)")
        holder = Script(self, 'flock lock $PYTHON "$LOOP"')
        program.run("os.pwrite(contested, b'older', 0)")
        with self.asleep("d/lock"):
            self.shell("echo newer >other/contested")
            program.begin("os.pwrite(punched, b'later', 0); os.pwrite(cloned, b'later', 0)")
        self.assertEqual(program.result(), "ok")
        program.run("os.fsync(punched); os.fsync(cloned)")
        program.attempt("os.fsync(contested)")
        holder.run("os.unlink('lock')", "EIO")
        self.assertEqual([self.dfs("cat", f"/{it}") for it in names], ["later\n", "later\n", "newer\n"])


def session_of(rig, mountpoint):
    """The id of a mount's session, or None while it has none."""
    found = re.findall(rf"(?m)^\s*(\d+) .*{re.escape(str(mountpoint))}\b", rig.dfs("client", "ls"))
    return max(found, key=int, default=None)


if __name__ == "__main__":
    unittest.main()
