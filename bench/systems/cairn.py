"""Cairn: three namenodes and three datanodes, each a process, with the settings of `dfs up`."""

from pathlib import Path

from processes import Command
from systems.base import Endpoints, System

_PORT = 9400
_HTTP_PORT = 9870
_HDFS_PORT = 8020
_S3_PORT = 9878


class Cairn(System):
    suites = ("mount", "batch", "s3")
    # `dfs up` must stop the processes that it started.
    shutdown_seconds = 30

    def title(self) -> str:
        return "Cairn"

    def start(self) -> None:
        self.env["CAIRN_CLUSTER"] = ",".join(f"127.0.0.1:{_PORT + index}" for index in range(3))
        ports = [f"--port={_PORT}", f"--http={_HTTP_PORT}", f"--hdfs={_HDFS_PORT}", f"--s3={_S3_PORT}"]
        layout = ["--processes", "--namenodes=3", "--datanodes=3", *ports]
        self.serve("up", [self.settings.dfs, "up", "--dir", self.directory / "cluster", *layout])
        self.wait_for("dfs up", lambda: "Cairn is up" in (self.logs / "up.log").read_text())

    def start_s3(self) -> None:
        self.env["GATEWAY_PID_FILE"] = str(self.directory / "cluster/pids/namenode-1")
        self.use_s3(_S3_PORT, "root", (self.directory / "cluster/s3-secret").read_text().strip())

    def mount_command(self, path: Path) -> Command:
        return [self.settings.dfs, "mount", "-f", path]

    def unmount_command(self, path: Path) -> Command:
        return [self.settings.dfs, "umount", path]

    def endpoints(self) -> Endpoints:
        gateway = f"127.0.0.1:{_HTTP_PORT}"
        return Endpoints(
            f"hdfs://127.0.0.1:{_HDFS_PORT}", f"http://{gateway}/webhdfs/v1", [self.settings.dfs]
        )
