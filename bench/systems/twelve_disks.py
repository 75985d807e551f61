"""Cairn, MooseFS and HDFS on the same hardware: four servers with three slow disks each, and three replicas.

The disks have a page cache and no seek time. Background scans of replicas are off.
"""

from pathlib import Path

import remote
from processes import Command
from systems.base import System
from systems.cairn import HTTP_PORT, Cairn
from systems.hdfs import Hdfs
from systems.moosefs import MooseFs

SERVERS = 4
DISKS_PER_SERVER = 3
_DISK_MIB = 1000 << 10


def _wrapper(system: System) -> Command:
    return system.slow_disk_wrapper(system.settings.disk_mib_per_second, seek_ms=0, has_cache=True)


def _mount_disks(system: System, parent: Path) -> list[Path]:
    return [system.mount_tmpfs(parent / f"disk-{it}", _DISK_MIB) for it in range(DISKS_PER_SERVER)]


class CairnOnTwelveDisks(Cairn):
    """The only gateway is in the namenode."""

    datanode_ip = "127.0.0.1"
    datanode_host: Command = ()

    def _start_nodes(self) -> None:
        self._cluster.found(f'http = "127.0.0.1:{HTTP_PORT}"\n[gateway]\nauth = "simple"')
        for _ in range(SERVERS):
            self._cluster.add_datanode(
                *[_DISK_MIB] * DISKS_PER_SERVER,
                settings='scrub_rate_per_volume = "0"',
                ip=self.datanode_ip,
                wrapper=[*self.datanode_host, *_wrapper(self)],
            )


class DistantCairnOnTwelveDisks(CairnOnTwelveDisks):
    """A long link separates the datanodes from the clients and the namenode."""

    label = "Cairn, distant datanodes"
    ip, datanode_ip = f"{remote.DISTANT_NETWORK}.1", f"{remote.DISTANT_NETWORK}.2"
    datanode_host = remote.ON_DISTANT


class MooseFsOnTwelveDisks(MooseFs):
    chunkservers = SERVERS
    chunkserver_options = (("HDD_TEST_SPEED", "0"),)

    def _disks(self, state: Path) -> tuple[list[Path], Command]:
        return _mount_disks(self, state), _wrapper(self)


class HdfsOnTwelveDisks(Hdfs):
    datanodes = SERVERS
    options = ("-Ddfs.block.scanner.volume.bytes.per.second=0",)

    def _disks(self, state: Path) -> tuple[list[Path], Command]:
        return _mount_disks(self, state), _wrapper(self)
