"""The machine that runs the benchmark: its description, its CPU time and its caches."""

import contextlib
import filecmp
import mmap
import os
import platform
import re
import shlex
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from processes import Failed, run
from results import UNKNOWN, Origin
from settings import REPOSITORY

# The variables that change what the benchmarks do. They are recorded as part of the command.
_VARIABLES = [
    "CPUS",
    "SYSTEMS",
    "SUITES",
    "SECTIONS",
    "SCALE",
    "TIMEOUT",
    "PARTS",
    "SECURE_PARTS",
    "FILES",
    "MIB",
    "PERCENT",
    "PROFILE",
]
# Commits that only change these paths do not make a different build.
_NOT_THE_BUILD = [":!bench/*.py", ":!bench/results", ":!docs", ":!*.md"]


def origin(target: str, dfs: Path, arguments: Sequence[str] = ()) -> Origin:
    """Describes a run of `make TARGET` that measures `dfs` on this machine."""
    variables = [
        f"{name}={value}" if value.isalnum() else f'{name}="{value}"'
        for name in _VARIABLES
        if (value := os.environ.get(name)) is not None
    ]
    if arguments:
        target += f" ARGS={shlex.quote(shlex.join(re.sub(r'/.*/', '', it) for it in arguments))}"
    return Origin(command=" ".join([*variables, "make", target]), commit=_commit(dfs), hardware=_hardware())


def _commit(dfs: Path) -> str:
    if stated := os.environ.get("BUILT_FROM"):
        return stated
    release = Path(os.environ["CARGO_TARGET_DIR"], "release/dfs")
    wheel = Path(os.environ["CAIRN_CACHE"], "bench/python/bin/dfs")
    git = ["git", "-C", str(REPOSITORY)]
    try:
        if dfs != wheel and not filecmp.cmp(dfs, release):
            return UNKNOWN
        commit = run([*git, "log", "-1", "--format=%h", "--", ".", *_NOT_THE_BUILD]).strip()
        changes = run([*git, "status", "--porcelain", "--untracked-files=no", "--", ".", *_NOT_THE_BUILD])
    except Failed, OSError:
        return UNKNOWN
    return f"{commit} with uncommitted changes" if changes else commit


def _hardware() -> str:
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    directory = os.environ.get("TMPDIR") or "/var/tmp"
    file_system = run(["findmnt", "--noheadings", "--output=FSTYPE", "--target", directory]).split()[-1]
    return (
        f"{os.cpu_count()} CPUs ({model[1] if model else platform.machine()}), "
        f"{_memory('MemTotal') / 2**30:.0f} GiB of memory, {file_system}, "
        f"Linux {platform.release().split('-')[0]}"
    )


def _memory(field: str) -> int:
    lines = Path("/proc/meminfo").read_text().splitlines()
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith(f"{field}:"))


def process_mib(pid: int, field: str = "VmRSS") -> float:
    return int(re.findall(rf"{field}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def cpu_seconds() -> float:
    """The busy time of all CPUs so far. It includes the kernel's threads, and any unrelated load."""
    user, nice, system, _idle, _iowait, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def cpu_by_process() -> dict[str, float]:
    """The CPU seconds so far in this PID namespace. Each kind of process is named after its log file."""
    seconds: dict[str, float] = defaultdict(float)
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            log = (process / "fd/2").readlink()
            # User and system time, of the process and of the children that have ended.
            ticks = sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:15]))
            name = "load" if log == Path("/proc/self/fd/2").readlink() else log.stem.split("-")[0]
            seconds[name] += ticks / os.sysconf("SC_CLK_TCK")
    return seconds


def write_back() -> None:
    """Writes dirty pages to disk, so that one workload does not pay for the one before."""
    run(["sync"], timeout=120)


def drop_page_cache() -> None:
    Path("/proc/sys/vm/drop_caches").write_text("3")


def touch_memory(size: int) -> None:
    """Touches free memory once, so that the page cache can grow into it at full speed.

    A virtual machine may return free memory to its host. The next touch then costs more than a copy.
    """
    pages = min(size, _memory("MemFree") // 2) // mmap.PAGESIZE
    with mmap.mmap(-1, pages * mmap.PAGESIZE, flags=mmap.MAP_PRIVATE) as memory:
        if Path("/sys/kernel/mm/transparent_hugepage").exists():
            memory.madvise(mmap.MADV_HUGEPAGE)
        memory[:: mmap.PAGESIZE] = bytes(pages)
