"""Selects the rows of the performance page, and gives one figure for each workload."""

import statistics
from typing import NamedTuple

from results import Results, Row
from tables import cell, markdown, ratio_cell, speedup


class Source(NamedTuple):
    """A row of a file in bench/results, by its section and a part of its title."""

    run: str
    section: str
    title: str
    peers: tuple[str, ...] = ()
    """Empty: the best of all peers."""


def _java(title: str, section: str) -> list[Source]:
    return [Source("batch", "java", title), Source("hadoop", section, title, ("hdfs",))]


_WORKLOADS = {
    "Mount: write 1 GiB, with `fsync`": [Source("mount", "stream", "Write 1 GiB")],
    "Mount: read 1 GiB, cold": [Source("mount", "stream", "Read 1 GiB, cold")],
    "Mount: create files of 4 KiB, one thread": [Source("mount", "small", "Create 3,000")],
    "Mount: read them, cold": [Source("mount", "small", "Read them, cold")],
    "Mount: create and `fsync` files of 4 KiB": [Source("mount", "small", "Create and fsync")],
    "Mount: random reads of 4 KiB, 16 threads": [Source("mount", "random", "reads")],
    "Mount: random writes of 4 KiB with `fsync`": [Source("mount", "random", "writes")],
    "Mount: 200 commits of SQLite": [Source("mount", "records", "SQLite")],
    "Mount: `tar x` of 3,000 files": [Source("mount", "tree", "tar x")],
    "Mount: `git status` there, cold": [Source("mount", "tree", "git status")],
    "Mount: `chmod -R` there, cold": [Source("mount", "tree", "chmod")],
    "Mount: read 5,000 files of 100 KiB shuffled, cold": [Source("mount", "dataset", "shuffled")],
    "Eight mounts: create files in one directory": [Source("mount", "sharing", "Create")],
    "Two mounts: median delay until the second sees a change": [Source("mount", "coherence", "p50")],
    "Hadoop's client: write 1 GiB": _java("Write 1 GiB", "java_streams"),
    "Hadoop's client: read 1 GiB, cold": _java("Read 1 GiB", "java_streams"),
    "Hadoop's client: create files of 4 KiB": [Source("batch", "java", "Create")],
    "Hadoop's client: stat files": _java("Stat", "java_names"),
    "Hadoop's client: make directories": _java("Make", "java_names"),
    "Command line: `put` of 1 GiB": [Source("batch", "cli", "`-put` of 1 GiB")],
    "Command line: `put` of 1,000 files": [Source("batch", "cli", "`-put` of 1,000")],
    "WebHDFS: download 1 GiB, cold": [Source("batch", "http", "Download")],
    "WebHDFS: `GETFILESTATUS`, 32 connections": [Source("batch", "http", "GETFILESTATUS")],
    "S3: put objects of 4 KiB, 32 connections": [Source("s3", "objects", "PUT 20,000")],
    "S3: get them": [Source("s3", "objects", "GET them")],
    "S3: put 1 GiB": [Source("s3", "objects", "PUT 1 GiB")],
    "S3: list 100,000 keys": [Source("s3", "listing", "List")],
}


class _Sample(NamedTuple):
    ratio: float
    peer: str
    row: Row
    peer_title: str


def _sample(runs: dict[str, Results], source: Source) -> _Sample | None:
    run = runs.get(source.run)
    if run is None:
        return None
    rows = [it for it in run.rows if it.section == source.section and source.title in it.title]
    peers = source.peers or [it for it in run.systems if not it.startswith(("local", "cairn"))]
    samples = [
        _Sample(ratio, peer, row, run.systems[peer])
        for row in rows[:1]
        for peer in peers
        if (ratio := speedup(row, "cairn", peer))
    ]
    return min(samples, key=lambda it: it.ratio, default=None)


def table(runs: dict[str, Results]) -> str:
    lines = []
    for title, sources in _WORKLOADS.items():
        samples = [sample for source in sources if (sample := _sample(runs, source))]
        if not samples:
            continue
        ours = statistics.median(float(it.row.values["cairn"]) for it in samples)
        theirs = statistics.median(float(it.row.values[it.peer]) for it in samples)
        ratios = sorted(it.ratio for it in samples)
        spread = f" ({ratios[0]:.2f} to {ratios[-1]:.2f})" if len(ratios) > 1 else ""
        ratio = ratio_cell(statistics.median(ratios)) + spread
        lines.append([title, samples[0].peer_title, samples[0].row.unit, cell(ours), cell(theirs), ratio])
    return markdown(["Workload", "Best peer", "Unit", "Cairn", "Peer", "Ratio"], lines, text_columns=3)
