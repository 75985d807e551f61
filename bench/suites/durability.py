"""Measures what it costs that data reaches the disks before its metadata, against release 0.4.0.

mount       streams, small files, trees and synced writes on the default mount
no-journal  small files and trees with `journal=none`
batch       `put`, and Hadoop's streams, small files, `hflush` and `hsync`
slow        streams, small files and trees on one slow disk

The two programs take turns, at a quarter of the full scale. Each figure is the median of the rounds.
"""

import re
import statistics
from collections.abc import Iterator
from dataclasses import replace

import workloads
from probes import java
from processes import Failed
from results import Results
from runner import Testbed
from suites.goals import Goal, Section
from suites.run import Run
from systems import SYSTEMS, VARIANTS
from tables import cell, markdown, speedup

_WRITES = "^$|^(Write|Create|Append|Flush|SQLite|`(tar|git clone|cp|-put))|writes with fsync"
_SYNCED = "and fsync|with fsync|SQLite|hflush|hsync"
_SYNCED_LEAST = 0.95


def logs(sizes: workloads.Sizes) -> Iterator[workloads.Workload]:
    count = sizes.scaled(8000)
    yield workloads.Workload("", java("hflush", count, 1), required=True)
    for call in ("hflush", "hsync"):
        yield workloads.Workload(f"Flush {count:,} records with `{call}`", java(call, count, 1))


def _section(suite: str, system: str, least: float, *parts: workloads.Section) -> Section:
    return Section(suite, list(parts), [Goal(system, "baseline", least)], _WRITES, scale=0.25)


_FILES = (workloads.small, workloads.tree)
SECTIONS = {
    "mount": _section("mount", "cairn", 0.85, workloads.stream, *_FILES, workloads.random, workloads.records),
    "no-journal": _section("mount", "cairn-no-journal", 0.7, *_FILES),
    "batch": _section("batch", "cairn", 0.85, workloads.cli, workloads.java_client, logs),
    "slow": replace(_section("mount", "cairn-one-disk", 0, workloads.stream, *_FILES), scale=0.1),
}


def one_round(run: Run, testbed: Testbed, section: Section, number: int) -> Results:
    results, system = Results(run.results.origin), (SYSTEMS | VARIANTS)[section.goals[0].system]
    programs = [("baseline", run.options.baseline), ("new", run.options.dfs)]
    for name, dfs in programs[:: -1 if number % 2 else 1]:
        settings = replace(run.settings, scale=run.settings.scale * section.scale, dfs=dfs)
        testbed.run(name, system, settings, section.suite, section.work(workloads.Sizes(settings)), results)
    if results.has_gaps():
        raise Failed("a workload did not finish")
    return results


def measure(run: Run) -> None:
    testbed, lines = Testbed(run.settings, run.scratch, run.logs), []
    for name in run.options.sections:
        section = SECTIONS[name]
        rounds = [one_round(run, testbed, section, number) for number in range(run.options.rounds)]
        for rows in zip(*(it.rows for it in rounds), strict=True):
            row, least = rows[0], section.goals[0].least
            row.values = {who: statistics.median(float(it.values[who]) for it in rows) for who in row.values}
            if least and re.search(_SYNCED, row.title):
                least = _SYNCED_LEAST
            ratio = speedup(row, "new", "baseline") or 0
            run.has_miss |= ratio < least
            goal = f"{least}: {'MISSED' if ratio < least else 'met'}" if least else ""
            figures = map(cell, (row.values["baseline"], row.values["new"], ratio))
            lines.append([name, row.title, row.unit, *figures, goal])
    header = ["Section", "Workload", "Unit", "Baseline", "New", "Times better", "Goal"]
    print(markdown(header, lines, text_columns=3), flush=True)
