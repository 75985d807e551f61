"""Directories that move in, or with, a mirror, and the settings of its target."""

import json
import os
import random
import signal

from pair import Pair
from rig import dfs, finish, refused, start
from trees import MIB, write


class Moves(Pair):
    def quotas(self):
        listed = self.target.cluster.dfs("quota", "ls").split()
        return sorted(it for it in listed if it.startswith("/data"))

    def test_directories_keep_their_inodes_through_any_moves(self):
        top, rng = self.pair(), random.Random(1)
        a, b = self.source.cluster, self.target.cluster
        for name in ("a/b/c", "a/d", "b/a", "c"):
            write(top / name / "file", name.encode())

        def directories(cluster):
            listed = json.loads(cluster.dfs("ls", "-R", "--json", "/data"))
            return {it["path"]: it["inode"] for it in listed if it["type"] == "directory"}

        copies = {}
        for _ in range(6):
            dfs(*self.command())
            in_target = directories(b)
            for path, inode in directories(a).items():
                self.assertEqual(copies.setdefault(inode, in_target[path]), in_target[path], path)
            for _ in range(5):
                paths = list(directories(a))
                old, new = rng.choice(paths), f"{rng.choice(['/data', *paths])}/{rng.choice('abc')}"
                a.dfs("mv", old, "/outside/moving")
                a.dfs("mv", new, old, check=False)
                a.dfs("mkdir", "-p", os.path.dirname(new))
                a.dfs("mv", "/outside/moving", new)
        self.round()

    def test_settings_follow_a_rename_and_its_rollback(self):
        top = self.pair()
        a, b = self.source.cluster, self.target.cluster
        write(top / "old/file", b"x")
        self.round()
        b.dfs("quota", "set", "--names", "3", "/data/old")
        b.dfs("snapshot", "allow", "/data/old")
        b.dfs("snapshot", "create", "/data/old", "monday")
        a.dfs("mv", "/data/old", "/data/new")
        write(top / "next/file", b"y")
        self.round()
        a.dfs("rm", "-r", "/data/new")
        a.dfs("mv", "/data/next", "/data/new")
        self.round()
        self.assertEqual((self.quotas(), b.snapshots("/data/new")), (["/data/new"], ["monday"]))
        a.dfs("mv", "/data/new", "/data/newer")
        a.dfs("touch", *(f"/data/newer/{it}" for it in "abc"))
        for _ in range(2):
            refused("quota", *self.command())
        dfs("mirror", "promote", self.target.url)
        self.assertEqual((self.quotas(), b.dfs("ls", "/data/new")), (["/data/new"], "file\n"))

    def test_a_round_succeeds_if_its_result_fits_the_quotas(self):
        top = self.pair()
        a, b = self.source.cluster, self.target.cluster
        for name, size in [("one/z", MIB), ("two/file", MIB), ("large/z", 4 * MIB)]:
            write(top / name, os.urandom(size))
        a.dfs("ln", "/data/two/file", "/data/two/link")
        self.round()
        b.dfs("quota", "set", "--space", "1MiB", "/data/one")
        b.dfs("quota", "set", "--space", "1MiB", "/data/two")
        a.dfs("mv", "/data/one/z", "/data/one/a")
        write(top / "two/file", os.urandom(MIB))
        self.round()
        a.dfs("mv", "/data/large", "/data/one/large")
        a.dfs("rm", "/data/one/a")
        write(top / "one/b", b"new")
        write(top / "one/large/z", b"small")
        self.round()

    def test_a_moved_side_ends_the_rounds_and_shows_its_new_path(self):
        self.pair()
        a = self.source.cluster
        process = start(*self.command(), "--every=1s")
        process.stdout.readline()
        a.dfs("mv", "/data", "/moved")
        a.dfs("mkdir", "/data")
        self.assertIn("which is now /moved", finish(process).stderr)
        self.assertRegex(a.dfs("mirror", "status"), "\n/moved +source")
        dfs("mirror", "run", a.url("/moved"), self.target.url)

    def test_only_mounts_that_used_the_directory_stop_a_demotion(self):
        write(self.pair() / "file", b"x")
        a = self.source.cluster
        for sent in (signal.SIGSTOP, signal.SIGKILL):
            root = a.mount()
            write(root / f"outside/{sent}/file", b"x")
            (root / "data").stat()
            self.round()
            a.mounter.send_signal(sent)
        a.mount()
        self.round()
        a.mounter.send_signal(signal.SIGSTOP)
        a.dfs("ln", "/data/file", "/link")
        root = a.mount()
        (root / "own").mkdir()
        (root / "link").stat()
        a.mounter.send_signal(signal.SIGSTOP)
        refused(": 1 mount did not confirm", "mirror", "demote", self.source.url)
