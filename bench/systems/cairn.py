"""Cairn: three namenodes and three datanodes, each a process, with the settings of `dfs up`."""

from pathlib import Path

from cluster import THREE_OF_EACH, Cluster
from processes import Command
from systems.base import Endpoints, System

_PORT = 9400
_HTTP_PORT = 9870
_HDFS_PORT = 8020
_S3_PORT = 9878


class Cairn(System):
    suites = ("mount", "batch", "s3")
    mount_options = "defaults"

    def title(self) -> str:
        return "Cairn"

    def start(self) -> None:
        self._cluster = Cluster(self.settings.dfs, self.directory, self.logs, _PORT)
        self._cluster.up(*THREE_OF_EACH, f"--http={_HTTP_PORT}", f"--hdfs={_HDFS_PORT}", f"--s3={_S3_PORT}")
        self.env["CAIRN_CLUSTER"] = self._cluster.address
        # A run has its own PID namespace, in which a mount has no journal by default.
        self.env["CAIRN_JOURNAL"] = str(self.directory)

    def stop(self) -> None:
        with self._cluster:
            super().stop()

    def start_s3(self) -> None:
        self.env["GATEWAY_PID_FILE"] = str(self._cluster.state / "pids/namenode-1")
        self.use_s3(_S3_PORT, "root", (self._cluster.state / "s3-secret").read_text().strip())

    def mount_command(self, path: Path) -> Command:
        return [self.settings.dfs, "mount", "-f", path, "-o", self.mount_options]

    def unmount_command(self, path: Path) -> Command:
        return [self.settings.dfs, "umount", path]

    def endpoints(self) -> Endpoints:
        gateway = f"127.0.0.1:{_HTTP_PORT}"
        return Endpoints(
            f"hdfs://127.0.0.1:{_HDFS_PORT}", f"http://{gateway}/webhdfs/v1", [self.settings.dfs]
        )
