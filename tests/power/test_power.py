"""Real power cuts. tests/power/run provides the namespaces and the variables."""

import os
import random
import time
import unittest
from pathlib import Path

from cairn_rig import eventually, run, start, stop
from room import Room, dfs, kill_trees
from workloads import Git, Hflush, Postgres, Sqlite, Upload

WORK = Path(os.environ["WORK"])


class Program:
    """One run of a workload."""

    def __init__(self, room, workload, cut):
        self.output, self.errors = room.work / f"{workload.name}.out", room.work / f"{workload.name}.err"
        with open(self.output, "w") as output, open(self.errors, "a") as errors:
            self.process = start(*workload.command(cut), stdout=output, stderr=errors)

    def confirmed(self):
        return self.output.read_text().split("\n")[:-1]

    def await_more_than(self, count):
        """Returns false if the program fails first."""
        eventually(lambda: len(self.confirmed()) > count or self.process.poll(), f"{self.output} grows", 300)
        return len(self.confirmed()) > count


class Power(unittest.TestCase):
    def room(self, *datanode_prefix):
        room = Room(WORK / self._testMethodName[5:15], datanode_prefix)
        self.addCleanup(room.cut, [])
        return room

    def test_drill(self):
        room, rng = self.room(), random.Random(os.environ.get("NEW_SEED", "1"))
        postgres = Postgres(room)
        workloads = [Hflush(), Sqlite(room, "delete"), Sqlite(room, "wal"), postgres, Git(room)]
        workloads += [Upload(room, "put"), Upload(room, "webhdfs")]
        for cut in range(int(os.environ.get("CUTS", "30"))):
            programs = [Program(room, it, cut) for it in workloads]
            for it in programs:
                self.assertTrue(it.await_more_than(0), it.errors.read_text())
            time.sleep(rng.uniform(0, 3))
            processes, survives = [it.process for it in programs], cut % 3 == 2
            room.cut(None if survives else [*processes, postgres.server])
            counts = [len(it.confirmed()) for it in programs]
            room.power_on()
            if survives:
                for it, count in zip(programs, counts, strict=True):
                    it.await_more_than(count)
                kill_trees(processes)
            stop(*processes)
            for workload, program in zip(workloads, programs, strict=True):
                workload.check(cut, program.confirmed())
            run("bash", "-c", 'find "$0" -ignore_readdir_race -type f -exec cat {} + >/dev/null', room.mount)
            room.await_safety()
            shortened = dfs("fsck").stdout.count("shortened: ")
            print(
                f"cut {cut + 1}: clients survive: {survives}, confirmed {counts}, shortened {shortened}",
                flush=True,
            )
        kill_trees([postgres.server])
        self.assertGreater(shortened, 0, "no cut has destroyed anything")

    def test_released_client_is_synced_by_the_leader(self):
        room = self.room()
        dfs("put", "-", "/file", input="old")
        for content in ("new", "large" * 999_999):
            run(os.environ["RELEASED"], "put", "-f", "-", "/file", input=content)
            run(os.environ["RELEASED"], "append", "-", "/file", input=content)
            room.cut()
            room.power_on()
            self.assertTrue(dfs("cat", "/file").stdout == content * 2)
            room.await_safety()

    def test_slow_syncs_fail_no_write_and_no_datanode(self):
        library, slow = WORK / "slow_sync.so", WORK / "slow"
        run(
            "cc",
            "-Wall",
            "-Werror",
            "-shared",
            "-fPIC",
            "-o",
            library,
            Path(__file__).with_name("slow_sync.c"),
        )
        room = self.room("env", f"LD_PRELOAD={library}", f"SLOW={slow}")
        for content in ("small", "large" * 999_999):
            slow.touch()
            dfs("put", "-f", "-", "/file", input=content)
            self.assertNotIn("dead", dfs("datanode", "list").stdout)
            room.cut()
            slow.unlink()
            room.power_on()
            self.assertTrue(dfs("cat", "/file").stdout == content)
            room.await_safety()


if __name__ == "__main__":
    unittest.main(failfast=True)
