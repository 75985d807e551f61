"""Measures the Python package beside `dfs cat` and s3fs, on one cluster that `dfs up` runs on loopback.

`make bench-python` runs this in an environment with the wheel. The readers take turns, and the table has medians.
"""

import argparse
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from cairnfs import CairnFileSystem
from s3fs import S3FileSystem

MIB = 1 << 20
BATCH_FILES = 256
FILE_BYTES = 4096


@contextmanager
def cluster(dfs: str) -> Iterator[dict[str, str]]:
    """Yields the variables that `dfs up` prints."""
    with (
        tempfile.TemporaryDirectory() as directory,
        subprocess.Popen(
            [dfs, "up", "--dir", directory, "--port", "0"], stdout=subprocess.PIPE, text=True
        ) as up,
    ):
        try:
            variables: dict[str, str] = {}
            for line in up.stdout or ():
                variables.update(re.findall(r"(\w+)=(\S+)", line))
                if "Ctrl-C" in line:
                    break
            yield variables
        finally:
            up.terminate()
            up.wait()


def compare(readers: dict[str, Callable[[], object]], amount: int, unit: str, rounds: int) -> None:
    """Prints each reader's rate, and its ratio to the first. An extra first round warms the caches."""
    rates: dict[str, list[float]] = {name: [] for name in readers}
    for _ in range(rounds + 1):
        for name, read in readers.items():
            began = time.perf_counter()
            read()
            rates[name].append(amount / (time.perf_counter() - began))
    baseline = statistics.median(next(iter(rates.values()))[1:])
    for name, (_, *measured) in rates.items():
        median = statistics.median(measured)
        spread = f"{min(measured):,.0f} to {max(measured):,.0f}"
        print(f"| {name} | {median:,.0f} {unit} | {spread} | {median / baseline:.2f} |", flush=True)


def stream(fs: CairnFileSystem, dfs: str, mebibytes: int, rounds: int) -> None:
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
    compare(readers, mebibytes, "MiB/s", rounds)


def small_files(fs: CairnFileSystem, s3: S3FileSystem, count: int, rounds: int) -> None:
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

    compare(
        {"s3fs, batches": lambda: batched(s3, ""), "cairnfs, batches": lambda: batched(fs, "/buckets/")},
        count,
        "files/s",
        rounds,
    )
    compare(
        {"s3fs, one by one": lambda: singly(s3, ""), "cairnfs, one by one": lambda: singly(fs, "/buckets/")},
        count,
        "files/s",
        rounds,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--dfs", default=str(Path(sys.executable).with_name("dfs")), help="default: the wheel's"
    )
    parser.add_argument("--mebibytes", type=int, default=1024, help="size of the streamed file")
    parser.add_argument("--files", type=int, default=2048, help="number of small files")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    for name in list(os.environ):
        if name.startswith(("CAIRN_", "AWS_")):
            del os.environ[name]
    with cluster(arguments.dfs) as variables:
        os.environ.update(variables, AWS_EC2_METADATA_DISABLED="true", no_proxy="127.0.0.1")
        fs = CairnFileSystem(variables["CAIRN_CLUSTER"])
        # With its default concurrency, s3fs sends a HEAD before each GET.
        s3 = S3FileSystem(
            endpoint_url=variables["AWS_ENDPOINT_URL"],
            key=variables["AWS_ACCESS_KEY_ID"],
            secret=variables["AWS_SECRET_ACCESS_KEY"],
            max_concurrency=1,
        )
        print("| Reader | Median | Range | Ratio |\n| --- | ---: | ---: | ---: |")
        stream(fs, arguments.dfs, arguments.mebibytes, arguments.rounds)
        small_files(fs, s3, arguments.files, arguments.rounds)


if __name__ == "__main__":
    main()
