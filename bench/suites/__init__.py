"""The suites of bench/run that measure one feature, and their options.

To add one, write a module with a function `measure(run)`, and list it here. Modules are imported only
when they run, because some need packages that bench/install has yet to provide.
"""

import argparse
import ast
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

import workloads
from settings import BENCH, Settings


@dataclass(frozen=True)
class Number:
    flag: str
    default: int
    meaning: str
    least: int = 1
    variable: str = ""
    """The environment variable that replaces the default."""

    def integer(self, text: str) -> int:
        if int(text) < self.least:
            raise argparse.ArgumentTypeError(f"must be at least {self.least}")
        return int(text)


_ROUNDS = Number("--rounds", 3, "measurements of each figure")
_LARGE_FILE = Number("--mebibytes", 1024, "size of the large file")
_PORT = Number("--port", 9400, "the first of 200 free ports", variable="PORT")
GOALS = (
    "disks",
    "hadoop",
    "daily",
    "distant",
    "synced",
    "ordinary",
    "commands",
    "sharing",
    "modes",
)
AGEING = ("small", "large", "coded", "degraded", "ample", "levels", "read")
SUITES = {
    "ageing": [
        Number("--mib", 220, "MiB on each datanode, in chunks of 1 MiB", least=40),
        Number("--churn", 3, "how many times the usable space is written"),
    ],
    "append": [_LARGE_FILE, Number("--rounds", 5, _ROUNDS.meaning)],
    "backup": [Number("--files", 1_000_000, "files of the larger tree", least=10_000)],
    "compare": [Number("--rounds", 3, "further runs of the rows that are behind", least=0)],
    "core": [Number("--files", 1_000_000, "files of the large namespace; 0 skips it", 0, "FILES")],
    "disks": [Number("--disk-rate", 16, "MiB/s of each disk")],
    "erasure": [
        Number("--mib", 1024, "MiB in all large files together", least=16),
        Number("--files", 4096, "small files", least=256),
        Number("--passes", 3, "timed passes of each read"),
    ],
    "goals": [],
    "hadoop-security": [Number("--mib", 256, "size of the stream"), _ROUNDS],
    "http": [Number("--percent", 100, "part of the work to do", variable="PERCENT")],
    "movement": [Number("--mib", 1536, "MiB of data, before replication", least=128)],
    "python": [_LARGE_FILE, Number("--files", 2048, "small files"), Number("--rounds", 5, _ROUNDS.meaning)],
    "recovery": [
        Number("--files", 1_000_000, "files in the namespace", variable="FILES"),
        Number("--mib", 2048, "size of the stream", variable="MIB"),
    ],
    "scopes": [
        Number("--files", 10_000, "small files"),
        Number("--directories", 100_000, "directories that get a quota"),
        Number("--rounds", 5, _ROUNDS.meaning),
    ],
    "versions": [
        Number("--puts", 10_000, "puts for each rate"),
        Number("--keys", 100, "keys that get a history"),
        Number("--versions", 1000, "old versions of each"),
        Number("--rounds", 5, _ROUNDS.meaning),
    ],
    "watch": [
        Number("--files", 20_000, "small files for each rate"),
        Number("--old", 1_000_000, "files that are already there at a resume"),
        Number("--samples", 300, "files whose delay is measured"),
        _ROUNDS,
    ],
    "snapshots": [
        Number("--files", 1_000_000, "files in the large tree"),
        Number("--operations", 100_000, "operations for each rate"),
        _ROUNDS,
    ],
    "straggler": [],
    "unreachable": [],
    "sync": [
        _LARGE_FILE,
        Number("--files", 100_000, "files of the unchanged tree", least=5),
        Number("--many", 0, "files of a memory test, like that of `trees`; 0 skips it", least=0),
        _ROUNDS,
    ],
    "tenants": [
        Number("--parallel", 400, "the busy user's requests in flight"),
        Number("--slow", 500, "slow transfers or listings"),
        Number("--rate", 200, "the limit; the cluster must be able to exceed it"),
        Number("--files", 5000, "files to expire"),
        Number("--seconds", 8, "duration of a latency measurement; the others take a fraction of it"),
        Number("--rounds", 5, "measurements of each rate of a lone user"),
    ],
    "trees": [
        _LARGE_FILE,
        Number("--files", 1_000_000, "files of the larger trees; 0 skips the growth", least=0),
        Number("--rounds", 5, _ROUNDS.meaning),
    ],
}


def _program(text: str) -> Path:
    if not (path := shutil.which(text)):
        raise argparse.ArgumentTypeError(f"{text} is not a program")
    return Path(path).absolute()


def parser(suite: str, settings: Settings) -> argparse.ArgumentParser:
    about = ast.get_docstring(ast.parse((BENCH / f"suites/{suite.replace('-', '_')}.py").read_text()))
    result = argparse.ArgumentParser(
        f"bench/run {suite}", description=about, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = result.add_argument
    add("--dfs", type=lambda it: Path(it).absolute(), default=settings.dfs, help="the program to measure")
    for number in (*SUITES[suite], _PORT):
        shown = f"${number.variable} or {number.default}" if number.variable else number.default
        default = os.environ.get(number.variable) or number.default
        add(number.flag, type=number.integer, default=default, help=f"{number.meaning} (default: {shown})")
    if suite in ("core", "http", "recovery", "snapshots"):
        add("--bench", type=Path, default=Path(os.environ["BIN"], "bench"), help="the load generator")
    if suite in ("erasure", "movement"):
        add("--set", action="append", default=[], metavar="KEY=VALUE", help="passed to `dfs admin settings`")
    if suite == "erasure":
        sections = ("large", "small", "peer")
        add("--sections", nargs="+", choices=sections, default=sections, help="default: all")
        add("--weed", type=Path, default=settings.tools / "seaweedfs/env/bin/weed", help="SeaweedFS")
    if suite == "ageing":
        add("--sections", nargs="+", choices=AGEING, default=AGEING, help="default: all")
        add("--baseline", type=_program, help="the dfs of release 0.4.0, for the section `ample`")
    if suite == "tenants":
        parts = ("fairness", "lone", "slow", "top", "limit", "expiry")
        add("--sections", nargs="+", choices=parts, default=parts, help="default: all")
    if suite in ("snapshots", "tenants", "trees"):
        add("--baseline", type=Path, help="an earlier dfs; without it, rates are not measured")
    if suite in ("compare", "goals"):
        names = GOALS if suite == "goals" else [name for it in workloads.SUITES.values() for name in it]
        add("--sections", nargs="+", choices=names, default=names, help="default: all")
        add("--baseline", type=_program, required=suite == "compare", help="an earlier dfs")
    if suite == "disks":
        kinds = ("mount", "batch", "distant")
        add("--sections", nargs="+", choices=kinds, default=kinds, help="default: all")
        add("--baseline", type=_program, required=True, help="the dfs of release 0.4.0")
    if suite == "append":
        add("--baseline", type=_program, required=True, help="an earlier dfs")
    if suite == "snapshots":
        add("--directory", type=Path, help="where the clusters keep their data (default: $TMPDIR)")
    return result
