"""What every system under test provides, and the handling of its servers and mounts."""

import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import processes
import remote
from hadoop import Hadoop
from processes import Command, Failed
from settings import BENCH, Settings

S3_CLIENT = [sys.executable, str(BENCH / "load/s3.py")]


@dataclass(frozen=True)
class Endpoints:
    """How the batch suite reaches a system."""

    hadoop_url: str
    webhdfs_url: str
    cli: Command
    """Takes the arguments of `hadoop fs`."""
    webhdfs_user: str = "user.name=root"
    """The query parameter that authenticates a request."""


class System(ABC):
    """A cluster with three replicas. The suites need `mount_command`, `endpoints` and `start_s3`."""

    suites: ClassVar[tuple[str, ...]]
    omitted_sections: ClassVar[tuple[str, ...]] = ()

    def __init__(self, settings: Settings, hadoop: Hadoop, directory: Path, logs: Path) -> None:
        self.settings = settings
        self.hadoop = hadoop
        self.directory = directory
        self.logs = logs
        self.mountpoint = directory / "mount"
        self.env: dict[str, str] = {}
        """Added to the environment of the system's programs."""
        self._servers: list[subprocess.Popen[bytes]] = []
        self._mounts: dict[Path, subprocess.Popen[bytes]] = {}
        self._tmpfs: list[Path] = []

    @abstractmethod
    def title(self) -> str:
        """The name and version."""

    @abstractmethod
    def start(self) -> None:
        """Returns when the cluster can store three replicas."""

    def mount_command(self, path: Path) -> Command:
        """Mounts with an empty cache, and stays in the foreground."""
        raise NotImplementedError

    def unmount_command(self, path: Path) -> Command:
        return ["umount", path]

    def shell_functions(self) -> list[str]:
        """The definitions that a script of the mount suite may call."""
        return []

    def endpoints(self) -> Endpoints:
        raise NotImplementedError

    def start_s3(self) -> None:
        """Follows `start`, and ends with `use_s3`."""
        raise NotImplementedError

    def use_s3(self, port: int, key: str, secret: str) -> None:
        """Points load/s3.py at the system, and creates its bucket."""
        self.env.update(S3_ENDPOINT=f"127.0.0.1:{port}", AWS_ACCESS_KEY_ID=key, AWS_SECRET_ACCESS_KEY=secret)
        self.wait_for("the S3 bucket", lambda: bool(self.run([*S3_CLIENT, "bucket"])))

    def serve(self, name: str, command: Command) -> None:
        self._servers.append(processes.start(command, self.logs / f"{name}.log", self.env))

    def run(self, command: Command) -> str:
        return processes.run(command, env=self.env)

    def wait_for(self, what: str, ready: Callable[[], bool]) -> None:
        processes.wait_until(what, ready, self._servers)

    def mount_tmpfs(self, path: Path, mib: int) -> Path:
        """Mounts a disk for a server, until `stop`."""
        path.mkdir(parents=True)
        self.run(["mount", "-t", "tmpfs", "-o", f"size={mib}m", "none", path])
        self._tmpfs.append(path)
        return path

    def slow_disk_wrapper(self, mib_per_second: int, seek_ms: int, has_cache: bool) -> Command:
        """Runs a server for which load/slow_disk.c slows down every tmpfs. All must get the same values."""
        library = self.directory / "slow_disk.so"
        if not library.exists():
            compiler = ["cc", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC"]
            values = [
                f"-DMIB_PER_SECOND={mib_per_second}",
                f"-DSEEK_MS={seek_ms}",
                f"-DHAS_CACHE={has_cache:d}",
            ]
            self.run([*compiler, *values, "-o", library, BENCH / "load/slow_disk.c"])
        return ["env", f"LD_PRELOAD={library}"]

    def mount_pid(self) -> int:
        """The process that serves `mountpoint`."""
        return self._mounts[self.mountpoint].pid

    def mount(self, path: Path, is_remote: bool = True) -> None:
        """Does nothing if `path` is already mounted."""
        if path in self._mounts:
            return
        self.run(["mkdir", "-p", path])
        command = remote.on_client(self.mount_command(path)) if is_remote else self.mount_command(path)
        process = processes.start(command, self.logs / "mount.log", self.env)
        try:
            processes.wait_until("the mount", lambda: _is_mounted(path), [process], timeout=30)
        except Failed:
            processes.stop(process)
            raise
        self._mounts[path] = process

    def unmount(self, path: Path) -> None:
        """Does nothing if `path` is not mounted. The mount is gone afterwards, even if this fails."""
        if (process := self._mounts.pop(path, None)) is None:
            return
        try:
            self.run(self.unmount_command(path))
            processes.ended(process, 10)
        finally:
            processes.stop(process)
            if _is_mounted(path):
                self.run(["umount", "--lazy", "--internal-only", "--no-canonicalize", path])

    def stop(self) -> None:
        try:
            for path in list(self._mounts):
                self.unmount(path)
        finally:
            for server in reversed(self._servers):
                processes.stop(server)
            while self._tmpfs:
                self.run(["umount", "--lazy", self._tmpfs.pop()])


def _is_mounted(path: Path) -> bool:
    """Reads the mount table, because a `stat` of the mount could hang."""
    escaped = str(path).replace(" ", r"\040")
    return any(line.split()[1] == escaped for line in Path("/proc/self/mounts").read_text().splitlines())
