"""Measures how many of a cluster's twelve slow disks one client uses, beside MooseFS and HDFS.

mount    one large file, 32 files, and sixteen mounts that read the same file
batch    one large file by the command line and by WebHDFS
distant  `dfs put` to datanodes that are 5 ms away

Choose a --disk-rate at which the processors are not the limit. Sizes are half of the full scale.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from probes import reads_from_mounts, throughput, throughput_and_memory
from processes import Failed
from results import Results, Row
from runner import Testbed
from suites.run import Run
from systems import twelve_disks
from systems.base import System
from tables import NONE, cell, comparison, markdown, speedup
from workloads import Section, Sizes, Workload

REPLICAS = 3
FILES = 32
READERS = 16
MEMORY_MIB_MAX = 512
_BASELINE = "cairn@baseline"
_CAIRN = {"cairn": twelve_disks.CairnOnTwelveDisks, _BASELINE: twelve_disks.CairnOnTwelveDisks}


def _write_and_read(how: str, write: str, read: str, sizes: Sizes) -> Iterator[Workload]:
    """The script `read` prints the file."""
    mib = sizes.stream_mib
    yield Workload(f"Write {sizes.stream} {how}", throughput(write, mib), required=True, memory_mib=3 * mib)
    yield Workload(f"Read it {how}, cold", throughput(f'{read} | cmp - "$INPUTS/stream"', mib), cold=True)


def one_file(sizes: Sizes) -> Iterator[Workload]:
    write = 'dd if="$INPUTS/stream" of=file bs=1M conv=fsync status=none'
    return _write_and_read("on a mount", write, "dd if=file bs=1M status=none", sizes)


def command_line(sizes: Sizes) -> Iterator[Workload]:
    return _write_and_read("by command", 'fs -put "$INPUTS/stream" /put', "fs -cat /put", sizes)


def put(sizes: Sizes) -> Iterator[Workload]:
    yield next(command_line(sizes))


def webhdfs(sizes: Sizes) -> Iterator[Workload]:
    curl = 'curl --silent --show-error --fail --location "$WEBHDFS/upload?user.name=root&op={}"'.format
    return _write_and_read("by WebHDFS", f'{curl("CREATE")} -T "$INPUTS/stream"', curl("OPEN"), sizes)


def many_files(sizes: Sizes) -> Iterator[Workload]:
    mib = max(sizes.stream_mib // 16, 1)
    each = f"seq {FILES} | xargs -P {FILES} -I @"
    write = f'{each} dd if="$INPUTS/stream" of=@ bs=1M count={mib} conv=fsync status=none'
    read = f'{each} cmp -n {mib}M @ "$INPUTS/stream"'
    yield Workload(
        f"Write {FILES} files of {mib} MiB at once",
        throughput_and_memory(write, FILES * mib),
        required=True,
        memory_mib=3 * FILES * mib,
    )
    yield Workload("Read them at once, cold", throughput_and_memory(read, FILES * mib), cold=True)


def same_file(sizes: Sizes) -> Iterator[Workload]:
    mib = sizes.stream_mib // 8
    yield Workload(
        f"{READERS} mounts read one file of {mib} MiB",
        reads_from_mounts(READERS, "model", mib),
        before=f'dd if="$INPUTS/stream" of=model bs=1M count={mib} conv=fsync status=none',
    )


@dataclass(frozen=True)
class Part:
    suite: str
    sections: list[Section]
    systems: dict[str, type[System]]


PARTS = {
    "mount": Part(
        "mount", [one_file, many_files, same_file], {**_CAIRN, "moosefs": twelve_disks.MooseFsOnTwelveDisks}
    ),
    "batch": Part("batch", [command_line, webhdfs], {**_CAIRN, "hdfs": twelve_disks.HdfsOnTwelveDisks}),
    "distant": Part(
        "batch",
        [put],
        {"cairn": twelve_disks.CairnOnTwelveDisks, "cairn-distant": twelve_disks.DistantCairnOnTwelveDisks},
    ),
}


def share(row: Row, system: str, disks_mib_per_second: int) -> float | None:
    """The part of the disks' summed rate that a result stands for. A write occupies three disks."""
    value = row.values.get(system)
    if not isinstance(value, float) or row.unit != "MiB/s":
        return None
    return value * (REPLICAS if row.title.startswith("Write") else 1) / disks_mib_per_second


def goals(row: Row, results: Results, disks_mib_per_second: int) -> Iterator[tuple[str, float | None, float]]:
    """Yields the name, the figure and the least figure of each goal. A failed workload has no figure."""
    if row.section == "put":
        yield "distant : near", speedup(row, "cairn-distant", "cairn"), 0.8
    elif row.unit == "MiB":
        used = row.values["cairn"]
        yield f"{MEMORY_MIB_MAX} MiB : Cairn", MEMORY_MIB_MAX / used if isinstance(used, float) else None, 1
    elif row.section == "many_files":
        yield "share of the disks", share(row, "cairn", disks_mib_per_second), 0.7
    elif row.section == "same_file":
        yield "Cairn : baseline", speedup(row, "cairn", _BASELINE), 3
    else:
        yield (
            "Cairn : baseline",
            speedup(row, "cairn", _BASELINE),
            2.5 if row.title.startswith("Write") else 4,
        )
        for peer in sorted(row.values.keys() - _CAIRN.keys()):
            yield f"Cairn : {results.systems[peer]}", speedup(row, "cairn", peer), 1.5


def report(results: Results, disks_mib_per_second: int) -> tuple[str, bool]:
    """Returns the tables, and whether a goal is missed. Fails if a system has bypassed the slow disks."""
    shares, verdicts = [], []
    for row in results.rows:
        figures = [share(row, system, disks_mib_per_second) for system in results.systems]
        if row.section != "same_file" and any(it and it > 1 for it in figures):
            raise Failed(f"{row.title}: a result is more than the disks allow: {row.values}")
        if any(figures):
            shares.append([row.title, *(f"{100 * it:.0f} %" if it else NONE for it in figures)])
        for name, figure, least in goals(row, results, disks_mib_per_second):
            verdict = "met" if figure and figure >= least else "MISSED"
            verdicts.append([row.title, name, cell(figure), f"{least}: {verdict}"])
    tables = [
        comparison(results),
        markdown(
            [f"Share of {disks_mib_per_second} MiB/s", *results.systems.values()], shares, text_columns=1
        ),
        markdown(["Workload", "Ratio", "Result", "Goal"], verdicts, text_columns=2),
    ]
    return "\n\n".join(tables), any("MISSED" in line[-1] for line in verdicts)


def measure(run: Run) -> None:
    testbed, rate = Testbed(run.settings, run.scratch, run.logs), run.options.disk_rate
    # One disk may have to take the whole file.
    common = replace(run.settings, scale=run.settings.scale / 2, disk_mib_per_second=rate)
    common = replace(common, timeout=common.timeout + 4 * Sizes(common).stream_mib / rate)
    for name in run.options.sections:
        part, results = PARTS[name], Results(replace(run.results.origin, scale=common.scale))
        for system, kind in part.systems.items():
            settings = replace(common, dfs=run.options.baseline if system == _BASELINE else run.options.dfs)
            work = {section.__name__: list(section(Sizes(settings))) for section in part.sections}
            testbed.run(system, kind, settings, part.suite, work, results)
        if _BASELINE in results.systems:
            results.systems[_BASELINE] += ", baseline"
        results.write(run.out / f"disks-{name}.json")
        text, has_miss = report(results, twelve_disks.SERVERS * twelve_disks.DISKS_PER_SERVER * rate)
        print(text, end="\n\n", flush=True)
        run.has_miss |= has_miss or results.has_gaps()
