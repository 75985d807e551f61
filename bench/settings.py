"""The settings of a run, read from the environment. The header of bench/run documents them."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

BENCH = Path(__file__).resolve().parent
REPOSITORY = BENCH.parent
PUBLISHED = REPOSITORY / "bench/results"


@dataclass(frozen=True)
class Settings:
    dfs: Path
    tools: Path
    """Where bench/install puts the peers."""
    out: Path | None
    scale: float
    timeout: float
    jars: Path = Path()
    """Hadoop's jars, if they are installed."""
    disk_mib_per_second: int = 0
    """The rate of each disk in the suite `disks`."""

    @staticmethod
    def parse(environment: Mapping[str, str]) -> Settings:
        """Raises ValueError if a setting is invalid."""
        out = Path(environment["OUT"]).resolve() if environment.get("OUT") else None
        if out == PUBLISHED.resolve():
            raise ValueError("OUT must not be bench/results: a complete run without OUT writes there")
        return Settings(
            dfs=Path(environment["DFS"]),
            tools=Path(environment["CAIRN_CACHE"]).resolve() / "bench",
            out=out,
            scale=_number(environment, "SCALE", default=1, most=1),
            timeout=_number(environment, "TIMEOUT", default=120, most=86400),
            jars=Path(environment.get("HADOOP_JARS", "")),
        )

    @property
    def smoke(self) -> bool:
        """A smoke run only shows that everything works. It does not touch the host's caches."""
        return self.scale < 0.1

    def scaled(self, full: int, least: int = 1) -> int:
        return max(least, round(full * self.scale))


def _number(environment: Mapping[str, str], name: str, default: float, most: float) -> float:
    problem = ValueError(f"{name} must be a number above 0 and at most {most}")
    try:
        value = float(environment.get(name) or default)
    except ValueError:
        raise problem from None
    if not 0 < value <= most:
        raise problem
    return value


def choose(variable: str, known: Sequence[str]) -> list[str]:
    """The names that a variable lists, in the order of `known`. An empty variable chooses all."""
    chosen = os.environ.get(variable, "").split()
    if unknown := [name for name in chosen if name not in known]:
        raise ValueError(f"{variable}: no such name: {' '.join(unknown)}. Choose from: {' '.join(known)}")
    return [name for name in known if not chosen or name in chosen]
