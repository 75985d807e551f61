"""Three mounts race on a few names. Some order of their calls must give the same results on a local directory.

A call that ended before another began comes first in that order. SEED chooses the calls, and ROUNDS their number.
"""

import errno
import os
import shutil
import time
import unittest
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import cache
from random import Random

from network import NetworkRig

SEED = os.environ.get("SEED", "80")
ROUNDS = int(os.environ.get("ROUNDS", "100"))
MODES = ("-odefaults", "-ojournal=none", "-owsync")
FILES, DIRECTORIES = ("a", "b"), ("d", "e")

# The documented exceptions ("Known races" in mount-semantics.md). These results need no place in the order.
EXCEPTIONS = {
    ("chmod", "ok"): "a change by path may go to the file that had the name a moment ago",
    ("chmod_directory", "ok"): "the same for a directory",
    ("create_or_open", "EEXIST"): "O_CREAT met a new symbolic link twice",
}
# One more: these may miss a change that another thread on their own mount has begun, and that has not returned yet.
OPENS = ("read", "read_below", "create_or_open")


def read(path, flags=0):
    descriptor = os.open(path, flags)
    try:
        return f"={os.read(descriptor, 99).decode()}"
    finally:
        os.close(descriptor)


def stage(top, token, is_directory=False):
    """Prepares a file or a directory that no other call uses. No content ever changes."""
    path = top / "spare" / token
    if is_directory:
        path.mkdir()
    (path / "file" if is_directory else path).write_text(token)
    return path


def stage_link(top, token):
    link = top / "spare" / f"{token}.link"
    link.symlink_to(f"../spare/{stage(top, token).name}")
    return link


# Each takes the top directory, the name, the other name of its kind, and a unique token.
ON_FILES = {
    "read": lambda top, name, other, token: read(name),
    "create_or_open": lambda top, name, other, token: read(name, os.O_RDWR | os.O_CREAT),
    "create": lambda top, name, other, token: read(name, os.O_RDWR | os.O_CREAT | os.O_EXCL),
    "replace": lambda top, name, other, token: os.rename(stage(top, token), name),
    "switch_link": lambda top, name, other, token: os.rename(stage_link(top, token), name),
    "link": lambda top, name, other, token: os.link(stage(top, token), name),
    "rename": lambda top, name, other, token: os.rename(name, other),
    "claim": lambda top, name, other, token: os.rename(name, top / "spare" / token),
    "unlink": lambda top, name, other, token: os.unlink(name),
    "chmod": lambda top, name, other, token: os.chmod(name, 0o600),
}
ON_DIRECTORIES = {
    "read_below": lambda top, name, other, token: read(name / "file"),
    "publish": lambda top, name, other, token: os.rename(stage(top, token, True), name),
    "move": ON_FILES["rename"],
    "retire": ON_FILES["claim"],
    "chmod_directory": lambda top, name, other, token: os.chmod(name, 0o700),
    "mkdir": lambda top, name, other, token: os.mkdir(name),
    "rmdir": lambda top, name, other, token: os.rmdir(name),
}
CALLS = ON_FILES | ON_DIRECTORIES


def perform(top, kind, name, other, token):
    try:
        return CALLS[kind](top, top / "hot" / name, top / "hot" / other, token) or "ok"
    except OSError as error:
        return errno.errorcode[error.errno]


@dataclass(frozen=True)
class Event:
    mount: str
    call: tuple
    began: int
    result: str
    ended: int


def apply_exceptions(events):
    def earliest(event):
        changes = (it for it in events if it.mount == event.mount and it.result == "ok")
        running = [it.began for it in changes if it.began < event.began < it.ended]
        return min(running) if running and event.call[0] in OPENS else event.began

    return [replace(it, began=earliest(it)) for it in events if (it.call[0], it.result) not in EXCEPTIONS]


class LocalDirectory:
    """The oracle. A state has each name with its content; a link counts as the file that it leads to."""

    def __init__(self, top):
        self.top, self.step = top, cache(self.run)

    def run(self, state, call):
        shutil.rmtree(self.top, ignore_errors=True)
        hot = self.top / "hot"
        hot.mkdir(parents=True)
        (self.top / "spare").mkdir()
        for name, content in state:
            (hot / name).mkdir() if content is None else (hot / name).write_text(content)
        return perform(self.top, *call), state_of(hot)

    def explain(self, states, events):
        """Returns the states in which the orders end that explain all results."""
        level = {(state, frozenset(events)) for state in states}
        for _ in events:
            level = {
                (self.step(state, it.call)[1], left - {it})
                for state, left in level
                for it in left
                if all(it.began <= rival.ended for rival in left)
                and self.step(state, it.call)[0] == it.result
            }
        return {state for state, _ in level}


def state_of(hot):
    return tuple(
        (str(it.relative_to(hot)), None if it.is_dir() else it.read_text()) for it in sorted(hot.rglob("*"))
    )


def run_calls(steps):
    return [
        Event(top.parent.name, call, time.monotonic_ns(), perform(top, *call), time.monotonic_ns())
        for top, call in steps
    ]


LOCKER = """
import os, pathlib, sys, filelock
mount, count = pathlib.Path(sys.argv[1]), int(sys.argv[2])
for _ in range(count):
    with filelock.FileLock(mount / "d/lock").acquire(poll_interval=0.01):
        os.mkdir("held")
        counter = mount / "d/counter"
        counter.write_text(str(int(counter.read_text()) + 1))
        os.rmdir("held")
"""

REPLACER = """
import os, sys
name = str(os.getpid())
for _ in range(500):
    os.symlink("target", name) if sys.argv[1] == "link" else os.mknod(name)
    os.rename(name, "current")
"""

READER = """
import os
while not os.path.exists("../done"):
    os.close(os.open("current", os.O_RDONLY))
    os.stat("current")
"""


class Cases(NetworkRig):
    def mount_three(self, modes):
        self.up()
        mounts = (self.top, self.bound, self.other)
        for at, mode in zip(mounts, modes, strict=True):
            self.mount(mode, at=at)
        return mounts

    def race(self, mode):
        mounts, random, seen = self.mount_three([mode] * 3), Random(SEED + mode), Counter()
        oracle, pool = LocalDirectory(self.work / "local"), self.enterContext(ThreadPoolExecutor(3))

        def draw(kinds):
            kind = random.choice([*kinds, *[next(iter(kinds))] * 2])
            return (
                kind,
                *random.sample(FILES if kind in ON_FILES else DIRECTORIES, 2),
                random.randbytes(6).hex(),
            )

        # A new directory is delegated at first.
        for area in range(ROUNDS):
            # The timing decides which calls succeed, so a rare one may need more rounds.
            if area >= ROUNDS // 10 and set(seen) == set(CALLS):
                break
            tops, states = [it / str(area) for it in mounts], {()}
            for name in ("hot", "spare"):
                (tops[area % 3] / name).mkdir(parents=True)
            for _ in range(10):
                kinds = random.choice([ON_FILES, ON_FILES, ON_DIRECTORIES])
                # A thread that changes its mount finds what is stale just after a call.
                plans = [[(random.choice(tops), draw(kinds)) for _ in range(4)] for _ in range(3)]
                events = [it for done in pool.map(run_calls, plans) for it in done]
                seen.update(it.call[0] for it in events if not it.result.startswith("E"))
                history = "\n".join(
                    map(str, [f"seed {SEED}", states, *sorted(events, key=lambda it: it.began)])
                )
                states = oracle.explain(states, apply_exceptions(events))
                self.assertTrue(states, history)
            self.dfs("get", f"/{area}", self.work / f"copy{area}")
            self.assertIn(state_of(self.work / f"copy{area}/hot"), states, history)
        self.assertEqual(set(seen), set(CALLS))

    def test_races_with_a_journal(self):
        self.race(MODES[0])

    def test_races_without_a_journal(self):
        self.race(MODES[1])

    def test_races_with_wsync(self):
        self.race(MODES[2])

    def test_every_call_works_in_a_directory_that_has_just_moved(self):
        self.mount_three(["-owsync"] * 3)
        calls = ("mkdir", "mkfifo", "ln -s f", "ln $d/f", "touch", "cp $d/f", "mv $d/f")
        for index, call in enumerate(calls):
            move = f"mkdir top/old; touch top/old/f; mv other/old other/{index}"
            self.shell(f"{move}; d=top/{index}; cat $d/f; {call} $d/new; stat other/{index}/new")

    def test_a_name_that_came_from_a_rename_is_invalidated(self):
        self.mount_three(["-owsync"] * 3)
        self.shell("echo old >top/temporary; stat top/temporary; mv top/temporary top/current")
        self.shell("mv other/current other/previous; echo newer >other/current")
        # This open waits for the invalidations. The kernel answers `stat` alone.
        self.shell("echo >other/marker; cat top/marker")
        self.assertEqual((self.top / "current").stat().st_size, len("newer\n"))
        self.assertEqual((self.top / "current").read_text(), "newer\n")

    def test_an_open_succeeds_while_its_own_mount_keeps_replacing_the_file(self):
        self.up()
        self.mount()
        for kind in "file", "link":
            self.shell(f"mkdir -p top/{kind}/d; cd top/{kind}/d; touch current target")
            directory = self.top / kind / "d"
            reader, *replacers = (
                self.spawn("python3", "-c", it, kind, cwd=directory) for it in (READER, REPLACER, REPLACER)
            )
            self.assertEqual([it.wait() for it in replacers], [0, 0])
            self.shell(f"touch top/{kind}/done")
            self.assertEqual(reader.wait(), 0)

    def take_contended_locks(self, *counts):
        mounts = self.mount_three(MODES)
        self.shell("mkdir top/d; echo 0 >top/d/counter")
        lockers = [
            self.spawn(os.environ["FILELOCK"], "-c", LOCKER, at, count, cwd=self.work)
            for at, count in zip(mounts, counts, strict=True)
        ]
        self.assertEqual([it.wait() for it in lockers], [0, 0, 0])
        self.assertEqual(self.dfs("cat", "/d/counter"), str(sum(counts)))

    def test_filelock_takes_a_hundred_contended_locks(self):
        self.take_contended_locks(33, 33, 34)

    def test_filelock_takes_a_thousand_contended_locks(self):
        self.take_contended_locks(333, 333, 334)


if __name__ == "__main__":
    unittest.main()
