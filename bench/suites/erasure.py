"""Measures erasure coding on real processes, with their volumes in TMPDIR.

large, small  rs-6-3 on nine datanodes against three replicas: disk use, and reads with `dfs cat`
peer          rs-10-4 against SeaweedFS, on 14 nodes each: conversion, reads with curl, and rebuild

A read rate is the median of several passes, after one that compares all bytes.
Conversion and rebuild count from the first new fragment file to the last change of one, which leaves
out scheduling and polling delays. Degraded reads begin once the cluster knows of the loss.

TMPDIR needs eight times --mib. It defaults to /dev/shm, because on a disk Cairn
bypasses the page cache and SeaweedFS does not.
"""

import collections
import contextlib
import filecmp
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import processes
from runner import say
from suites.erasure_clusters import TIMEOUT, Cairn, SeaweedFs
from suites.run import MIB, Run

LARGE_FILES = 4
SMALL_BYTES = 4096
DISK_RATIO_MAX = 1.03
HEALTHY_RATIO_MIN = 0.9
DEGRADED_RATIO_MIN = 0.5
PEER_RATIO_MIN = 1.5
PEER_GOALS = ("conversion, MiB/s", "degraded read, MiB/s", "rebuild, MiB/s written")
MEMORY_MIB_MAX = 256


def record_memory(run: Run, name: str, cluster: Cairn) -> None:
    growth = cluster.memory_growth_mib()
    run.record(f"{name}: a datanode's peak above idle", "MiB", growth, MEMORY_MIB_MAX, most=1)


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
        rounds = [[processes.seconds(command, TIMEOUT) for command in commands] for _ in range(passes)]
        return [self.mib / statistics.median(times) for times in zip(*rounds, strict=True)]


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


def against_replicas(run: Run, name: str, cluster: Cairn, sample: Sample) -> None:
    cluster.store(sample.files)
    cluster.convert()
    cluster.wait_for_deletions()
    ideal = sample.mib * cluster.width / cluster.data
    run.record(f"{name}: disk use against (K + M) / K", "MiB", disk_mib(cluster), ideal, most=DISK_RATIO_MAX)
    node, share = typical_node(cluster)
    cluster.dfs("put", sample.files[0].parent, "/replicated")
    cat, passes = [run.options.dfs, f"--cluster={cluster.address}", "cat"], run.options.passes
    healthy, replicated = sample.read_rates([[*cat, "/coded/*"], [*cat, "/replicated/*"]], passes)
    run.record(f"{name}: read against replicas", "MiB/s", healthy, replicated, HEALTHY_RATIO_MIN)
    cluster.replace_node(node)
    [degraded] = sample.read_rates([[*cat, "/coded/*"]], passes)
    title = f"{name}: the same without a datanode ({share:.0%} of the data)"
    run.record(title, "MiB/s", degraded, replicated, DEGRADED_RATIO_MIN)
    record_memory(run, name, cluster)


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


def against_peer(run: Run, sample: Sample) -> None:
    with contextlib.ExitStack() as cleanup:
        cluster = Cairn(run, cleanup, 10, 4)
        ours = convert_and_rebuild(cluster, sample, run.options.passes)
        record_memory(run, cluster.code, cluster)
    with contextlib.ExitStack() as cleanup:
        theirs = convert_and_rebuild(SeaweedFs(run.options, cleanup), sample, run.options.passes)
    for name, value in ours.items():
        work, unit = name.split(", ")
        least = PEER_RATIO_MIN if name in PEER_GOALS else 0
        run.record(f"Against SeaweedFS: {work}", unit, value, theirs[name], least)


def measure_section(run: Run, section: str) -> None:
    with contextlib.ExitStack() as cleanup:
        root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="cairn-bench-")))
        if section == "small":
            name, sample = "4 KiB files", Sample(root, run.options.files, SMALL_BYTES)
        else:
            name, sample = "Large files", Sample(root, LARGE_FILES, run.options.mib * MIB // LARGE_FILES)
        if section == "peer":
            against_peer(run, sample)
        else:
            against_replicas(run, name, Cairn(run, cleanup, 6, 3), sample)


def measure(run: Run) -> None:
    if "peer" in run.options.sections and not run.options.weed.exists():
        raise ValueError("the section `peer` needs --weed: see bench/install")
    for section in run.options.sections:
        try:
            measure_section(run, section)
        except (processes.Failed, OSError) as error:
            say(f"erasure: {section}: {error}")
            run.has_miss = True
