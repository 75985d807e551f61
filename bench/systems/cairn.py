"""Cairn: three namenodes and three datanodes, each a process, with the settings of `dfs up` and no trash."""

from pathlib import Path

from processes import Command
from systems.base import Endpoints, System

_PORT = 9400
_HTTP_PORT = 9870


class Cairn(System):
    suites = ("mount", "batch")
    # `dfs up` must stop the processes that it started.
    shutdown_seconds = 30

    def title(self) -> str:
        return "Cairn"

    def start(self) -> None:
        self.env["CAIRN_CLUSTER"] = ",".join(f"127.0.0.1:{_PORT + index}" for index in range(3))
        layout = ["--processes", "--namenodes=3", "--datanodes=3", f"--port={_PORT}", f"--http={_HTTP_PORT}"]
        self.serve("up", [self.settings.dfs, "up", "--dir", self.directory / "cluster", *layout])
        self.wait_for("dfs up", lambda: "Cairn is up" in (self.logs / "up.log").read_text())
        self.run([self.settings.dfs, "admin", "settings", "trash_retention=0s"])

    def mount_command(self, path: Path) -> Command:
        return [self.settings.dfs, "mount", "-f", path]

    def unmount_command(self, path: Path) -> Command:
        return [self.settings.dfs, "umount", path]

    def endpoints(self) -> Endpoints:
        gateway = f"127.0.0.1:{_HTTP_PORT}"
        return Endpoints(f"webhdfs://{gateway}", f"http://{gateway}/webhdfs/v1", [self.settings.dfs])
