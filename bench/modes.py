"""Compares the modes of a mount with each other, and with an earlier release. Start it through bench/run."""

import argparse
import os
import shutil
import statistics
import sys
from collections import defaultdict
from dataclasses import replace
from pathlib import Path

import host
import inputs
import remote
from hadoop import Hadoop
from measure import isolate_environment
from processes import Failed
from results import Results, Row, Value
from runner import Runner, say
from settings import PUBLISHED, Settings, choose
from systems.cairn import Cairn
from tables import comparison
from workloads import Sizes

SECTIONS = ["small", "names", "tree"]
# The title of each column, and its mount options.
MODES = {
    "before": ("Baseline", "defaults"),
    "journal": ("Journal", "defaults"),
    "none": ("`journal=none`", "journal=none"),
    "wsync": ("`wsync`", "wsync"),
    "before-wsync": ("Baseline, `wsync`", "wsync"),
}
# The workloads of these take about a second each, so they are repeated in turns.
REPEATED = ("before", "journal")


def speedup(row: Row, mode: str, baseline: str) -> float:
    ratio = float(row.values[mode]) / float(row.values[baseline])
    return ratio if row.unit.endswith("/s") else 1 / ratio


def meets_goals(results: Results) -> bool:
    goals: list[tuple[str, float, float]] = []
    if {"journal", "before"} <= results.systems.keys():
        for section in dict.fromkeys(row.section for row in results.rows):
            ratios = [speedup(row, "journal", "before") for row in results.rows if row.section == section]
            goals.append((f"journal to baseline, {section}", statistics.geometric_mean(ratios), 0.9))
    if {"none", "before-wsync"} <= results.systems.keys():
        for row in results.rows:
            creates = row.title.startswith("Create") and "8 threads" in row.title and "fsync" not in row.title
            if creates or "tar x" in row.title:
                goals.append((f"no journal to wsync, {row.title}", speedup(row, "none", "before-wsync"), 2))
    for title, ratio, goal in goals:
        say(f"{title}: {ratio:.2f}, and the goal is {goal}")
    return all(ratio >= goal for _, ratio, goal in goals)


def measure(settings: Settings, baseline: Path, rounds: int, scratch: Path) -> bool:
    modes, sections = choose("SYSTEMS", list(MODES)), choose("SECTIONS", SECTIONS)
    out = settings.out or settings.tools / "last-run"
    results = Results(host.origin("bench-modes"), {mode: MODES[mode][0] for mode in modes})
    isolate_environment()
    inputs.build(scratch / "inputs", Sizes(settings))
    remote.connect(scratch)
    samples: dict[tuple[str, str], list[Value]] = defaultdict(list)
    for mode in [it for it in modes if it in REPEATED] * (rounds - 1) + modes:
        directory, logs, single = scratch / mode, out / f"logs-modes-{mode}", Results(results.origin)
        directory.mkdir()
        logs.mkdir(parents=True, exist_ok=True)
        chosen = replace(settings, dfs=baseline) if mode.startswith("before") else settings
        system = Cairn(chosen, Hadoop(settings.jars, scratch / "hadoop"), directory, logs)
        system.mount_options = MODES[mode][1]
        Runner(mode, system, "mount", scratch / "inputs", single).run(sections)
        shutil.rmtree(directory)
        for row in single.rows:
            if isinstance(row.values[mode], str):
                raise Failed(f"{mode}: {row.title}: {row.values[mode]}")
            samples[mode, row.title].append(row.values[mode])
            median = statistics.median(map(float, samples[mode, row.title]))
            results.row("mount", row.section, row.title, row.unit).values[mode] = median
    print(comparison(results, "mount"), flush=True)
    is_published = (modes, sections) == (list(MODES), SECTIONS) and not settings.smoke and not settings.out
    results.write((PUBLISHED if is_published else out) / "modes.json")
    return meets_goals(results)


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench/run modes", description=__doc__)
    parser.add_argument("--baseline", type=Path, required=True, help="the `dfs` of the earlier release")
    parser.add_argument("--rounds", type=int, default=3, help="of the two fast modes (default: 3)")
    parser.add_argument("--wanted", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--scratch", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--installed", nargs="*", help=argparse.SUPPRESS)
    arguments, settings = parser.parse_args(), Settings.parse(os.environ)
    if arguments.wanted:
        print("mount")
        return 0
    return 0 if measure(settings, arguments.baseline.resolve(), arguments.rounds, arguments.scratch) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ValueError, Failed) as error:
        sys.exit(f"bench: {error}")
