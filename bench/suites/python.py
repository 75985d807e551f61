"""Measures the Python package beside `dfs cat` and s3fs, on one cluster that `dfs up` runs on loopback.

It installs the wheel in dist/python, whose `dfs` is the default. The readers take turns; figures are medians.
"""

import os
import random
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cairnfs import CairnFileSystem
from s3fs import S3FileSystem

from suites.run import MIB, Run

BATCH_FILES = 256
FILE_BYTES = 4096


def compare(run: Run, readers: dict[str, Callable[[], object]], amount: int, unit: str) -> None:
    """Records each reader's rate, and its ratio to the first. An extra first round warms the caches."""
    rates: dict[str, list[float]] = {name: [] for name in readers}
    for _ in range(run.options.rounds + 1):
        for name, read in readers.items():
            began = time.perf_counter()
            read()
            rates[name].append(amount / (time.perf_counter() - began))
    baseline = statistics.median(next(iter(rates.values()))[1:])
    for name, (_, *measured) in rates.items():
        spread = f"{min(measured):,.0f} to {max(measured):,.0f}"
        run.record(f"{name} ({spread})", unit, statistics.median(measured), baseline)


def stream(run: Run, fs: CairnFileSystem, dfs: Path, mebibytes: int) -> None:
    buffer = bytearray(os.urandom(MIB))
    with fs.open("/large", "wb") as file:
        for _ in range(mebibytes):
            file.write(buffer)

    def read(reuse_buffer: bool) -> None:
        with fs.open("/large") as file:
            while file.readinto(buffer) if reuse_buffer else file.read(MIB):
                pass
            assert file.tell() == mebibytes * MIB

    readers: dict[str, Callable[[], object]] = {
        "`dfs cat` to `/dev/null`": lambda: subprocess.check_call(
            [dfs, "cat", "/large"], stdout=subprocess.DEVNULL
        ),
        "cairnfs, `readinto` 1 MiB": lambda: read(True),
        "cairnfs, `read` 1 MiB": lambda: read(False),
    }
    compare(run, readers, mebibytes, "MiB/s")


def small_files(run: Run, fs: CairnFileSystem, s3: S3FileSystem, count: int) -> None:
    rng = random.Random(1)
    files = {f"samples/{index % 32}/{index}": rng.randbytes(FILE_BYTES) for index in range(count)}
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda key: fs.pipe_file(f"/buckets/{key}", files[key]), files))
    keys = rng.sample(list(files), count)

    def batched(system: CairnFileSystem | S3FileSystem, prefix: str) -> None:
        for start in range(0, count, BATCH_FILES):
            batch = {prefix + key: files[key] for key in keys[start : start + BATCH_FILES]}
            assert system.cat(list(batch)) == batch

    def singly(system: CairnFileSystem | S3FileSystem, prefix: str) -> None:
        assert all(system.cat_file(prefix + key) == files[key] for key in keys)

    for how, read in (("batches", batched), ("one by one", singly)):
        theirs, ours = partial(read, s3, ""), partial(read, fs, "/buckets/")
        compare(run, {f"s3fs, {how}": theirs, f"cairnfs, {how}": ours}, count, "files/s")


def measure(run: Run) -> None:
    with run.up(port=0) as cluster:
        os.environ.update(cluster.env, AWS_EC2_METADATA_DISABLED="true", no_proxy="127.0.0.1")
        fs = CairnFileSystem(cluster.env["CAIRN_CLUSTER"])
        # With its default concurrency, s3fs sends a HEAD before each GET.
        s3 = S3FileSystem(
            endpoint_url=cluster.env["AWS_ENDPOINT_URL"],
            key=cluster.env["AWS_ACCESS_KEY_ID"],
            secret=cluster.env["AWS_SECRET_ACCESS_KEY"],
            max_concurrency=1,
        )
        stream(run, fs, cluster.program, run.options.mebibytes)
        small_files(run, fs, s3, run.options.files)
