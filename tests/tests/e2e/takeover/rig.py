"""A cluster, mount processes and holders for the takeover tests. DFS names the program."""

import os
import re
import signal
import socket
import subprocess
import tempfile
import threading
import unittest
from contextlib import suppress
from pathlib import Path
from typing import Any

from cairn_rig import REPOSITORY, await_cluster, eventually, run, start, stop, unmount

DFS = os.environ["DFS"]
UNIT = REPOSITORY / "deploy/systemd/cairn-mount@.service"


def has_exited(pid: int) -> bool:
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return True
    return "State:\tZ" in status and "Threads:\t1\n" in status


def has_blocked_invalidation(pid: int) -> bool:
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            if "(forgets) D " in (thread / "stat").read_text():
                return True
    return False


class Rig(unittest.TestCase):
    """Ends every process and mount that a test has started."""

    def setUp(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        self.top, self.bound, self.other = (self.work / name for name in ("top", "bound", "other"))
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.work), "CAIRN_JOURNAL": str(self.work)}
        self.processes: list[subprocess.Popen[str]] = []
        for path in (self.top, self.bound, self.other):
            path.mkdir()

    def tearDown(self) -> None:
        for path in (self.bound, self.top, self.other):
            unmount(path)
        stop(*reversed(self.processes))

    def spawn(self, *command: object, **options: Any) -> subprocess.Popen[str]:
        self.processes.append(start(*command, env=self.env, **options))
        return self.processes[-1]

    def attempt(self, *arguments: object, **options: Any) -> subprocess.CompletedProcess[str]:
        return run(DFS, *arguments, env=self.env, timeout=120, check=False, **options)

    def dfs(self, *arguments: object, **options: Any) -> str:
        return run(DFS, *arguments, env=self.env, timeout=120, **options).stdout

    def refused(self, reason: str, *flags: object, **options: Any) -> None:
        done = self.attempt("mount", self.top, "-f", "--takeover", *flags, **options)
        self.assertNotEqual(done.returncode, 0)
        self.assertIn(reason, done.stderr)

    def up(self, *flags: str, name: str = "cluster") -> subprocess.Popen[str]:
        ports = ["--port=0", "--http=0", "--s3=0"]
        cluster = self.spawn(DFS, "up", "--dir", self.work / name, *ports, *flags, stdout=subprocess.PIPE)
        self.enterContext(cluster.stdout)
        _, variables = await_cluster(cluster)
        self.env.update(variables)
        return cluster

    def mount(self, *flags: object, at: Path | None = None, prefix: str = "") -> subprocess.Popen[str]:
        """Starts a mount process, and waits until it serves."""
        at = at or self.top
        common = ["mount", at, f"--control={at}.sock", f"--instance=p{len(self.processes)}"]
        process = self.spawn(*prefix.split(), DFS, *common, "-f", "--takeover", *flags)
        eventually(lambda: process.poll() is not None or self.attempt(*common, "--check").returncode == 0)
        self.assertIsNone(process.poll())
        return process

    def take_over(self, *flags: object) -> None:
        """Runs the one command of the guide."""
        self.dfs("mount", self.top, "--takeover", "--log", self.work / "log", *flags)

    def stop(self, process: subprocess.Popen[str]) -> None:
        process.terminate()
        self.assertEqual(process.wait(60), 0)

    def hold(self) -> subprocess.Popen[str]:
        path = self.work / "holder.sock"
        path.unlink(missing_ok=True)
        self.holder_flag = f"--holder={path}"
        flags = [f"--endpoint={self.work}/csi.sock", "--node-id=node", f"--mount={self.top}"]
        holder = self.spawn(DFS, "csi", "node", *flags, self.holder_flag)
        eventually(path.exists)
        return holder

    def bind(self) -> None:
        (self.top / "volume").mkdir()
        run("sync", self.top)
        run("mount", "--bind", self.top / "volume", self.bound)


class Program:
    """Runs Python statements in another process, which has the files open.

    The test itself must not: each child would close them, and wait for the mount to do so.
    """

    LOOP = """
import errno, fcntl, mmap, os, signal, sys, time
for line in sys.stdin:
    try:
        exec(line)
        print("ok", flush=True)
    except OSError as error:
        print(errno.errorcode[error.errno], flush=True)
"""

    def __init__(self, rig: Rig, directory: Path) -> None:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = rig.spawn("python3", "-c", self.LOOP, **pipes)
        self.input, self.output = map(rig.enterContext, (self.process.stdin, self.process.stdout))
        self.run(f"os.chdir('{directory}')")

    def begin(self, statement: str) -> None:
        print(statement, file=self.input, flush=True)

    def result(self) -> str:
        return self.output.readline().strip()

    def attempt(self, statement: str) -> str:
        self.begin(statement)
        return self.result()

    def run(self, statement: str, expected: str = "ok") -> None:
        result = self.attempt(statement)
        assert result == expected, f"{statement}: {result}"


class Systemd:
    """Runs the commands of the real unit, with a notification socket and a descriptor store."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.main = rig, 0
        self.store: list[tuple[str, int]] = []
        self.unit = dict(re.findall(r"(?m)^(\w+)=(.*)$", UNIT.read_text()))
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(rig.work / "notify"))
        self.main_exited_early = False
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        while True:
            text, descriptors, _, _ = socket.recv_fds(self.socket, 4096, 8)
            fields = dict(line.split("=") for line in text.decode().splitlines())
            if "FDSTOREREMOVE" in fields:
                descriptors += [number for name, number in self.store if name == fields["FDNAME"]]
                self.store = [entry for entry in self.store if entry[1] not in descriptors]
            elif "FDSTORE" in fields and len(self.store) < int(self.unit["FileDescriptorStoreMax"]):
                self.store.insert(0, (fields["FDNAME"], descriptors.pop()))
            elif "MAINPID" in fields:
                self.main_exited_early |= self.main != 0 and has_exited(self.main)
                self.main = int(fields["MAINPID"])
            for number in descriptors:
                os.close(number)

    def execute(self, key: str) -> None:
        line = self.unit[key].replace("/usr/local/bin/dfs", DFS).replace("/var/log", str(self.rig.work))
        line = line.replace("%f", str(self.rig.top)).replace("%i", "top")
        env = self.rig.env | {"NOTIFY_SOCKET": self.socket.getsockname()}
        passed = dict(self.store if key == "ExecStart" else [])
        if passed:
            env |= {"LISTEN_FDS": str(len(passed)), "LISTEN_FDNAMES": ":".join(passed)}
        moves = [f"{100 + index}<&{number}-" for index, number in enumerate(passed.values())]
        moves += [f"{3 + index}<&{100 + index}-" for index in range(len(passed))]
        previous = self.main
        script = f"LISTEN_PID=$$ exec {line} {' '.join(moves)}"
        subprocess.run(["bash", "-c", script], env=env, pass_fds=[*passed.values()], check=True, timeout=120)
        eventually(lambda: key == "ExecStop" or self.main != previous)
        eventually(lambda: has_exited(previous))

    def kill(self) -> None:
        assert self.main != 0
        os.kill(self.main, signal.SIGKILL)
        eventually(lambda: has_exited(self.main))
        self.main = 0
