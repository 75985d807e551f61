"""Measures `dfs backup` with restic for two sizes of a tree, beside restic on the local disk."""

import random
import re
import time
from dataclasses import dataclass
from pathlib import Path

import host
import processes
from cluster import TIMEOUT, Cluster
from settings import BENCH
from suites.run import MIB, Run

FILES_PER_DIRECTORY = 100


@dataclass
class Cost:
    seconds: float
    # Of the whole machine.
    cpu_seconds: float
    # Of the command itself, without its children.
    peak_mib: float


def fill(top: Path, count: int) -> None:
    rng = random.Random(count)
    for index in range(count):
        directory = top / str(index // FILES_PER_DIRECTORY)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / str(index)).write_bytes(rng.randbytes(rng.randrange(1, 2048)))


def cost(run: Run, command: list[str | Path], variables: dict[str, str]) -> Cost:
    cpu, start, peak_kib = host.cpu_seconds(), time.monotonic(), 0
    process = processes.start(command, run.logs / "commands.log", variables)
    while not processes.ended(process, 0.05):
        status = Path(f"/proc/{process.pid}/status").read_text()
        peak_kib = max([peak_kib, *map(int, re.findall(r"VmHWM:\s*(\d+)", status))])
    if process.returncode != 0:
        raise processes.Failed(f"exit status {process.returncode}: {command}: see {run.logs}")
    return Cost(time.monotonic() - start, host.cpu_seconds() - cpu, peak_kib / 1024)


def mib_read_by_datanodes(cluster: Cluster) -> float:
    texts = (Path(f"/proc/{it.pid}/io").read_text() for it in cluster.datanodes)
    return sum(int(re.findall(r"rchar: (\d+)", it)[0]) for it in texts) / MIB


def one_tree(run: Run, restic: Path, count: int) -> dict[str, Cost]:
    top = run.scratch / f"tree-{count}"
    fill(top, count)

    def repository(name: str) -> dict[str, str]:
        path = f"{top}-{name}"
        variables = {
            "RESTIC_REPOSITORY": path,
            "RESTIC_PASSWORD": "bench",
            "RESTIC_CACHE_DIR": f"{path}-cache",
            "PATH": f"{restic.parent}:/usr/bin:/bin",
        }
        cost(run, [restic, "init"], variables)
        return variables

    with run.cluster() as cluster:
        cluster.found('http = ""')
        for _ in range(3):
            # The scrub's reads would count as those of a backup.
            cluster.add_datanode(settings='scrub_rate_per_volume = "0"')
        local, remote = repository("local"), repository("cairn")
        remote |= {"CAIRN_CLUSTER": cluster.address, "CAIRN_BACKUP_MOUNTS": str(run.scratch / "mounts")}
        cost(run, [run.options.dfs, "put", "-r", top, "/data"], remote)

        def backup(*words: str) -> Cost:
            return cost(run, [run.options.dfs, "backup", *words, "--restic"], remote)

        host.write_back()
        plain = [cost(run, [restic, "backup", top], local) for _ in range(2)]
        costs, mib_read = {}, [mib_read_by_datanodes(cluster)]
        for title in "first backup", "unchanged backup":
            costs[title] = backup("run", "bench", "/data")
            mib_read.append(mib_read_by_datanodes(cluster))
        part = backup("restore", "bench", "/part", "--only", "7")
        costs["restore"] = backup("restore", "bench", "/whole")
    for title, reference in zip(costs, plain, strict=False):
        run.record(
            f"{count:,} files: {title}, against the local disk", "s", costs[title].seconds, reference.seconds
        )
    first, again = mib_read[1] - mib_read[0], mib_read[2] - mib_read[1]
    run.record(
        f"{count:,} files: read by datanodes if unchanged, against at first", "MiB", again, first, most=0.01
    )
    goal = 0.05 if count == run.options.files else 0
    title = f"{count:,} files: restore of one directory, against all"
    run.record(title, "s", part.seconds, costs["restore"].seconds, most=goal)
    run.record_bounded(
        f"{count:,} files: memory of `dfs`", "MiB", max(it.peak_mib for it in costs.values()), 256
    )
    return costs


def measure(run: Run) -> None:
    restic = Path(processes.run([BENCH.parent / "scripts/tools", "restic"], TIMEOUT).strip())
    few, many = (one_tree(run, restic, it) for it in (run.options.files // 10, run.options.files))
    for title in many:
        cpu = many[title].cpu_seconds, few[title].cpu_seconds
        run.record(f"CPU of the {title}, against a tenth of the files", "s", *cpu, most=12)
