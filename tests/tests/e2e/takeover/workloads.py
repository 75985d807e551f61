"""Programs that use a mount and check each result, until their input is closed."""

import fcntl
import itertools
import mmap
import os
import select
import sqlite3
import sys
from collections.abc import Iterator
from pathlib import Path


def rounds(pause: float = 0.01) -> Iterator[int]:
    for number in itertools.count(1):
        yield number
        if number == 1:
            print("running", flush=True)
        if select.select([sys.stdin], [], [], pause)[0]:
            print(number)
            return


def database(mode: str) -> None:
    connection = sqlite3.connect(f"{mode}.db", timeout=120, isolation_level=None)
    connection.execute(f"PRAGMA journal_mode={mode}")
    connection.execute("CREATE TABLE IF NOT EXISTS t (number INTEGER PRIMARY KEY, filler)")
    for _ in rounds(0.03):
        connection.execute("BEGIN IMMEDIATE")
        connection.execute("INSERT INTO t SELECT count(*), randomblob(300) FROM t")
        connection.execute("COMMIT")
    connection.close()


def mapping() -> None:
    with open("mapped", "w+b") as file:
        file.truncate(8192)
        with mmap.mmap(file.fileno(), 0) as memory:
            for number in rounds():
                fcntl.lockf(file, fcntl.LOCK_EX)
                assert int.from_bytes(memory[4092:4100]) == number - 1
                memory[4092:4100] = number.to_bytes(8)
                if number % 5 == 0:
                    fcntl.lockf(file, fcntl.LOCK_UN)


def append() -> None:
    with open("appended", "ab", buffering=0) as writer, open("appended", "rb", buffering=0) as reader:
        for number in rounds():
            writer.write(b"%d\n" % number)
            assert reader.read() == b"%d\n" % number


def stream() -> None:
    with open("streamed", "wb", buffering=0) as file:
        for number in rounds(0.5):
            file.seek(0)
            file.write(number.to_bytes(8) * (5 << 17))


def tree() -> None:
    for number in rounds():
        os.makedirs(f"tree/{number // 20}", exist_ok=True)
        Path("tree/new").write_text(str(number))
        os.rename("tree/new", f"tree/{number // 20}/{number}")


if __name__ == "__main__":
    os.chdir(sys.argv[1])
    globals()[sys.argv[2]](*sys.argv[3:])
