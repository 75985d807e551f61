"""The ways to measure a workload. Each function returns a `Probe` for the list in workloads.py."""

import re
import shlex
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import host
from hadoop import HadoopClient
from processes import Failed, run
from settings import BENCH
from systems.base import S3_CLIENT, System


class Target:
    """One section's access to a running system."""

    def __init__(self, system: System, suite: str, section: str, inputs: Path) -> None:
        self.system = system
        self.suite = suite
        self.section = section
        self.inputs = inputs
        self.timeout = system.settings.timeout
        # In the batch suite, scripts work in a directory of the local disk.
        self.directory = (system.mountpoint if suite == "mount" else system.directory) / section
        self._java: HadoopClient | None = None

    def shell(self, script: str) -> str:
        """Runs bash in the section's directory, with $INPUTS. Suites add `dfs`, `fs` and $WEBHDFS, or `s3`."""
        env = {**self.system.env, "INPUTS": str(self.inputs)}
        lines = ["set -euo pipefail", f"cd {shlex.quote(str(self.directory))}"]
        if self.suite == "mount":
            lines += self.system.shell_functions()
        if self.suite == "batch":
            endpoints = self.system.endpoints()
            env.update(WEBHDFS=endpoints.webhdfs_url, WEBHDFS_USER=endpoints.webhdfs_user)
            lines.append(f'fs() {{ {shlex.join(map(str, endpoints.cli))} "$@"; }}')
        if self.suite == "s3":
            lines.append(f's3() {{ {shlex.join(S3_CLIENT)} "$@"; }}')
        return run(["bash", "-c", "\n".join([*lines, script])], self.timeout, env)

    def timed(self, script: str) -> float:
        start = time.perf_counter()
        self.shell(script)
        return time.perf_counter() - start

    def java(self) -> HadoopClient:
        if self._java is None or not self._java.alive():
            url, log = self.system.endpoints().hadoop_url, self.system.logs / "java.log"
            self._java = HadoopClient(self.system.hadoop, url, self.inputs / "stream", log)
        return self._java

    def close(self) -> None:
        if self._java is not None:
            self._java.close()


@dataclass(frozen=True)
class Probe:
    figures: Sequence[tuple[str, str]]
    """For each value that `measure` returns: a suffix for the workload's title, and the unit."""
    measure: Callable[[Target], Sequence[float]]


def seconds(script: str) -> Probe:
    """The duration of a script."""
    return Probe([("", "s")], lambda target: [target.timed(script)])


def throughput(script: str, mib: int) -> Probe:
    """The rate of a script that moves `mib` MiB."""
    return Probe([("", "MiB/s")], lambda target: [mib / target.timed(script)])


def throughput_and_cpu(script: str, mib: int) -> Probe:
    """The same, and the CPU time of the whole machine."""

    def measure(target: Target) -> list[float]:
        before = host.cpu_seconds()
        rate = mib / target.timed(script)
        return [rate, (host.cpu_seconds() - before) * 1024 / mib]

    return Probe([("", "MiB/s"), (": CPU", "s/GiB")], measure)


def throughput_and_memory(script: str, mib: int) -> Probe:
    """The same rate, and the most memory that the mount has used since it started."""

    def measure(target: Target) -> list[float]:
        return [mib / target.timed(script), host.process_mib(target.system.mount_pid(), "VmHWM")]

    return Probe([("", "MiB/s"), (": the mount's memory", "MiB")], measure)


def fsops(operation: str, path: str, threads: int, limit: int) -> Probe:
    """The rate of an operation of load/fsops.c, which explains the arguments."""
    script = f'"$INPUTS/fsops" {operation} {path} {threads} {limit}'
    return Probe([("", "ops/s")], lambda target: [float(target.shell(script))])


def java(operation: str, count: int, threads: int) -> Probe:
    """The rate of an operation of load/HadoopOps.java."""
    return Probe(
        [("", "ops/s")],
        lambda target: [count / target.java().seconds(operation, count, threads, target.timeout)],
    )


def java_stream(operation: str, mib: int) -> Probe:
    """The rate of an operation of load/HadoopOps.java that moves `mib` MiB."""
    return Probe(
        [("", "MiB/s")], lambda target: [mib / target.java().seconds(operation, 1, 1, target.timeout)]
    )


def wrk(url: str, connections: int, duration: int) -> Probe:
    """The rate of GET requests, after a warm-up of the same length. Any error fails the workload."""

    def measure(target: Target) -> list[float]:
        script = f'wrk --threads 1 --connections {connections} --duration {duration} --timeout 10 "{url}"'
        target.shell(script)
        output = target.shell(script)
        rate = re.search(r"Requests/sec:\s*([\d.]+)", output)
        if not rate or not float(rate[1]) or "Non-2xx" in output or "Socket errors" in output:
            raise Failed(f"wrk: {output}")
        return [float(rate[1])]

    return Probe([("", "ops/s")], measure)


def s3(arguments: str, unit: str) -> Probe:
    """The figure of load/s3.py, which explains the arguments."""
    return Probe([("", unit)], lambda target: [float(target.shell(f"s3 {arguments}"))])


def s3_stream(arguments: str, mib: int) -> Probe:
    """The rate of a command of load/s3.py that moves `mib` MiB."""
    return Probe([("", "MiB/s")], lambda target: [mib / float(target.shell(f"s3 {arguments}"))])


def _timed_on_mounts(target: Target, mounts: int, script: str) -> float:
    """Runs a script on several new mounts at once. Its $0 is the section's directory."""
    paths = [target.system.directory / f"mount-{index}" for index in range(mounts)]
    directories = shlex.join(str(path / target.section) for path in paths)
    try:
        for path in paths:
            target.system.mount(path)
        return target.timed(
            f"printf '%s\\0' {directories} | xargs -0 -P {mounts} -n 1 sh -c {shlex.quote(script)}"
        )
    finally:
        for path in paths:
            target.system.unmount(path)


def after_listing(directory: str, probe: Probe) -> Probe:
    """Another mount lists a directory first."""

    def measure(target: Target) -> Sequence[float]:
        _timed_on_mounts(target, 1, f'ls "$0/{directory}"')
        return probe.measure(target)

    return Probe(probe.figures, measure)


def creates_from_mounts(mounts: int, each: int) -> Probe:
    """The rate at which several mounts together create files in one directory."""

    def measure(target: Target) -> list[float]:
        create = f'head -c {each * 4096} "$INPUTS/stream" | split -b 4096 -a 4 - "$0/$$-" && sync "$0"'
        rate = mounts * each / _timed_on_mounts(target, mounts, create)
        target.shell(f'[ "$(ls | wc -l)" = {mounts * each} ]')
        return [rate]

    return Probe([("", "ops/s")], measure)


def reads_from_mounts(mounts: int, name: str, mib: int) -> Probe:
    """The summed rate at which several mounts read a file that holds the start of $INPUTS/stream."""
    read = f'cmp -n {mib}M "$0/{name}" "$INPUTS/stream"'
    return Probe([("", "MiB/s")], lambda target: [mounts * mib / _timed_on_mounts(target, mounts, read)])


def visibility(rounds: int, duration: int) -> Probe:
    """The delay until a second mount sees a change: see load/visibility.py."""

    def measure(target: Target) -> list[float]:
        second = target.system.directory / "second-mount"
        target.system.mount(second)
        try:
            arguments = [target.directory, second / target.section, rounds, duration]
            output = run([sys.executable, BENCH / "load/visibility.py", *map(str, arguments)], target.timeout)
        finally:
            target.system.unmount(second)
        return [float(word) for word in output.split()]

    return Probe([(", p50", "ms"), (", p99", "ms"), (", longest", "ms")], measure)
