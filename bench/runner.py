"""Runs the workloads of one suite on one system, and records a value or a reason for every row."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import host
from probes import Target
from processes import Failed, TimedOut, run
from results import FAILED, SKIPPED, TIMED_OUT, Results, Value
from systems.base import System
from tables import cell
from workloads import SUITES, Sizes, Workload


def say(message: str) -> None:
    print(f"bench: {message}", file=sys.stderr, flush=True)


@dataclass
class Runner:
    name: str
    system: System
    suite: str
    inputs: Path
    results: Results

    def run(self, sections: Sequence[str]) -> bool:
        """Starts the system, runs the sections and stops it. Returns whether it started."""
        started = False
        try:
            self.results.systems[self.name] = self.name
            self.results.systems[self.name] = self.system.title()
            self.system.start()
            if self.suite == "s3":
                self.system.start_s3()
            started = True
        except (Failed, OSError) as error:
            say(f"{self.name} did not start: {error}. Its logs are in {self.system.logs}")
        for section in sections:
            self._section(section, None if started else FAILED)
        try:
            self.system.stop()
        except Failed as error:
            say(f"{self.name} did not stop cleanly: {error}")
        return started

    def _section(self, section: str, blocked: str | None) -> None:
        """While `blocked` is set, it is recorded in place of each measurement."""
        target = Target(self.system, self.suite, section, self.inputs)
        for workload in SUITES[self.suite][section](Sizes(self.system.settings)):
            values: Sequence[Value]
            if self.name in workload.not_on:
                values = []
            elif blocked:
                values = [blocked] * len(workload.probe.figures)
            else:
                try:
                    values = _measure(target, workload)
                except (Failed, OSError) as error:
                    say(f"{self.name}: {workload.title or 'warm-up'}: {error}")
                    reason = TIMED_OUT if isinstance(error, TimedOut) else FAILED
                    values = [reason] * len(workload.probe.figures)
                    blocked = SKIPPED if workload.required else None
            if workload.title:
                self._record(section, workload, values)
        target.close()

    def _record(self, section: str, workload: Workload, values: Sequence[Value]) -> None:
        for (suffix, unit), value in zip(workload.probe.figures, values, strict=False):
            row = self.results.row(self.suite, section, workload.title + suffix, unit)
            row.values[self.name] = value if isinstance(value, str) else float(f"{value:.5g}")
            shown = value if isinstance(value, str) else f"{cell(value)} {unit}"
            say(f"{self.name}: {section}: {row.title}: {shown}")


def _measure(target: Target, workload: Workload) -> Sequence[float]:
    _prepare(target, workload)
    values = workload.probe.measure(target)
    if workload.after:
        target.shell(workload.after)
    return values


def _prepare(target: Target, workload: Workload) -> None:
    system, mounted = target.system, target.suite == "mount"
    if mounted:
        system.mount(system.mountpoint)
    run(["mkdir", "-p", target.directory])
    target.shell(f"{workload.before}\nsync .")
    if workload.cold and mounted:
        # A mount's process caches names and data, so only a new one is cold.
        system.unmount(system.mountpoint)
        system.mount(system.mountpoint)
    if not system.settings.smoke:
        host.write_back()
        if workload.cold:
            host.drop_page_cache()
    if workload.cold:
        # Load the programs again: the file system is to be cold, not the tools.
        tools = "for tool in dd git grep chmod rm sync ls cat xargs; do $tool --version; done"
        others = "fs -ls /; curl --version" if target.suite == "batch" else "s3 page warm-up 0"
        target.shell(tools if mounted else others)
    if workload.memory_mib:
        host.touch_memory(workload.memory_mib << 20)
