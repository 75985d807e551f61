"""Measures what snapshots and directory totals cost.

Every measurement gets a new cluster of three namenodes and three datanodes on loopback. The rates of the
baseline and of this build are taken in turns, and their medians are compared.
"""

import statistics
from pathlib import Path

import cairn_only
from cluster import THREE_OF_EACH
from suites.run import Run

# The largest ratio of a time in the large tree to that in the small tree.
GROWTH_MAX = {"snapshot": 2.0, "du -s": 2.0}
# The same for a diff, which lists the directories above each change. The large tree is twice as deep.
DIFF_GROWTH_MAX = 4.0
# The least part of the baseline's rate.
RATE_MIN = {"without snapshots": 0.9, "with a snapshot": 0.75}
SMALL_TREE = 1000


def load(run: Run, dfs: Path, part: str, files: int) -> dict[str, float]:
    run.figures.unlink(missing_ok=True)
    with run.up(*THREE_OF_EACH, f"--http={run.options.port + 50}", dfs=dfs) as cluster:
        run.load(cluster, part, "--files", str(files))
    return {figure.work: figure.value for figure in cairn_only.read(run.figures)}


def measure(run: Run) -> None:
    options = run.options
    run.scratch = options.directory or run.scratch
    small, large = (load(run, options.dfs, "tree", files) for files in (SMALL_TREE, options.files))
    for work, time in small.items():
        title = f"{work}, {options.files:,} files against {SMALL_TREE:,}"
        run.record(title, "µs", large[work], time, most=GROWTH_MAX.get(work, DIFF_GROWTH_MAX))
    if not options.baseline:
        return
    cases = {
        "baseline": (options.baseline, "changes"),
        "without snapshots": (options.dfs, "changes"),
        "with a snapshot": (options.dfs, "changes-with-snapshot"),
    }
    rounds = [
        {case: load(run, dfs, part, options.operations) for case, (dfs, part) in cases.items()}
        for _ in range(options.rounds)
    ]
    for work in rounds[0]["baseline"]:
        rates = {case: statistics.median(figures[case][work] for figures in rounds) for case in cases}
        for case, least in RATE_MIN.items():
            run.record(f"{work} {case}, against the baseline", "ops/s", rates[case], rates["baseline"], least)
