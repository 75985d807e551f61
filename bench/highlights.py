"""Selects the rows of the performance page, and gives one figure for each workload."""

from typing import NamedTuple

from results import Results
from tables import SECURED, best_peer, cell, markdown, ratio, ratio_cell


class Source(NamedTuple):
    """A row of a file in bench/results, by its section and a part of its title."""

    run: str
    section: str
    title: str


_WORKLOADS = {
    "Mount: write 1 GiB, with `fsync`": Source("mount", "stream", "Write 1 GiB"),
    "Mount: read 1 GiB, cold": Source("mount", "stream", "Read 1 GiB, cold"),
    "Mount: create files of 4 KiB, one thread": Source("mount", "small", "Create 3,000"),
    "Mount: read them, cold": Source("mount", "small", "Read them, cold"),
    "Mount: create and `fsync` files of 4 KiB": Source("mount", "small", "Create and fsync"),
    "Mount: random reads of 4 KiB, 16 threads": Source("mount", "random", "reads"),
    "Mount: random writes of 4 KiB with `fsync`": Source("mount", "random", "writes"),
    "Mount: 200 commits of SQLite": Source("mount", "records", "SQLite"),
    "Mount: `tar x` of 3,000 files": Source("mount", "tree", "tar x"),
    "Mount: `git status` there, cold": Source("mount", "tree", "git status"),
    "Mount: `chmod -R` there, cold": Source("mount", "tree", "chmod"),
    "Mount: read 5,000 files of 100 KiB shuffled, cold": Source("mount", "dataset", "shuffled"),
    "Eight mounts: create files in one directory": Source("mount", "sharing", "Create"),
    "Two mounts: median delay until the second sees a change": Source("mount", "coherence", "p50"),
    "Hadoop's client: write 1 GiB": Source("batch", "java", "Write 1 GiB"),
    "Hadoop's client: read 1 GiB, cold": Source("batch", "java", "Read 1 GiB"),
    "Hadoop's client: create files of 4 KiB": Source("batch", "java", "Create"),
    "Hadoop's client: stat files": Source("batch", "java", "Stat"),
    "Hadoop's client: make directories": Source("batch", "java", "Make"),
    "Command line: `put` of 1 GiB": Source("batch", "cli", "`-put` of 1 GiB"),
    "Command line: `put` of 1,000 files": Source("batch", "cli", "`-put` of 1,000"),
    "WebHDFS: download 1 GiB, cold": Source("batch", "http", "Download"),
    "WebHDFS: `GETFILESTATUS`, 32 connections": Source("batch", "http", "GETFILESTATUS"),
    "S3: put objects of 4 KiB, 32 connections": Source("s3", "objects", "PUT 20,000"),
    "S3: get them": Source("s3", "objects", "GET them"),
    "S3: put 1 GiB": Source("s3", "objects", "PUT 1 GiB"),
    "S3: list 100,000 keys": Source("s3", "listing", "List"),
}


def table(runs: dict[str, Results]) -> str:
    lines = []
    for title, source in _WORKLOADS.items():
        rows = runs[source.run].rows if source.run in runs else []
        row = next((it for it in rows if it.section == source.section and source.title in it.title), None)
        if row and (peer := best_peer(row)):
            figures = [cell(row.values.get(system)) for system in (SECURED, "cairn", peer)]
            lines.append([title, runs[source.run].systems[peer], row.unit, *figures, ratio_cell(ratio(row))])
    header = ["Workload", "Best peer", "Unit", "Secured", "Open", "Peer", "Ratio"]
    return markdown(header, lines, text_columns=3)
