#!/usr/bin/env python3
"""Measures repair, balancing and compaction on real processes, and a client's read rate meanwhile.

Each volume is a tmpfs, so this needs root, and memory for five times the data. Exits with 1 if a goal is missed.
"""

import argparse
import bisect
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import processes

MIB = 1 << 20
FILE_MIB = 4
LIVE_PART = 0.4
RATE_PART_MIN = 0.7
READ_PART_MIN = 0.5
# The leader compacts no chunk within a minute of its seal.
COMPACTION_REST = 62
# Work has ended when no replica has grown for this many seconds.
QUIET = 4
TIMEOUT = 120

# Pairs of a time and of the MiB moved until then.
Progress = list[tuple[float, float]]


class Cluster:
    """One namenode and its datanodes, which `cleanup` stops."""

    namenode_settings = 'http = ""\n[cluster]\nchunk_size = "16 MiB"\ndatanode_dead_after = "5s"'

    def __init__(self, options: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
        self.options, self.cleanup = options, cleanup
        self.root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="cairn-bench-")))
        self.address = f"127.0.0.1:{options.port}"
        self.environment = {"CAIRN_CLUSTER": self.address, "CAIRN_USER": "0"}
        self.datanodes: list[subprocess.Popen[bytes]] = []
        self.namenode = self._start(
            "namenode", options.port, f'directory = "{self.root}/namenode"\n{self.namenode_settings}'
        )
        self.dfs("namenode", "found", self.address)

    def dfs(self, *arguments: str | Path) -> str:
        return processes.run([self.options.dfs, *arguments], TIMEOUT, self.environment)

    def create_volume(self, volume: Path) -> None:
        volume.mkdir()
        processes.run(["mount", "-t", "tmpfs", "-o", f"size={self.options.mib * 2 + 128}m", "none", volume])
        self.cleanup.callback(processes.run, ["umount", volume])

    def add_datanode(self) -> None:
        number = len(self.datanodes) + 1
        volume = self.root / f"volume-{number}"
        self.create_volume(volume)
        # A host name of its own keeps the client from reading the volume directly.
        settings = (
            f'namenodes = ["{self.address}"]\nvolumes = ["{volume}"]\nreserve = "64 MiB"\nhost = "h{number}"'
        )
        self.datanodes.append(self._start("datanode", self.options.port + number, f'http = ""\n{settings}'))
        self.wait_for_datanodes()

    def wait_for_datanodes(self) -> None:
        """Waits until the leader counts as many live datanodes as are running."""
        running = [process for process in self.datanodes if process.poll() is None]

        def ready() -> bool:
            listed = json.loads(self.dfs("status", "--json"))["datanodes"]
            return len([datanode for datanode in listed if datanode["alive"]]) == len(running)

        processes.wait_until("the datanodes", ready, [self.namenode, *running])

    def replica_sizes(self) -> dict[tuple[Path, str], int]:
        sizes = {}
        for volume in self.root.glob("volume-*"):
            for directory, _, names in os.walk(volume):
                for name in names:
                    with contextlib.suppress(FileNotFoundError):
                        if name.endswith(".data"):
                            sizes[volume, name] = Path(directory, name).stat().st_size
        return sizes

    def _start(self, role: str, port: int, settings: str) -> subprocess.Popen[bytes]:
        config, address = self.root / f"{role}-{port}.toml", f"127.0.0.1:{port}"
        config.write_text(f'listen = "{address}"\nadvertise = "{address}"\n{settings}\n')
        process = processes.start([self.options.dfs, role, "--config", config], config.with_suffix(".log"))
        self.cleanup.callback(processes.stop, process)
        return process


def fill(cluster: Cluster, read_mib: int) -> list[str]:
    """Stores the file that the client reads and many smaller ones, and returns the paths of those."""
    local, block = cluster.root / "files", os.urandom(MIB)
    local.mkdir()
    (local / "0").write_bytes(block * FILE_MIB)
    for number in range(1, (cluster.options.mib - read_mib) // FILE_MIB):
        (local / str(number)).hardlink_to(local / "0")
    (cluster.root / "read").write_bytes(block * read_mib)
    cluster.dfs("put", local, "/files")
    cluster.dfs("put", cluster.root / "read", "/read")
    return [f"/files/{path.name}" for path in local.iterdir()]


@contextlib.contextmanager
def reading(cluster: Cluster, read_mib: int) -> Iterator[Progress]:
    """Runs a client that reads one file again and again."""
    progress, stop = [(time.monotonic(), 0.0)], threading.Event()
    command = ["sh", "-c", 'exec "$0" cat /read >/dev/null', cluster.options.dfs]

    def read() -> None:
        while not stop.is_set():
            processes.run(command, TIMEOUT, cluster.environment)
            progress.append((time.monotonic(), progress[-1][1] + read_mib))

    with ThreadPoolExecutor() as pool:
        reader = pool.submit(read)
        try:
            yield progress
        finally:
            stop.set()
            reader.result()


def watch_writes(cluster: Cluster, mib_min: float) -> Progress:
    """Resumes background work, records the growth of new replicas until it ends, and pauses again."""
    old = cluster.replica_sizes()
    new: dict[tuple[Path, str], int] = {}
    progress = [(time.monotonic(), 0.0)]
    cluster.dfs("admin", "resume")
    grown_at = time.monotonic()
    while progress[-1][1] < mib_min or time.monotonic() < grown_at + QUIET:
        if time.monotonic() > progress[0][0] + TIMEOUT:
            raise processes.TimedOut(f"not finished after {TIMEOUT} s and {progress[-1][1]:.0f} MiB")
        time.sleep(0.2)
        new.update((key, size) for key, size in cluster.replica_sizes().items() if key not in old)
        progress.append((time.monotonic(), sum(new.values()) / MIB))
        if progress[-1][1] > progress[-2][1]:
            grown_at = time.monotonic()
    cluster.dfs("admin", "pause")
    return progress


def interpolate(points: list[tuple[float, float]], x: float) -> float:
    index = bisect.bisect_left(points, x, 1, len(points) - 1, key=lambda point: point[0])
    (x0, y0), (x1, y1) = points[index - 1 : index + 1]
    return y0 + (y1 - y0) * (x - x0) / (x1 - x0)


def rate(progress: Progress, start: float, end: float) -> float:
    return (interpolate(progress, end) - interpolate(progress, start)) / (end - start)


def measure(cluster: Cluster, name: str, read_mib: int, mib_min: float) -> tuple[float, float]:
    """Prints a row. Returns the MiB written per second, and the part of its rate that the client kept."""
    with reading(cluster, read_mib) as reads:
        time.sleep(QUIET)
        writes = watch_writes(cluster, mib_min)
    total = writes[-1][1]
    start, end = (interpolate([(mib, at) for at, mib in writes], total * part) for part in (0.1, 0.9))
    written, alone, during = (
        rate(writes, start, end),
        rate(reads, reads[0][0], writes[0][0]),
        rate(reads, start, end),
    )
    print(
        f"| {name} | {total:.0f} | {written:.0f} | {alone:.0f} | {during:.0f} | {during / alone:.0%} |",
        flush=True,
    )
    return written, during / alone


def run(cluster: Cluster) -> dict[str, tuple[float, float]]:
    mib, read_mib = cluster.options.mib, cluster.options.mib // 6
    for _ in range(3):
        cluster.add_datanode()
    if cluster.options.set:
        cluster.dfs("admin", "settings", *cluster.options.set)
    paths = fill(cluster, read_mib)
    rested_at = time.monotonic() + COMPACTION_REST
    cluster.dfs("admin", "pause")
    print("| Work | MiB written | MiB/s written | Read alone, MiB/s | Read meanwhile, MiB/s | Kept |")
    print("|---|---:|---:|---:|---:|---:|")

    processes.stop(cluster.datanodes[0])
    cluster.wait_for_datanodes()
    cluster.add_datanode()
    results = {"Repair": measure(cluster, "Repair", read_mib, mib * 0.9)}

    cluster.add_datanode()
    results["Balancing"] = measure(cluster, "Balancing", read_mib, mib * 0.4)

    cluster.dfs("truncate", f"--size={int(FILE_MIB * MIB * LIVE_PART)}", *paths)
    time.sleep(max(0, rested_at - time.monotonic()))
    results["Compaction"] = measure(cluster, "Compaction", read_mib, (mib - read_mib) * LIVE_PART * 3 * 0.7)
    return results


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dfs", type=Path, required=True, help="the dfs program")
    parser.add_argument(
        "--mib", type=int, default=1536, help="MiB of data, before replication (default: 1536)"
    )
    parser.add_argument("--port", type=int, default=9500, help="the first of six ports (default: 9500)")
    parser.add_argument("--set", action="append", metavar="KEY=VALUE", help="passed to `dfs admin settings`")
    options = parser.parse_args()
    if options.mib < 128:
        parser.error("--mib must be at least 128")
    try:
        with contextlib.ExitStack() as cleanup:
            results = run(Cluster(options, cleanup))
    except (processes.Failed, OSError) as error:
        sys.exit(f"bench-movement: {error}")
    goals = [
        (
            "The client's lowest read rate, against alone",
            min(kept for _, kept in results.values()),
            READ_PART_MIN,
        )
    ]
    repair, _ = results.pop("Repair")
    goals += [
        (f"{name}, against repair", written / repair, RATE_PART_MIN) for name, (written, _) in results.items()
    ]
    print()
    for name, part, goal in goals:
        print(f"{name}: {part:.0%}; the goal of {goal:.0%} is {'met' if part >= goal else 'MISSED'}")
    return int(any(part < goal for _, part, goal in goals))


if __name__ == "__main__":
    sys.exit(main())
