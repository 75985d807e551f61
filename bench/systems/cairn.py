"""Cairn: three namenodes and three datanodes, each a process, with the settings of `dfs up`.

The subclasses vary the cluster or the mount.
"""

import re
import shlex
from dataclasses import replace
from pathlib import Path

import remote
from cluster import THREE_OF_EACH, Cluster
from processes import Command
from systems.base import Endpoints, System

_PORT = 9400
HTTP_PORT = 9870
_HDFS_PORT = 8020
_S3_PORT = 9878
DISK_MIB_PER_SECOND = 25
DISK_SEEK_MS = 4


class Cairn(System):
    suites = ("mount", "batch", "s3")
    mount_options = "defaults"
    label = "Cairn"
    namenodes = 3
    ip = "127.0.0.1"

    def title(self) -> str:
        return self.label

    def start(self) -> None:
        self._cluster = Cluster(self.settings.dfs, self.directory, self.logs, _PORT, self.ip)
        self._start_nodes()
        self.env["CAIRN_CLUSTER"] = self._cluster.address
        # A run has its own PID namespace, in which a mount has no journal by default.
        self.env["CAIRN_JOURNAL"] = str(self.directory)
        # Each mount stands for a machine.
        self.env["CAIRN_NOSHARECACHE"] = "1"

    def _start_nodes(self) -> None:
        ports = [f"--http={HTTP_PORT}", f"--hdfs={_HDFS_PORT}", f"--s3={_S3_PORT}"]
        self._cluster.up("--processes", f"--namenodes={self.namenodes}", "--datanodes=3", *ports)
        self._cluster.open_to_other_hosts()

    def stop(self) -> None:
        with self._cluster:
            super().stop()

    def start_s3(self) -> None:
        self.env["GATEWAY_PID_FILE"] = str(self._cluster.state / "pids/namenode-1")
        self.use_s3(_S3_PORT, *self._s3_key())

    def _s3_key(self) -> tuple[str, str]:
        return "root", (self._cluster.state / "s3-secret").read_text().strip()

    def mount_command(self, path: Path) -> Command:
        return [self.settings.dfs, "mount", "-f", path, "-o", self.mount_options]

    def unmount_command(self, path: Path) -> Command:
        return [self.settings.dfs, "umount", path]

    def shell_functions(self) -> list[str]:
        command = shlex.join(map(str, remote.on_client([self.settings.dfs])))
        return [f'dfs() {{ {command} "$@"; }}']

    def endpoints(self) -> Endpoints:
        gateway = f"127.0.0.1:{HTTP_PORT}"
        return Endpoints(
            f"hdfs://127.0.0.1:{_HDFS_PORT}", f"http://{gateway}/webhdfs/v1", [self.settings.dfs]
        )


class Single(Cairn):
    label, namenodes = "Cairn, one namenode", 1


class Secured(Cairn):
    """TLS on every connection, and tokens."""

    label = "Cairn, secured"
    # Hadoop's protocols have no TLS. The suite `hadoop-security` measures them with Kerberos.
    omitted_sections = ("java",)

    def _start_nodes(self) -> None:
        self._cluster.up("--secure", *THREE_OF_EACH, f"--http={HTTP_PORT}", f"--s3={_S3_PORT}")
        authority = self._cluster.env["CAIRN_CA"]
        self.env.update(self._cluster.env, CURL_CA_BUNDLE=authority, S3_CA=authority)
        self._token = self._cluster.dfs("token", "issue", "root").strip()

    def _s3_key(self) -> tuple[str, str]:
        printed = dict(re.findall(r"(AWS_\w+)=(\S+)", self._cluster.dfs("token", "issue", "root", "--s3")))
        return printed["AWS_ACCESS_KEY_ID"], printed["AWS_SECRET_ACCESS_KEY"]

    def endpoints(self) -> Endpoints:
        url = f"https://127.0.0.1:{HTTP_PORT}/webhdfs/v1"
        return replace(super().endpoints(), webhdfs_url=url, webhdfs_user=f"delegation={self._token}")


class NoJournal(Cairn):
    label, mount_options = "`journal=none`", "journal=none"


class Wsync(Cairn):
    label, mount_options = "`wsync`", "wsync"


class Distant(Cairn):
    """The only gateway is in the namenode, and a long link separates it from the three datanodes."""

    label, ip = "Cairn, distant datanodes", f"{remote.DISTANT_NETWORK}.1"

    def _start_nodes(self) -> None:
        self._cluster.found(f"""http = "127.0.0.1:{HTTP_PORT}"
            [gateway]
            auth = "simple"
            hdfs_rpc = "127.0.0.1:{_HDFS_PORT}"
            hdfs_data = "{self.ip}:9867"
        """)
        for _ in range(3):
            self._cluster.add_datanode(ip=f"{remote.DISTANT_NETWORK}.2", wrapper=remote.ON_DISTANT)


class OneDisk(Cairn):
    """One namenode and one datanode, whose volumes load/slow_disk.c slows down."""

    label = "One disk"
    volumes_gib: tuple[int, ...] = (1000,)

    def _start_nodes(self) -> None:
        self._cluster.found('http = ""\n[cluster]\nreplication = 1')
        self._cluster.add_datanode(
            *(1024 * gib for gib in self.volumes_gib),
            settings='scrub_rate_per_volume = "0"',
            wrapper=self.slow_disk_wrapper(DISK_MIB_PER_SECOND, DISK_SEEK_MS, has_cache=False),
        )


class FourDisks(OneDisk):
    label, volumes_gib = "Four disks", (1000, 1000, 1000, 1100)
