"""Formats figures as Markdown tables, and computes Cairn's ratio to its best peer."""

import math
from collections.abc import Iterable, Sequence

from results import Results, Row, Value

NONE = "–"
SECURED = "cairn-secured"
_NOT_PEERS = ("local", "cairn")


def cell(value: Value | None) -> str:
    """Three significant digits: single runs support no more."""
    if value is None or isinstance(value, str):
        return value or NONE
    if value == 0:
        return "0"
    rounded = float(f"{value:.3g}")
    decimals = max(0, 2 - math.floor(math.log10(abs(rounded))))
    return f"{rounded:,.{decimals}f}"


def speedup(row: Row, system: str, reference: str) -> float | None:
    """How many times better the system is than the reference, if both have a positive figure."""
    ours, theirs = row.values.get(system, 0), row.values.get(reference, 0)
    if isinstance(ours, str) or isinstance(theirs, str) or min(ours, theirs) <= 0:
        return None
    return ours / theirs if row.unit.endswith("/s") else theirs / ours


def _ratios(row: Row) -> dict[str, float]:
    """Cairn's ratio to each peer that has a figure. The secured cluster counts wherever it ran."""
    cairn = SECURED if SECURED in row.values else "cairn"
    peers = (it for it in row.values if not it.startswith(_NOT_PEERS))
    return {peer: value for peer in peers if (value := speedup(row, cairn, peer))}


def best_peer(row: Row) -> str | None:
    ratios = _ratios(row)
    return min(ratios, key=ratios.__getitem__, default=None)


def ratio(row: Row) -> float | None:
    """How many times better Cairn is than the best peer. Below 1, Cairn loses."""
    return min(_ratios(row).values(), default=None)


def ratio_cell(value: float | None) -> str:
    """Losses are bold."""
    if value is None:
        return NONE
    text = f"{value:.2f}" if 0.1 <= value < 10 else f"{value:.2g}" if value < 10 else f"{value:,.0f}"
    return f"**{text}**" if float(text.replace(",", "")) < 1 else text


def markdown(header: Sequence[str], rows: Iterable[Sequence[str]], text_columns: int) -> str:
    """The columns after the first `text_columns` hold numbers, and are aligned to the right."""
    rule = ["---" if index < text_columns else "--:" for index in range(len(header))]
    return "\n".join(f"| {' | '.join(line)} |" for line in [header, rule, *rows])


def _exact(value: Value | None) -> str:
    return f"{value:,}" if isinstance(value, int) else cell(value)


def goals(results: Results) -> str:
    """The figures of a suite that measures one feature. Counts are exact."""
    columns = ("Result", "Reference", "Ratio", "Goal")
    rows = [[row.title, row.unit, *map(_exact, map(row.values.get, columns))] for row in results.rows]
    return markdown(["Figure", "Unit", *columns], rows, text_columns=2)


def parse(suite: str, text: str) -> list[Row]:
    """The rows of the only Markdown table in the text."""
    lines = [line for line in text.splitlines() if line.startswith("|")]
    header, _, *rows = ([it.strip() for it in line.split("|")[1:-1]] for line in lines)
    return [Row(suite, header[0], row[0], "", dict(zip(header[1:], row[1:], strict=True))) for row in rows]


def figures(results: Results) -> str:
    """A table for each section of a feature's results, without goals and empty columns."""
    tables = []
    for section in dict.fromkeys(row.section for row in results.rows):
        first = section or "Figure"
        rows = [
            {first: it.title, "Unit": it.unit, **it.values} for it in results.rows if it.section == section
        ]
        filled = (name for row in rows for name in row if row[name] not in ("", "-"))
        columns = [name for name in dict.fromkeys(filled) if name != "Goal"]
        lines = [[_exact(row.get(name)) for name in columns] for row in rows]
        tables.append(markdown(columns, lines, text_columns=1))
    return "\n\n".join(tables)


def cpu(results: Results) -> str:
    """Empty if no row has the CPU time of its processes."""
    lines = [
        [row.title, results.systems[system], ", ".join(f"{name} {used[name]:.2f}" for name in sorted(used))]
        for row in results.rows
        for system, used in row.cpu.items()
        if system in results.systems
    ]
    return markdown(["Workload", "System", "CPU seconds"], lines, text_columns=3) if lines else ""


def comparison(results: Results, suite: str = "") -> str:
    """One suite, with a column for each system that ran it."""
    rows = [row for row in results.rows if suite in ("", row.suite)]
    systems = [system for system in results.systems if any(system in row.values for row in rows)]
    header = ["Section", "Workload", "Unit", *(results.systems[system] for system in systems)]
    lines = []
    for index, row in enumerate(rows):
        section = "" if index and rows[index - 1].section == row.section else f"`{row.section}`"
        lines.append([section, row.title, row.unit, *(cell(row.values.get(system)) for system in systems)])
    if "cairn" in systems and any(not system.startswith(_NOT_PEERS) for system in systems):
        header.append("× best peer")
        for line, row in zip(lines, rows, strict=True):
            line.append(ratio_cell(ratio(row)))
    return markdown(header, lines, text_columns=3)
