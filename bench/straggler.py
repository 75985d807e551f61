#!/usr/bin/env python3
"""Measures a mount of five datanodes while one of them is slow or frozen. Needs root.

The slow datanode is suspended for 90 ms of every 100. Each datanode takes each role in turn, with a new mount.
"""

import argparse
import contextlib
import os
import signal
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import processes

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


def write_stream(mount: Path) -> None:
    with (mount / "written").open("wb", buffering=0) as file:
        for _ in range(STREAM_MIB):
            file.write(BLOCK)
        os.fsync(file)


def read_stream(mount: Path) -> None:
    processes.run(["dd", f"if={mount}/read", "of=/dev/null", "bs=1M"])


def write_synced(mount: Path) -> None:
    with (mount / "synced").open("wb", buffering=0) as file:
        for _ in range(SYNCS):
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


def measure(dfs: list[str], root: Path) -> None:
    mount = root / "mount"
    mount.mkdir()
    pids = [int(path.read_text()) for path in sorted(root.glob("cluster/pids/datanode-*"))]

    @contextlib.contextmanager
    def mounted() -> Iterator[None]:
        processes.run([*dfs, "mount", mount])
        try:
            yield
        finally:
            processes.run([*dfs, "umount", mount])

    def seconds(workload: Callable[[Path], None], fault: contextlib.AbstractContextManager[None]) -> float:
        with mounted(), fault:
            start = time.perf_counter()
            workload(mount)
            return time.perf_counter() - start

    processes.run([*dfs, "admin", "settings", "trash_retention=0s", "reclaim_grace=1s"])
    seconds(write_stream, contextlib.nullcontext())
    processes.run([*dfs, "mv", "/written", "/read"])
    stalls = []
    for pid in pids:
        with mounted():
            stalls.append(stall(mount, pid))
    print(f"longest fsync with a frozen datanode: {max(stalls):.2f} s", flush=True)
    for workload in (read_stream, write_synced, write_stream):
        pairs = [
            (seconds(workload, contextlib.nullcontext()), seconds(workload, slowed(pid))) for pid in pids
        ]
        healthy, sick = map(sum, zip(*pairs, strict=True))
        print(f"{workload.__name__} with a slow datanode: {healthy / sick:.0%} of the rate", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dfs", required=True, help="the program")
    parser.add_argument("--port", type=int, default=21000, help="the first port")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as directory:
        root = Path(directory)
        layout = ["--processes", "--datanodes=5", f"--port={options.port}", "--http=0"]
        cluster = processes.start([options.dfs, "up", "--dir", root / "cluster", *layout], root / "log")
        try:
            processes.wait_until("dfs up", lambda: "Cairn is up" in (root / "log").read_text(), [cluster])
            measure([options.dfs, f"--cluster=127.0.0.1:{options.port}"], root)
        finally:
            processes.stop(cluster, grace=30)


if __name__ == "__main__":
    main()
