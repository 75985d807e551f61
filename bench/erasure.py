#!/usr/bin/env python3
"""Measures erasure coding on real processes, with their volumes in TMPDIR. Exits with 1 if a goal is missed.

large, small  rs-6-3 on nine datanodes against three replicas: disk use, and reads with `dfs cat`
peer          rs-10-4 against SeaweedFS, on 14 nodes each: conversion, reads with curl, and rebuild

A read rate is the median of several passes, after one that compares all bytes.
Conversion and rebuild count from the first new fragment file to the last change of one, which leaves
out scheduling and polling delays. Degraded reads begin once the cluster knows of the loss.

TMPDIR needs eight times --mib. `make bench-erasure` defaults to /dev/shm, because on a disk Cairn
bypasses the page cache and SeaweedFS does not.
"""

import argparse
import collections
import contextlib
import filecmp
import os
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import processes
from erasure_clusters import Cairn, SeaweedFs
from movement import MIB, TIMEOUT

SECTIONS = ("large", "small", "peer")
LARGE_FILES = 4
SMALL_BYTES = 4096
DISK_RATIO_MAX = 1.03
HEALTHY_RATIO_MIN = 0.9
DEGRADED_RATIO_MIN = 0.5
PEER_RATIO_MIN = 1.5
PEER_GOALS = ("conversion, MiB/s", "degraded read, MiB/s", "rebuild, MiB/s written")
MEMORY_MIB_MAX = 256


class Table:
    """Prints each row when it is known."""

    def __init__(self) -> None:
        self.has_miss = False
        print("| Figure | Cairn | Reference | Ratio | Goal |\n|---|---:|---:|---:|---|")

    def row(self, name: str, value: float, reference: float, least: float = 0, most: float = 0) -> None:
        ratio, goal = value / reference, ""
        if least or most:
            is_met = ratio >= least if least else ratio <= most
            self.has_miss |= not is_met
            goal = f"at {'least' if least else 'most'} {least or most}: {'met' if is_met else 'MISSED'}"
        cells = (f"{it:.0f}" if it >= 100 else f"{it:.3g}" for it in (value, reference))
        print(f"| {name} | {' | '.join(cells)} | {ratio:.3f} | {goal} |", flush=True)

    def memory(self, name: str, cluster: Cairn) -> None:
        self.row(
            f"{name}: a datanode's peak above idle, MiB", cluster.memory_growth_mib(), MEMORY_MIB_MAX, most=1
        )


class Sample:
    """Files of random bytes, whose names sort in the order of their creation."""

    def __init__(self, root: Path, count: int, size: int) -> None:
        (root / "files").mkdir()
        self.files = [root / f"files/{number:07}" for number in range(count)]
        self.mib = count * size / MIB
        self._joined = root / "joined"
        with self._joined.open("wb") as joined:
            for file in self.files:
                file.write_bytes(content := os.urandom(size))
                joined.write(content)

    def read_rates(self, commands: list[processes.Command], passes: int) -> list[float]:
        """The MiB/s of commands that print all files. They take turns, so that noise affects them alike."""
        processes.run(["sync", "--file-system", self._joined], TIMEOUT)
        for command in commands:
            processes.run(
                ["bash", "-o", "pipefail", "-c", '"$@" | cmp - "$0" >&2', self._joined, *command], TIMEOUT
            )
        rounds = [[seconds(command) for command in commands] for _ in range(passes)]
        return [self.mib / statistics.median(times) for times in zip(*rounds, strict=True)]


def seconds(command: processes.Command) -> float:
    start = time.perf_counter()
    processes.run(["sh", "-c", 'exec "$@" >/dev/null', "sh", *command], TIMEOUT)
    return time.perf_counter() - start


def birth_times(paths: set[Path]) -> list[float]:
    """Leaves out files that are gone."""
    printed = processes.run(["sh", "-c", 'LC_ALL=C stat --format=%.6W "$@" || true', "sh", *paths])
    return [float(line) for line in printed.split()]


def time_writes(cluster: Cairn | SeaweedFs, work: Callable[[], None]) -> tuple[float, float]:
    """The seconds during which `work` wrote fragments, and those until it returned."""
    processes.run(["sync", "--file-system", cluster.root], TIMEOUT)
    old = cluster.fragment_files()
    with ThreadPoolExecutor() as pool:
        called, running = time.time(), pool.submit(work)
        while not running.done() and cluster.fragment_files() <= old:
            time.sleep(0.02)
        # SeaweedFS deletes its first files before the end.
        births = birth_times(cluster.fragment_files() - old)
        running.result()
    returned = time.time()
    if not (new := cluster.fragment_files() - old):
        raise processes.Failed(f"{work.__qualname__} wrote no fragment")
    if not (first := min(births + birth_times(new))):
        raise processes.Failed("TMPDIR must record the birth times of files")
    return max(path.stat().st_ctime for path in new) - first, returned - called


def typical_node(cluster: Cairn | SeaweedFs) -> tuple[int, float]:
    """The node whose share of the data is nearest to the mean, and that share. It never holds only parity."""
    held: collections.Counter[int] = collections.Counter()
    for size, node in cluster.data_fragments():
        held[node] += size
    node = min(held, key=lambda it: abs(held[it] - held.total() / cluster.width))
    return node, held[node] / held.total()


def disk_mib(cluster: Cairn | SeaweedFs) -> float:
    return sum(path.stat().st_blocks for path in cluster.fragment_files()) * 512 / MIB


def against_replicas(table: Table, name: str, cluster: Cairn, sample: Sample) -> None:
    cluster.store(sample.files)
    cluster.convert()
    cluster.wait_for_deletions()
    ideal = sample.mib * cluster.width / cluster.data
    table.row(f"{name}: disk use against (K + M) / K, MiB", disk_mib(cluster), ideal, most=DISK_RATIO_MAX)
    node, share = typical_node(cluster)
    cluster.dfs("put", sample.files[0].parent, "/replicated")
    cat, passes = [cluster.options.dfs, f"--cluster={cluster.address}", "cat"], cluster.options.passes
    healthy, replicated = sample.read_rates([[*cat, "/coded/*"], [*cat, "/replicated/*"]], passes)
    table.row(f"{name}: read against replicas, MiB/s", healthy, replicated, HEALTHY_RATIO_MIN)
    cluster.replace_node(node)
    [degraded] = sample.read_rates([[*cat, "/coded/*"]], passes)
    table.row(
        f"{name}: the same without a datanode ({share:.0%} of the data)",
        degraded,
        replicated,
        DEGRADED_RATIO_MIN,
    )
    table.memory(name, cluster)


def rebuilt_mib(cluster: Cairn | SeaweedFs, node: int) -> float:
    """Fails unless every fragment of the lost node has an identical copy on another one."""
    files = {path for path in cluster.fragment_files() if path.suffix != ".sum"}
    lost = {path for path in files if path.is_relative_to(cluster.root / f"volume-{node}")}
    live = {path.name: path for path in files - lost}
    for path in lost:
        if path.name not in live or not filecmp.cmp(path, live[path.name], shallow=False):
            raise processes.Failed(f"{path.name} was not rebuilt correctly")
    return sum(path.stat().st_size for path in lost) / MIB


def convert_and_rebuild(cluster: Cairn | SeaweedFs, sample: Sample, passes: int) -> dict[str, float]:
    curl = ["curl", "-fsSL", "--noproxy", "*", *(cluster.url.format(file.name) for file in sample.files)]
    cluster.store(sample.files)
    conversion, conversion_total = time_writes(cluster, cluster.convert)
    cluster.wait_for_deletions()
    [healthy] = sample.read_rates([curl], passes)
    node, share = typical_node(cluster)
    cluster.replace_node(node)
    [degraded] = sample.read_rates([curl], passes)
    rebuild, rebuild_total = time_writes(cluster, cluster.rebuild)
    rates = (sample.mib / conversion, degraded, rebuilt_mib(cluster, node) / rebuild)
    return {
        **dict(zip(PEER_GOALS, rates, strict=True)),
        "healthy read, MiB/s": healthy,
        "data on the lost node, %": share * 100,
        "conversion with all delays, s": conversion_total,
        "rebuild with all delays, s": rebuild_total,
    }


def against_peer(table: Table, options: argparse.Namespace, sample: Sample) -> None:
    with contextlib.ExitStack() as cleanup:
        cluster = Cairn(options, cleanup, 10, 4)
        ours = convert_and_rebuild(cluster, sample, options.passes)
        table.memory(cluster.code, cluster)
    with contextlib.ExitStack() as cleanup:
        theirs = convert_and_rebuild(SeaweedFs(options, cleanup), sample, options.passes)
    for name, value in ours.items():
        table.row(
            f"Against SeaweedFS: {name}", value, theirs[name], PEER_RATIO_MIN if name in PEER_GOALS else 0
        )


def run(table: Table, options: argparse.Namespace, section: str) -> None:
    with contextlib.ExitStack() as cleanup:
        root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="cairn-bench-")))
        if section == "small":
            name, sample = "4 KiB files", Sample(root, options.files, SMALL_BYTES)
        else:
            name, sample = "Large files", Sample(root, LARGE_FILES, options.mib * MIB // LARGE_FILES)
        if section == "peer":
            against_peer(table, options, sample)
        else:
            against_replicas(table, name, Cairn(options, cleanup, 6, 3), sample)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--dfs", type=Path, required=True, help="the dfs program")
    add("--weed", type=Path, help="the program of SeaweedFS")
    add("--sections", nargs="+", choices=SECTIONS, default=SECTIONS, help="default: all")
    add("--mib", type=int, default=1024, help="MiB in all large files together (default: 1024)")
    add("--files", type=int, default=4096, help="the number of small files (default: 4096)")
    add("--passes", type=int, default=3, help="timed passes of each read (default: 3)")
    add("--port", type=int, default=9600, help="the first of 51 ports (default: 9600)")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="passed to `dfs admin settings`")
    options = parser.parse_args()
    if options.mib < 16 or options.files < 256 or options.passes < 1:
        parser.error("the least values are --mib 16, --files 256 and --passes 1")
    if "peer" in options.sections and not (options.weed and options.weed.exists()):
        parser.error("the section `peer` needs --weed: see bench/install")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    table = Table()
    for section in options.sections:
        try:
            run(table, options, section)
        except (processes.Failed, OSError) as error:
            print(f"bench-erasure: {section}: {error}", file=sys.stderr)
            table.has_miss = True
    return int(table.has_miss)


if __name__ == "__main__":
    sys.exit(main())
