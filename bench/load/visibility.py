"""visibility.py WRITER READER ROUNDS SECONDS: the delay until one mount sees a change made through another.

WRITER and READER are the same empty directory on two mounts. Each round creates a file, appends to a log and
removes the file. The reader looks before each change, so that its caches hold the old state. The rounds stop
early after SECONDS. Prints the median, the 99th percentile and the maximum, in milliseconds.
"""

import math
import sys
import time
from collections.abc import Callable
from pathlib import Path

_POLL_SECONDS = 0.0002


def delay(seen: Callable[[], bool]) -> float:
    """The caller of this program enforces the deadline."""
    start = time.perf_counter()
    while not seen():
        time.sleep(_POLL_SECONDS)
    return time.perf_counter() - start


def one_round(writer: Path, reader: Path, number: int) -> list[float]:
    name = f"name-{number}"
    if (reader / name).exists():
        sys.exit(f"{name} exists before it is created")
    (writer / name).write_bytes(b"x")
    created = delay((reader / name).exists)

    if (size := (reader / "log").stat().st_size) != number:
        sys.exit(f"the log has {size} bytes after {number} appends")
    with (writer / "log").open("ab") as log:
        log.write(b"x")
    appended = delay(lambda: (reader / "log").stat().st_size == number + 1)

    (reader / name).stat()
    (writer / name).unlink()
    return [created, appended, delay(lambda: not (reader / name).exists())]


def main() -> None:
    writer, reader, rounds, seconds = Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
    (writer / "log").touch()
    delay((reader / "log").exists)
    deadline = time.monotonic() + seconds
    delays: list[float] = []
    for number in range(rounds):
        delays += one_round(writer, reader, number)
        if time.monotonic() > deadline:
            break
    delays.sort()
    print(*(delays[math.ceil(len(delays) * share) - 1] * 1000 for share in (0.5, 0.99, 1)))


if __name__ == "__main__":
    main()
