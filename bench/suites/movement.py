"""Measures repair, balancing and compaction on real processes, and a client's read rate meanwhile.

Each volume is a tmpfs, so this needs root, and memory for five times the data.
"""

import bisect
import contextlib
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import processes
from cluster import Cluster
from suites.run import MIB, Run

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


def replica_sizes(cluster: Cluster) -> dict[tuple[Path, str], int]:
    sizes = {}
    for volume in cluster.root.glob("volume-*"):
        for directory, _, names in os.walk(volume):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    if name.endswith(".data"):
                        sizes[volume, name] = Path(directory, name).stat().st_size
    return sizes


def fill(cluster: Cluster, mib: int, read_mib: int) -> list[str]:
    """Stores the file that the client reads and many smaller ones, and returns the paths of those."""
    local, block = cluster.root / "files", os.urandom(MIB)
    local.mkdir()
    (local / "0").write_bytes(block * FILE_MIB)
    for number in range(1, (mib - read_mib) // FILE_MIB):
        (local / str(number)).hardlink_to(local / "0")
    (cluster.root / "read").write_bytes(block * read_mib)
    cluster.dfs("put", local, "/files")
    cluster.dfs("put", cluster.root / "read", "/read")
    return [f"/files/{path.name}" for path in local.iterdir()]


@contextlib.contextmanager
def reading(cluster: Cluster, read_mib: int) -> Iterator[Progress]:
    """Runs a client that reads one file again and again."""
    progress, stop = [(time.monotonic(), 0.0)], threading.Event()

    def read() -> None:
        while not stop.is_set():
            processes.seconds([cluster.program, "cat", "/read"], TIMEOUT, cluster.env)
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
    old = replica_sizes(cluster)
    new: dict[tuple[Path, str], int] = {}
    progress = [(time.monotonic(), 0.0)]
    cluster.dfs("admin", "resume")
    grown_at = time.monotonic()
    while progress[-1][1] < mib_min or time.monotonic() < grown_at + QUIET:
        if time.monotonic() > progress[0][0] + TIMEOUT:
            raise processes.TimedOut(f"not finished after {TIMEOUT} s and {progress[-1][1]:.0f} MiB")
        time.sleep(0.2)
        new.update((key, size) for key, size in replica_sizes(cluster).items() if key not in old)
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


def move(run: Run, cluster: Cluster, name: str, read_mib: int, mib_min: float) -> float:
    """Records the effect on the client, and returns the MiB written per second."""
    with reading(cluster, read_mib) as reads:
        time.sleep(QUIET)
        writes = watch_writes(cluster, mib_min)
    total = writes[-1][1]
    start, end = (interpolate([(mib, at) for at, mib in writes], total * part) for part in (0.1, 0.9))
    alone, during = rate(reads, reads[0][0], writes[0][0]), rate(reads, start, end)
    run.record(f"{name}: written", "MiB", total)
    run.record(f"{name}: the client's reads, against alone", "MiB/s", during, alone, READ_PART_MIN)
    return rate(writes, start, end)


def measure(run: Run) -> None:
    mib, read_mib, volume_mib = run.options.mib, run.options.mib // 6, run.options.mib * 2 + 128
    with run.cluster() as cluster:
        cluster.found('http = ""\n[cluster]\nchunk_size = "16 MiB"\ndatanode_dead_after = "5s"')
        for _ in range(3):
            cluster.add_datanode(volume_mib)
        if run.options.set:
            cluster.dfs("admin", "settings", *run.options.set)
        paths = fill(cluster, mib, read_mib)
        rested_at = time.monotonic() + COMPACTION_REST
        cluster.dfs("admin", "pause")

        cluster.kill_datanode(1)
        cluster.add_datanode(volume_mib)
        repair = move(run, cluster, "Repair", read_mib, mib * 0.9)
        run.record("Repair", "MiB/s", repair)

        cluster.add_datanode(volume_mib)
        balancing = move(run, cluster, "Balancing", read_mib, mib * 0.4)
        run.record("Balancing, against repair", "MiB/s", balancing, repair, RATE_PART_MIN)

        cluster.dfs("truncate", f"--size={int(FILE_MIB * MIB * LIVE_PART)}", *paths)
        time.sleep(max(0, rested_at - time.monotonic()))
        compaction = move(run, cluster, "Compaction", read_mib, (mib - read_mib) * LIVE_PART * 3 * 0.7)
        run.record("Compaction, against repair", "MiB/s", compaction, repair, RATE_PART_MIN)
