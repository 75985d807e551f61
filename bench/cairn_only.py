"""Presents core.json (`make bench`) and http.json (`make bench-http`), which measure Cairn without peers.

Each file is a list of figures, named by bench/src/bin/bench. A stamp beside it, such as core.origin.json,
records the build and the host. The stamp holds the file's checksum, so it cannot describe a later run.
"""

import hashlib
import json
import re
from dataclasses import asdict, dataclass
from pathlib import Path

from results import Origin
from tables import NONE, cell, markdown

# For each table: the start of a figure's name, and its replacement on the page. A figure that matches nothing
# keeps its name and goes into the first table of its file, so no figure is ever dropped.
CORE = {
    "library": {
        "one stream write 2 GiB": "Write 2 GiB, close",
        "one stream read 2 GiB cold": "Read 2 GiB, cold",
        "create+write 4 KiB files, 64 at once, flushed": "Create files of 4 KiB, 64 callers",
        "read 4 KiB files, 64 at once": "Read them, 64 callers",
        "mkdir, 64 at once, fsynced on a majority": "Make directories, 64 callers",
        "stat, 64 at once, linearizable": "Stat them (linearizable), 64 callers",
        "rename, 64 at once, fsynced on a majority": "Rename them, 64 callers",
    },
    "latency": {
        "one caller: create+4 KiB write+flush": "Create a file of 4 KiB",
        "one caller: create": "Create an empty file",
        "one caller: 4 KiB write+flush": "Append 4 KiB and flush",
        "one caller: 4 KiB write and sync": "Overwrite 4 KiB and sync",
        "one caller: stat": "Stat",
    },
    "scale": {
        "files in the namespace": "Size of the namespace",
        "create+write 64 B files while filling, 1,024 at once": "Fill it with files of 64 B, 1,024 callers",
        "namenode memory with the files, largest": "Resident memory of the largest namenode",
        "namenode disk for each file": "Disk space on one namenode",
        "restart after kill -9 of all, to the first read": "From `kill -9` of all to the first read",
        "first read after connecting": "That first read alone",
        "longest wait for a change when the leader is killed": "Leader killed: slowest mkdir",
        "longest wait to connect and store a file meanwhile": "Leader killed: slowest connect and write",
    },
    "host": {
        "limit: one TCP connection over loopback, 1 MiB pieces": "One TCP connection over loopback",
        "limit: disk, O_DIRECT write": "Sequential write with `O_DIRECT`",
        "limit: disk, O_DIRECT read": "Sequential read with `O_DIRECT`",
    },
}
HTTP = {
    "http": {
        "HTTP GET of 4 KiB": "`OPEN` of 4 KiB",
        "HTTP GETFILESTATUS": "`GETFILESTATUS`",
        "HTTP upload": "Upload",
        "HTTP download": "Download",
        "HTTP 16 uploads of 1 GiB at once: memory above idle": "Memory growth, 16 parallel uploads of 1 GiB",
        "HTTP 16 downloads of 1 GiB at once: memory above idle": "Memory growth, 16 parallel downloads",
    },
}


@dataclass(frozen=True)
class Figure:
    work: str
    value: float
    unit: str
    cpu_s_per_gib: float | None = None
    cpu_us_per_op: float | None = None
    local: float | None = None


def read(path: Path) -> list[Figure]:
    return [Figure(**fields) for fields in json.loads(path.read_text())] if path.exists() else []


def group(figures: list[Figure], names: dict[str, dict[str, str]]) -> dict[str, list[tuple[str, Figure]]]:
    """Sorts figures into tables, each with its title."""
    tables: dict[str, list[tuple[str, Figure]]] = {table: [] for table in names}
    left = list(figures)
    for table, titles in names.items():
        for start, title in titles.items():
            matching = [figure for figure in left if figure.work.startswith(start)]
            left = [figure for figure in left if figure not in matching]
            tables[table] += [(title + figure.work.removeprefix(start), figure) for figure in matching]
    tables[next(iter(names))] += [(figure.work, figure) for figure in left]
    return tables


def table(rows: list[tuple[str, Figure]]) -> str:
    """Leaves out the columns that are empty."""
    columns = {
        "Workload": [title for title, _ in rows],
        "Unit": [re.sub("^us$", "µs", figure.unit) for _, figure in rows],
        "Result": [cell(figure.value) for _, figure in rows],
        "Local disk": [cell(figure.local) for _, figure in rows],
        "CPU": [_cpu(figure) for _, figure in rows],
    }
    columns = {name: cells for name, cells in columns.items() if set(cells) != {NONE}}
    return markdown(list(columns), zip(*columns.values(), strict=True), text_columns=2)


def _cpu(figure: Figure) -> str:
    if figure.cpu_s_per_gib is not None:
        return f"{cell(figure.cpu_s_per_gib)} s/GiB"
    return NONE if figure.cpu_us_per_op is None else f"{cell(figure.cpu_us_per_op)} µs/op"


def stamp(path: Path, origin: Origin) -> None:
    fields = {"origin": asdict(origin), "sha256": _checksum(path)}
    path.with_suffix(".origin.json").write_text(json.dumps(fields, indent=2) + "\n")


def origin(path: Path) -> Origin | None:
    stamp_path = path.with_suffix(".origin.json")
    if not (path.exists() and stamp_path.exists()):
        return None
    fields = json.loads(stamp_path.read_text())
    return Origin(**fields["origin"]) if fields["sha256"] == _checksum(path) else None


def _checksum(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()
