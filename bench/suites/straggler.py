"""Measures a mount of five datanodes while one of them is slow or frozen. Needs root.

The slow datanode is suspended for 90 ms of every 100. Each datanode takes each role in turn, with a new mount.
"""

import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import processes
from cluster import Cluster
from suites.run import Run

BLOCK = os.urandom(1 << 20)
STREAM_MIB = 1024
SYNCS = 1500


@contextlib.contextmanager
def slowed(pid: int) -> Iterator[None]:
    ended = threading.Event()

    def throttle() -> None:
        while not ended.wait(0.01):
            with frozen(pid):
                time.sleep(0.09)

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


@contextlib.contextmanager
def frozen(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def write_stream(run: Run, mount: Path) -> None:
    with (mount / "written").open("wb", buffering=0) as file:
        for _ in range(run.settings.scaled(STREAM_MIB)):
            file.write(BLOCK)
        os.fsync(file)


def read_stream(run: Run, mount: Path) -> None:
    processes.run(["dd", f"if={mount}/read", "of=/dev/null", "bs=1M"])


def write_synced(run: Run, mount: Path) -> None:
    with (mount / "synced").open("wb", buffering=0) as file:
        for _ in range(run.settings.scaled(SYNCS)):
            file.write(BLOCK[:4096])
            os.fsync(file)


def stall(mount: Path, pid: int) -> float:
    """The duration of an fsync that covers new bytes, and 16 MiB that were committed before the freeze."""
    (mount / "stalled").write_bytes(BLOCK * 16)
    with (mount / "stalled").open("r+b", buffering=0) as file, frozen(pid):
        start = time.perf_counter()
        file.write(BLOCK[:4096])
        os.fsync(file)
        return time.perf_counter() - start


def compare(run: Run, cluster: Cluster) -> None:
    mount = cluster.root / "mount"
    mount.mkdir()
    pids = cluster.pids("datanode-*")

    @contextlib.contextmanager
    def mounted() -> Iterator[None]:
        cluster.dfs("mount", mount)
        try:
            yield
        finally:
            cluster.dfs("umount", mount)

    def seconds(
        workload: Callable[[Run, Path], None], fault: contextlib.AbstractContextManager[None]
    ) -> float:
        with mounted(), fault:
            start = time.perf_counter()
            workload(run, mount)
            return time.perf_counter() - start

    cluster.dfs("admin", "settings", "trash_retention=0s", "reclaim_grace=1s")
    seconds(write_stream, contextlib.nullcontext())
    cluster.dfs("mv", "/written", "/read")
    stalls = []
    for pid in pids:
        with mounted():
            stalls.append(stall(mount, pid))
    run.record("Longest fsync with a frozen datanode", "s", max(stalls))
    for workload in (read_stream, write_synced, write_stream):
        pairs = [
            (seconds(workload, contextlib.nullcontext()), seconds(workload, slowed(pid))) for pid in pids
        ]
        healthy, sick = map(sum, zip(*pairs, strict=True))
        run.record(f"{workload.__name__} with a slow datanode", "% of the rate", 100 * healthy / sick)


def measure(run: Run) -> None:
    with run.up("--processes", "--datanodes=5", "--http=0") as cluster:
        compare(run, cluster)
