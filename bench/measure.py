"""Compares Cairn with its peers. Start it through bench/run, which provides the tools and the namespaces."""

import argparse
import os
import shutil
import sys
from dataclasses import dataclass, replace
from pathlib import Path

import host
from processes import Failed
from results import Results
from runner import Testbed, say
from settings import PUBLISHED, Settings, choose
from systems import SYSTEMS
from tables import comparison, cpu
from workloads import SUITES, Sizes


@dataclass(frozen=True)
class Job:
    """One start of one system."""

    suite: str
    system: str
    sections: list[str]


def plan(suites: list[str], systems: list[str], sections: list[str]) -> list[Job]:
    jobs = [
        Job(
            suite,
            system,
            [it for it in SUITES[suite] if it in sections and it not in SYSTEMS[system].omitted_sections],
        )
        for suite in suites
        for system in systems
        if suite in SYSTEMS[system].suites
    ]
    return [job for job in jobs if job.sections]


def all_sections() -> list[str]:
    return [section for sections in SUITES.values() for section in sections]


def publishable(settings: Settings, done: list[Job]) -> list[str]:
    """The suites whose published results a run in which these jobs started may replace."""
    if settings.scale < 1 or settings.out is not None:
        return []
    return [
        suite for suite in SUITES if all(job in done for job in plan([suite], list(SYSTEMS), all_sections()))
    ]


def isolate_environment() -> None:
    """Keeps the user's cluster, credentials, proxies and git settings out of the run."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "CAIRN_", "HADOOP_", "GIT_")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(GIT_CONFIG_GLOBAL=os.devnull, GIT_CONFIG_SYSTEM=os.devnull, LC_ALL="C")


def measure(settings: Settings, jobs: list[Job], scratch: Path) -> bool:
    """Returns whether every system started and Cairn completed every workload."""
    out = settings.out or settings.tools / "last-run"
    out.mkdir(parents=True, exist_ok=True)
    results = Results(host.origin("bench-peers", settings.dfs))
    isolate_environment()
    testbed, done = Testbed(settings, scratch, out), []
    for job in jobs:
        work = {name: list(SUITES[job.suite][name](Sizes(settings))) for name in job.sections}
        if testbed.run(job.system, SYSTEMS[job.system], settings, job.suite, work, results):
            done.append(job)
        results.write(out / "peers.json")

    for suite in dict.fromkeys(job.suite for job in jobs):
        print(f"\n{comparison(results, suite)}\n", flush=True)
    print(cpu(results))
    say(f"results and logs are in {out}")
    published = publishable(settings, done) if results.origin.is_known() else []
    for suite in published:
        origin = replace(results.origin, command=f"SUITES={suite} make bench-peers")
        rows = [row for row in results.rows if row.suite == suite]
        Results(origin, results.systems, rows).write(PUBLISHED / f"{suite}.json")
        say(f"wrote bench/results/{suite}.json; bench/report updates the performance page")
    if not published:
        say("bench/results/ is unchanged: bench/README.md says which runs are published")
    ours = (value for row in results.rows for name, value in row.values.items() if name.startswith("cairn"))
    return done == jobs and not any(isinstance(value, str) for value in ours)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--wanted", action="store_true", help="print the names to pass to bench/install")
    mode.add_argument("--scratch", type=Path, help="measure, with all data in this empty directory")
    parser.add_argument("--installed", nargs="*", default=[], help="the names that bench/install printed")
    arguments = parser.parse_args()

    settings = Settings.parse(os.environ)
    jobs = plan(
        choose("SUITES", list(SUITES)), choose("SYSTEMS", list(SYSTEMS)), choose("SECTIONS", all_sections())
    )
    if not jobs:
        raise ValueError("SYSTEMS, SUITES and SECTIONS have no workload in common")
    if any(job.system == "cairn" for job in jobs) and not shutil.which(settings.dfs):
        raise ValueError(f"DFS: {settings.dfs} is not a program; run `make build`")
    wanted = list(dict.fromkeys(name for job in jobs for name in (job.suite, job.system)))
    if arguments.wanted:
        print(*wanted)
        return 0

    missing = [name for name in wanted if name not in arguments.installed]
    jobs = [job for job in jobs if job.suite not in missing and job.system not in missing]
    succeeded = bool(jobs) and measure(settings, jobs, arguments.scratch.resolve())
    if missing:
        say(f"left out because they could not be installed: {' '.join(missing)}")
    return 0 if succeeded else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ValueError, Failed) as error:
        sys.exit(f"bench: {error}")
