"""Measures `dfs sync` beside `dfs put` and rclone, and the traffic of a mirror's rounds.

`make bench-sync` runs this in a network namespace, so the loopback device counts only these clusters.
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

MIB = 1 << 20
DIRECTORY_FILES = 1000
# rclone's exit status with --error-on-no-transfer.
NOTHING_TRANSFERRED = 9


@dataclass
class Usage:
    seconds: float
    peak_mib: float
    loopback_bytes: int
    output: str


def loopback_bytes() -> int:
    lines = Path("/proc/net/dev").read_text().splitlines()
    return next(int(line.split(":")[1].split()[0]) for line in lines if line.strip().startswith("lo:"))


def measure(*command: object, status: int = 0) -> Usage:
    sent, began = loopback_bytes(), time.perf_counter()
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, text=True) as process:
        output = "".join(process.stdout or ())
        _, ending, usage = os.wait4(process.pid, 0)
    if os.waitstatus_to_exitcode(ending) != status:
        raise SystemExit(f"{command} failed")
    return Usage(time.perf_counter() - began, usage.ru_maxrss / 1024, loopback_bytes() - sent, output)


@contextmanager
def cluster(dfs: str, work: Path, name: str, port: int) -> Iterator[None]:
    settings = work / f"cairn/clusters/{name}.toml"
    settings.parent.mkdir(parents=True, exist_ok=True)
    settings.write_text(f'namenodes = ["127.0.0.1:{port}"]\n')
    command = [
        dfs,
        "up",
        f"--dir={work / name}",
        f"--port={port}",
        f"--hdfs={port + 5}",
        "--http=0",
        "--s3=0",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as up:
        try:
            next(line for line in up.stdout or () if line.startswith("Ctrl-C"))
            yield
        finally:
            up.terminate()


def make_tree(top: Path, files: int, size: int) -> Path:
    for index in range(files):
        directory = top / str(index // DIRECTORY_FILES)
        if index % DIRECTORY_FILES == 0:
            directory.mkdir(parents=True)
        with (directory / f"file-{index}").open("wb") as file:
            for offset in range(0, size, MIB):
                file.write(os.urandom(min(MIB, size - offset)))
    os.sync()
    return top


def compare(
    title: str, rounds: int, ours: Callable[[], Usage], others: dict[str, Callable[[], Usage]]
) -> None:
    """The programs take turns. Prints the medians, and the speed of `ours` relative to each other one."""
    turns = [[run().seconds for run in (ours, *others.values())] for _ in range(rounds)]
    own, *medians = map(statistics.median, zip(*turns, strict=True))
    for name, other in zip(others, medians, strict=True):
        print(f"| {title} | {own:.2f} s | {name}: {other:.2f} s | {other / own:.2f} |", flush=True)


def first_copy(dfs: str, title: str, tree: Path, rounds: int) -> None:
    def copy(*arguments: object) -> Usage:
        usage = measure(dfs, *arguments)
        measure(dfs, "rm", "-r", "--skip-trash", "/first")
        os.sync()
        return usage

    puts = {
        "`put`": lambda: copy("put", "-q", tree, "/first"),
        "`put -p --sync`": lambda: copy("put", "-q", "-p", "--sync", tree, "/first"),
    }
    compare(title, rounds, lambda: copy("sync", "-q", f"file:{tree}", "cairn:/first"), puts)


def unchanged(dfs: str, tree: Path, files: int, rounds: int) -> None:
    sync = [dfs, "sync", "-q", "--delete", f"file:{tree}", "cairn:/unchanged"]
    measure(*sync)
    remote = ["--hdfs-namenode=127.0.0.1:9005", "--hdfs-username=root", ":hdfs:/unchanged"]
    rclone = ["rclone", "-q", "--error-on-no-transfer", "sync", tree, *remote]
    name = measure("rclone", "version").output.splitlines()[0]
    others = {name: lambda: measure(*rclone, status=NOTHING_TRANSFERRED)}
    compare(f"Unchanged tree of {files:,} files", rounds, lambda: measure(*sync), others)


def rounds_of_a_mirror(dfs: str, tree: Path, work: Path) -> None:
    pair = ["cairn://a/mirrored", "cairn://b/mirrored"]
    measure(dfs, "sync", "-q", f"file:{tree}", pair[0])
    for command in ("init", "run"):
        measure(dfs, "mirror", command, *pair)

    def report(change: str) -> None:
        usage = measure(dfs, "mirror", "run", "--json", *pair)
        print(f"| {change} | {json.loads(usage.output)['bytes']:,} | {usage.loopback_bytes:,} |", flush=True)

    (work / "mount").mkdir()
    measure(dfs, "mount", work / "mount")
    with (work / "mount/mirrored/0/file-0").open("r+b") as file:
        os.pwrite(file.fileno(), os.urandom(4096), (tree / "0/file-0").stat().st_size // 3)
    measure(dfs, "umount", work / "mount")
    report("A write of 4 KiB")
    measure(dfs, "mv", "/mirrored/0", "/mirrored/renamed")
    report("A rename of its directory")


def memory(dfs: str, tree: Path, files: int) -> None:
    sync = ["sync", "-q", "--delete", f"file:{tree}", "cairn:/many"]
    for title in ("First copy", "Unchanged tree"):
        print(f"| {title}, {files:,} files | {measure(dfs, *sync).peak_mib:.0f} MiB |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dfs", required=True)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--mebibytes", type=int, default=1024, help="of the large file")
    parser.add_argument("--files", type=int, default=100_000, help="of the unchanged tree")
    parser.add_argument("--many", type=int, default=1_000_000, help="files of the memory test; 0 skips it")
    options = parser.parse_args()
    dfs, files, rounds = options.dfs, options.files, options.rounds
    with (
        tempfile.TemporaryDirectory() as directory,
        cluster(dfs, work := Path(directory), "a", 9000),
        cluster(dfs, work, "b", 9100),
    ):
        os.environ.update(XDG_CONFIG_HOME=directory, CAIRN_CLUSTER="127.0.0.1:9000")
        large = make_tree(work / "large", 1, options.mebibytes * MIB)
        small = make_tree(work / "small", files // 5, 4096)
        print("| Workload | `dfs sync` | Compared with | Speed ratio |\n| --- | --: | --: | --: |")
        first_copy(dfs, f"First copy, {files // 5:,} files of 4 KiB", small, rounds)
        first_copy(dfs, f"First copy, one file of {options.mebibytes:,} MiB", large, rounds)
        unchanged(dfs, make_tree(work / "tree", files, 100), files, rounds)
        print("\n| Round after | File data sent, bytes | All traffic, bytes |\n| --- | --: | --: |")
        rounds_of_a_mirror(dfs, large, work)
        if options.many:
            print("\n| Run | Peak memory |\n| --- | --: |")
            memory(dfs, make_tree(work / "many", options.many, 0), options.many)


if __name__ == "__main__":
    main()
