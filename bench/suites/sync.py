"""Measures `dfs sync` beside `dfs put` and rclone, and the traffic of a mirror's rounds.

It runs in a network namespace, so the loopback device counts only these clusters.
"""

import json
import os
import statistics
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import processes
from suites.run import MIB, Run

DIRECTORY_FILES = 1000
# rclone's exit status with --error-on-no-transfer.
NOTHING_TRANSFERRED = 9


@dataclass
class Usage:
    seconds: float
    cpu_seconds: float
    peak_mib: float
    loopback_bytes: int
    output: str


def loopback_bytes() -> int:
    lines = Path("/proc/net/dev").read_text().splitlines()
    return next(int(line.split(":")[1].split()[0]) for line in lines if line.strip().startswith("lo:"))


def execute(*command: object, status: int = 0) -> Usage:
    sent, began = loopback_bytes(), time.perf_counter()
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, text=True) as process:
        output = "".join(process.stdout or ())
        _, ending, usage = os.wait4(process.pid, 0)
    if os.waitstatus_to_exitcode(ending) != status:
        raise processes.Failed(f"{command} failed")
    seconds, cpu_seconds = time.perf_counter() - began, usage.ru_utime + usage.ru_stime
    return Usage(seconds, cpu_seconds, usage.ru_maxrss / 1024, loopback_bytes() - sent, output)


def make_tree(top: Path, files: int, size: int, directory_files: int = DIRECTORY_FILES) -> Path:
    for index in range(files):
        directory = top / str(index // directory_files)
        if index % directory_files == 0:
            directory.mkdir(parents=True)
        with (directory / f"file-{index}").open("wb") as file:
            for offset in range(0, size, MIB):
                file.write(os.urandom(min(MIB, size - offset)))
    os.sync()
    return top


def compare(run: Run, title: str, ours: Callable[[], Usage], others: dict[str, Callable[[], Usage]]) -> None:
    """The programs take turns. Records the medians, whose ratio is the relative speed of `ours`."""
    turns = [[copy().seconds for copy in (ours, *others.values())] for _ in range(run.options.rounds)]
    own, *medians = map(statistics.median, zip(*turns, strict=True))
    for name, other in zip(others, medians, strict=True):
        run.record(f"{title}: {name}, against `dfs sync`", "s", other, own)


def first_copy(run: Run, dfs: Path, title: str, tree: Path) -> None:
    def copy(*arguments: object) -> Usage:
        usage = execute(dfs, *arguments)
        execute(dfs, "rm", "-r", "--skip-trash", "/first")
        os.sync()
        return usage

    puts = {
        "`put`": lambda: copy("put", "-q", tree, "/first"),
        "`put -p --sync`": lambda: copy("put", "-q", "-p", "--sync", tree, "/first"),
    }
    compare(run, title, lambda: copy("sync", "-q", f"file:{tree}", "cairn:/first"), puts)


def unchanged(run: Run, dfs: Path, tree: Path, files: int) -> None:
    sync = [dfs, "sync", "-q", "--delete", f"file:{tree}", "cairn:/unchanged"]
    execute(*sync)
    remote = [f"--hdfs-namenode=127.0.0.1:{run.options.port + 5}", "--hdfs-username=root", ":hdfs:/unchanged"]
    rclone = ["rclone", "-q", "--error-on-no-transfer", "sync", tree, *remote]
    name = execute("rclone", "version").output.splitlines()[0]
    others = {name: lambda: execute(*rclone, status=NOTHING_TRANSFERRED)}
    compare(run, f"Unchanged tree of {files:,} files", lambda: execute(*sync), others)


def rounds_of_a_mirror(run: Run, dfs: Path, tree: Path, work: Path) -> None:
    pair = ["cairn://a/mirrored", "cairn://b/mirrored"]
    execute(dfs, "sync", "-q", f"file:{tree}", pair[0])
    for command in ("init", "run"):
        execute(dfs, "mirror", command, *pair)

    def report(change: str) -> None:
        usage = execute(dfs, "mirror", "run", "--json", *pair)
        run.record(f"{change}: file data of the next round", "B", json.loads(usage.output)["bytes"])
        run.record(f"{change}: all traffic of that round", "B", usage.loopback_bytes)

    (work / "mount").mkdir()
    execute(dfs, "mount", work / "mount", f"-ojournal={work}")
    with (work / "mount/mirrored/0/file-0").open("r+b") as file:
        os.pwrite(file.fileno(), os.urandom(4096), (tree / "0/file-0").stat().st_size // 3)
    execute(dfs, "umount", work / "mount")
    report("A write of 4 KiB")
    execute(dfs, "mv", "/mirrored/0", "/mirrored/renamed")
    report("A rename of its directory")


def memory(run: Run, dfs: Path, tree: Path, files: int) -> None:
    sync = ["sync", "-q", "--delete", f"file:{tree}", "cairn:/many"]
    for title in ("First copy", "Unchanged tree"):
        run.record(f"{title}, {files:,} files: peak memory", "MiB", execute(dfs, *sync).peak_mib)


def measure(run: Run) -> None:
    options, work, dfs, files = run.options, run.scratch, run.options.dfs, run.options.files
    (work / "cairn/clusters").mkdir(parents=True)
    with ExitStack() as clusters:
        for name, port in (("a", options.port), ("b", options.port + 100)):
            clusters.enter_context(run.up(f"--hdfs={port + 5}", "--http=0", "--s3=0", port=port))
            (work / f"cairn/clusters/{name}.toml").write_text(f'namenodes = ["127.0.0.1:{port}"]\n')
        os.environ.update(XDG_CONFIG_HOME=str(work), CAIRN_CLUSTER=f"127.0.0.1:{options.port}")
        large = make_tree(work / "large", 1, options.mebibytes * MIB)
        small = make_tree(work / "small", files // 5, 4096)
        first_copy(run, dfs, f"First copy, {files // 5:,} files of 4 KiB", small)
        first_copy(run, dfs, f"First copy, one file of {options.mebibytes:,} MiB", large)
        unchanged(run, dfs, make_tree(work / "tree", files, 100), files)
        rounds_of_a_mirror(run, dfs, large, work)
        if options.many:
            memory(run, dfs, make_tree(work / "many", options.many, 0), options.many)
