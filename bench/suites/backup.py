"""Measures `dfs backup run` with restic, beside restic on the local disk, for two sizes of a tree."""

import random
import time
from pathlib import Path

import host
import processes
from cluster import TIMEOUT
from settings import BENCH
from suites.run import Run

FILES_PER_DIRECTORY = 200


def fill(top: Path, count: int) -> None:
    rng = random.Random(count)
    for index in range(count):
        directory = top / str(index // FILES_PER_DIRECTORY)
        directory.mkdir(parents=True, exist_ok=True)
        (directory / str(index)).write_bytes(rng.randbytes(rng.randrange(1, 8192)))


def timed(command: list[str | Path], variables: dict[str, str]) -> tuple[float, float]:
    """Returns the seconds, and the CPU seconds of the whole machine."""
    cpu, start = host.cpu_seconds(), time.monotonic()
    processes.run(command, TIMEOUT, variables)
    return time.monotonic() - start, host.cpu_seconds() - cpu


def one_tree(run: Run, restic: str, count: int) -> float:
    """Returns the CPU seconds of the first backup."""
    top = run.scratch / f"tree-{count}"
    fill(top, count)

    def repository(name: str) -> dict[str, str]:
        path = f"{top}-{name}"
        variables = {
            "RESTIC_REPOSITORY": path,
            "RESTIC_PASSWORD": "bench",
            "RESTIC_CACHE_DIR": f"{path}-cache",
        }
        timed([restic, "init"], variables)
        return variables

    with run.up("--namenodes=1", "--datanodes=3") as cluster:
        cluster.dfs("put", "-r", top, "/data")
        local, remote = repository("local"), repository("cairn")
        remote |= {"CAIRN_CLUSTER": cluster.address, "CAIRN_BACKUP_MOUNTS": str(run.scratch / "mounts")}
        command = [run.options.dfs, "backup", "run", "bench", "/data", "--", restic, "backup", "."]
        host.write_back()
        plain = [timed([restic, "backup", top], local) for _ in range(2)]
        first, second = (timed(command, remote) for _ in range(2))
    run.record(f"First backup of {count:,} files", "s", first[0], plain[0][0], most=3)
    run.record(f"Backup of {count:,} unchanged files", "s", second[0], plain[1][0])
    return first[1]


def measure(run: Run) -> None:
    restic = processes.run([BENCH.parent / "scripts/tools", "restic"], TIMEOUT).strip()
    few, many = (one_tree(run, restic, it) for it in (run.options.files // 10, run.options.files))
    run.record("CPU of a first backup, against a tenth of the files", "s", many, few, most=12)
