"""The format of the results beside the peers."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

Value = float | str
"""A measurement, or one of the following reasons why there is none."""
FAILED = "failed"
TIMED_OUT = "timed out"
SKIPPED = "skipped"
UNKNOWN = "not recorded"


@dataclass(frozen=True)
class Origin:
    """Where a set of figures comes from."""

    command: str
    commit: str
    hardware: str
    scale: float = 1

    def is_known(self) -> bool:
        return self.commit != UNKNOWN


@dataclass
class Row:
    suite: str
    section: str
    title: str
    unit: str
    values: dict[str, Value] = field(default_factory=dict)
    """By system. A system to which the workload does not apply has no entry."""
    cpu: dict[str, dict[str, float]] = field(default_factory=dict)
    """CPU seconds, by system and kind of process."""


@dataclass
class Results:
    origin: Origin
    systems: dict[str, str] = field(default_factory=dict)
    """The name and version of each system, in the order of the columns."""
    rows: list[Row] = field(default_factory=list)

    def row(self, suite: str, section: str, title: str, unit: str) -> Row:
        """Finds a row, or appends it."""
        for row in self.rows:
            if (row.suite, row.section, row.title) == (suite, section, title):
                return row
        self.rows.append(Row(suite, section, title, unit))
        return self.rows[-1]

    def has_gaps(self) -> bool:
        return any(
            value in (FAILED, TIMED_OUT, SKIPPED) for row in self.rows for value in row.values.values()
        )

    def write(self, path: Path) -> None:
        temporary = path.with_suffix(".tmp")
        temporary.write_text(json.dumps(asdict(self), indent=2) + "\n")
        temporary.replace(path)

    @staticmethod
    def read(path: Path) -> Results:
        fields = json.loads(path.read_text())
        return Results(Origin(**fields["origin"]), fields["systems"], [Row(**row) for row in fields["rows"]])
