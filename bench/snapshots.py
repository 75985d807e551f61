#!/usr/bin/env python3
"""Measures what snapshots and directory totals cost, and exits with 1 if a target is missed.

Every measurement gets a new cluster of three namenodes and three datanodes on loopback. The rates of the
baseline and of this build are taken in turns, and their medians are compared.
"""

import argparse
import json
import statistics
import sys
import tempfile
from pathlib import Path

import processes

Figures = dict[str, float]

# The largest ratio of a time in the large tree to that in the small tree.
GROWTH_MAX = {"snapshot": 2.0, "du -s": 2.0}
# The same for a diff, which lists the directories above each change. The large tree is twice as deep.
DIFF_GROWTH_MAX = 4.0
# The largest loss of rate against the baseline.
LOSS_MAX = {"without snapshots": 0.10, "with a snapshot": 0.25}
SMALL_TREE = 1000


def measure(options: argparse.Namespace, dfs: Path, part: str, files: int) -> Figures:
    with tempfile.TemporaryDirectory(dir=options.directory) as name:
        work = Path(name)
        layout = ["--processes", "--namenodes=3", "--datanodes=3"]
        ports = [f"--port={options.port}", f"--http={options.port + 50}"]
        cluster = processes.start([dfs, "up", "--dir", work / "cluster", *layout, *ports], work / "up.log")
        try:
            processes.wait_until("dfs up", lambda: "Cairn is up" in (work / "up.log").read_text(), [cluster])
            namenodes = ",".join(f"127.0.0.1:{options.port + index}" for index in range(3))
            places = ["--cluster", namenodes, "--local", str(work / "local"), "--out", str(work / "out.json")]
            processes.run([options.bench, *places, "--part", part, "--files", str(files)], timeout=3600)
        finally:
            processes.stop(cluster, grace=30)
        return {figure["work"]: figure["value"] for figure in json.loads((work / "out.json").read_text())}


def report(line: str, is_met: bool) -> bool:
    print(line if is_met else f"{line}  MISSED", flush=True)
    return is_met


def compare_trees(options: argparse.Namespace) -> bool:
    small, large = (measure(options, options.dfs, "tree", files) for files in (SMALL_TREE, options.files))
    print(f"{'microseconds':<14}{SMALL_TREE:>10,} files{options.files:>12,} files{'ratio':>8}")
    results = []
    for work, time in small.items():
        ratio = large[work] / time
        line = f"{work:<14}{time:>16,.0f}{large[work]:>18,.0f}{ratio:>8.2f}"
        results.append(report(line, ratio <= GROWTH_MAX.get(work, DIFF_GROWTH_MAX)))
    return all(results)


def compare_rates(options: argparse.Namespace) -> bool:
    cases = {
        "baseline": (options.baseline, "changes"),
        "without snapshots": (options.dfs, "changes"),
        "with a snapshot": (options.dfs, "changes-with-snapshot"),
    }
    rounds = [
        {case: measure(options, dfs, part, options.operations) for case, (dfs, part) in cases.items()}
        for _ in range(options.rounds)
    ]
    results = []
    for work in rounds[0]["baseline"]:
        rates = {case: statistics.median(figures[case][work] for figures in rounds) for case in cases}
        print(f"{work:<8}{'baseline':<20}{rates['baseline']:>10,.0f} ops/s")
        for case, limit in LOSS_MAX.items():
            loss = 1 - rates[case] / rates["baseline"]
            results.append(
                report(f"{work:<8}{case:<20}{rates[case]:>10,.0f} ops/s{-loss:>+8.1%}", loss <= limit)
            )
    return all(results)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dfs", type=Path, required=True, help="a release build of dfs")
    parser.add_argument("--bench", type=Path, required=True, help="a release build of the program bench")
    parser.add_argument("--baseline", type=Path, help="an earlier dfs; without it, rates are not measured")
    parser.add_argument("--files", type=int, default=1_000_000, help="files in the large tree")
    parser.add_argument("--operations", type=int, default=100_000, help="operations for each rate")
    parser.add_argument("--rounds", type=int, default=3, help="measurements of each rate")
    parser.add_argument(
        "--directory", type=Path, default=Path("/var/tmp"), help="where the clusters keep their data"
    )
    parser.add_argument("--port", type=int, default=17400, help="the first of 100 free ports")
    options = parser.parse_args()
    results = [compare_trees(options), options.baseline is None or compare_rates(options)]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
