"""Compares Cairn with its closest peers and with an earlier release, and prints each ratio with its goal.

disks    a datanode with four slow disks, against one such disk
hadoop   Hadoop's client: three namenodes against HDFS with HA, and one against one NameNode
daily    its flushes, seeks and listings, against HDFS with one NameNode
distant  its streams through a gateway that is 5 ms from the datanodes, at half the full scale
synced   synced writes and SQLite, against CephFS
ordinary small files in directories that are large, visited or have an ACL, and overwrites, against MooseFS
commands walks and patterns of `dfs`, `cp -a` from a mount, and reading a snapshot
sharing  creates from eight mounts, and the delay until a second mount sees a change
modes    a mount without a journal and with `wsync`, at a quarter of the full scale

Each section is saved as soon as it ends. Without --baseline, the goals against a release are left out.
That release is 0.5.0 for `commands` and `synced`, and otherwise 0.3.0.
"""

import re
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace

import workloads
from processes import Failed
from results import Results
from runner import Testbed, say
from suites.run import Run
from systems import SYSTEMS, VARIANTS, cairn
from tables import cell, comparison, cpu, markdown, speedup

_NAMES = "^(Stat|Make|Rename)"
_STREAMS = "^(Write|Read)"
_WRITES = "^(Create|Unlink|Make|Rename|Remove|`(tar|git clone|cp|rm|chmod))"


@dataclass(frozen=True)
class Goal:
    system: str
    reference: str
    """A name that ends in `@baseline` runs the program of --baseline."""
    least: float
    titles: str = ""
    """A pattern for the rows to which it applies."""


@dataclass(frozen=True)
class Section:
    suite: str
    parts: list[workloads.Section]
    goals: list[Goal]
    titles: str = ""
    """A pattern for the workloads to run."""
    scale: float = 1
    also: tuple[str, ...] = ()
    """Systems without a goal."""

    def systems(self) -> list[str]:
        paired = (name for goal in self.goals for name in (goal.system, goal.reference))
        return list(dict.fromkeys([*self.also, *paired]))

    def without_baseline(self) -> Section:
        goals = [it for it in self.goals if not it.reference.endswith("@baseline")]
        systems = tuple(it for it in self.systems() if not it.endswith("@baseline"))
        return replace(self, goals=goals, also=systems)

    def work(self, sizes: workloads.Sizes) -> workloads.Work:
        return {
            part.__name__: [it for it in part(sizes) if re.search(self.titles, it.title)]
            for part in self.parts
        }


SECTIONS = {
    "disks": Section("mount", [workloads.disks], [Goal("cairn-four-disks", "cairn-one-disk", 3)]),
    "hadoop": Section(
        "batch",
        [workloads.java_streams, workloads.java_names],
        [
            Goal("cairn", "hdfs-ha", 1.5, _NAMES),
            Goal("cairn-single", "hdfs", 1, _NAMES),
            Goal("cairn", "hdfs", 1, _STREAMS),
        ],
    ),
    "daily": Section(
        "batch",
        [workloads.java_daily],
        [Goal("cairn", "hdfs", 1.5, "hflush"), Goal("cairn", "hdfs", 1.2, "hsync|^Seek|^List")],
    ),
    "distant": Section(
        "batch", [workloads.java_streams], [Goal("cairn-distant", "cairn-distant@baseline", 2)], scale=0.5
    ),
    "synced": Section(
        "mount",
        [workloads.small, workloads.random, workloads.records],
        [Goal("cairn", "cephfs", 2), Goal("cairn", "cairn@baseline", 1.5, "^Random|SQLite")],
        titles="fsync|SQLite",
    ),
    "ordinary": Section("mount", [workloads.ordinary], [Goal("cairn", "moosefs", 2)]),
    "commands": Section(
        "mount",
        [workloads.commands, workloads.readers],
        [Goal("cairn", "cairn@baseline", 4, "^`dfs"), Goal("cairn", "cairn@baseline", 2, "cold$")],
    ),
    "sharing": Section(
        "mount",
        [workloads.sharing, workloads.coherence],
        [Goal("cairn", "cairn@baseline", 2, "^Create|p50"), Goal("cairn", "cephfs", 1.5, "^Create")],
    ),
    "modes": Section(
        "mount",
        [workloads.small, workloads.names, workloads.tree],
        [Goal("cairn-no-journal", "moosefs", 1), Goal("cairn-wsync", "cairn-wsync@baseline", 1.5, _WRITES)],
        scale=0.25,
        also=("cairn",),
    ),
}


def verdicts(section: Section, results: Results) -> Iterator[list[str]]:
    """A row that lacks a figure misses its goal."""
    for goal in section.goals:
        for row in results.rows:
            if re.search(goal.titles, row.title):
                ratio = speedup(row, goal.system, goal.reference)
                verdict = "met" if ratio and ratio >= goal.least else "MISSED"
                yield [
                    row.title,
                    f"{goal.system} : {goal.reference}",
                    cell(ratio),
                    f"{goal.least}: {verdict}",
                ]


def check_disk_limits(results: Results) -> None:
    """Fails if the datanode used calls that load/slow_disk.c does not delay."""
    # Up to a quarter of the random reads hit the client's page cache.
    limits = {"MiB/s": cairn.DISK_MIB_PER_SECOND, "ops/s": 1000 / cairn.DISK_SEEK_MS / 0.75}
    for row in results.rows:
        if isinstance(rate := row.values.get("cairn-one-disk"), float) and rate > limits[row.unit]:
            raise Failed(f"{row.title}: {rate} {row.unit} is more than the slow disk allows")


def measure(run: Run) -> None:
    testbed = Testbed(run.settings, run.scratch, run.logs)
    for name in run.options.sections:
        began, section = time.monotonic(), SECTIONS[name]
        if run.options.baseline is None:
            section = section.without_baseline()
        scale = run.settings.scale * section.scale
        results = Results(replace(run.results.origin, command="make bench-goals", scale=scale))
        for system in section.systems():
            kind, _, baseline = system.partition("@")
            settings = replace(
                run.settings, scale=scale, dfs=run.options.baseline if baseline else run.options.dfs
            )
            work = section.work(workloads.Sizes(settings))
            testbed.run(system, (SYSTEMS | VARIANTS)[kind], settings, section.suite, work, results)
            if baseline:
                results.systems[system] += ", baseline"
        check_disk_limits(results)
        results.write(run.out / f"{name}.json")
        lines = list(verdicts(section, results))
        table = markdown(["Workload", "Systems", "Times better", "Goal"], lines, text_columns=2)
        print(*filter(None, [comparison(results), cpu(results), table]), sep="\n\n", flush=True)
        run.has_miss |= results.has_gaps() or any("MISSED" in line[-1] for line in lines)
        if run.may_publish and not results.has_gaps():
            run.publish(name, results)
        say(f"{name} took {time.monotonic() - began:.0f} s")
