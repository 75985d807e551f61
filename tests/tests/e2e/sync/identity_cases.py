"""A path, a listing or a number may stand for something else than it seems to."""

import os
import signal
from pathlib import Path

from cairn_rig import free_port, run
from rig import WORK, Case, Cluster, attempt, dfs, refused, resume, until_step
from stored import Stored
from trees import MIB, describe, write


class Identity(Case):
    def setUp(self):
        super().setUp()
        os.chdir(WORK)
        self.port = free_port()
        self.a = Cluster("a", f"--hdfs={self.port}")

    def test_trees_overlap_through_bind_mounts_and_other_interfaces(self):
        first, second = self.a.mount(), self.a.mount()
        write(Stored(self.a, "/old/sub/file"), b"x")
        write(WORK / "disk/sub/file", b"x")
        for directory, point in [(first / "old", "bound"), ("disk/sub", "outer/volume")]:
            Path(point).mkdir(parents=True)
            run("mount", "--bind", directory, point)
        self.a.dfs("mv", "/old", "/t")
        for pair in [
            ("file:bound/sub", "cairn:/t"),
            ("cairn:/t/sub", "file:bound"),
            ("file:outer/volume", "file:disk"),
            ("file:disk", "file:outer"),
            (f"file:{first}/t/sub", f"file:{second}/t"),
            (f"hdfs://127.0.0.1:{self.port}/t/sub", f"file:{second}/t"),
        ]:
            self.a.refused("overlap", "sync", "--delete", *pair)
        self.a.refused("into itself", "put", "bound", "/t/sub")
        self.a.dfs("sync", "--delete", "--exclude=/volume", "file:disk", "file:outer")
        self.a.dfs("sync", "file:bound/sub", "cairn:/sub")
        self.assertEqual(self.a.dfs("cat", "/t/sub/file") + Path("disk/sub/file").read_text(), "xx")

    def test_a_disk_that_ignores_case_loses_no_file(self):
        run("truncate", "-s16M", "image")
        run("mkfs.exfat", "image")
        os.mkdir("disk")
        run("mount", "-t", "exfat-fuse", "-o", "loop", "image", "disk")
        self.addCleanup(run, "umount", "disk")
        for name in ("FILE", "DIR/inner"):
            write(Stored(self.a, "/t") / name, b"first")
        command = ["sync", "--delete", self.a.url("/t"), "file:disk/t"]
        attempt(*command)
        for name in ("FILE", "DIR"):
            self.a.dfs("mv", f"/t/{name}", f"/t/{name.lower()}")
        attempt(*command)
        self.assertEqual(sorted(os.listdir("disk/t")), ["dir", "file"])
        write(Stored(self.a, "/t/File"), b"second")
        refused("ignore case", *command)
        self.assertEqual(run("cat", "disk/t/file", "disk/t/dir/inner").stdout, "firstfirst")
        # In a new subdirectory no lookup precedes the copies, so the second rename always finds the collision.
        refused("File exists", "sync", self.a.url("/"), "file:disk/new")
        copies = {it.name: it.read_text() for it in Path("disk/new/t").iterdir() if it.is_file()}
        self.assertIn(copies, [{"file": "first"}, {"File": "second"}])
        self.a.refused("ignore case", "get", "-f", "/t", "disk/got")
        for _ in range(2):
            self.a.dfs("get", "-f", "/t", ".")

    def test_what_changes_after_the_listing_is_copied_and_not_deleted(self):
        for name in "bcdefgh":
            write(WORK / "s" / name, os.urandom(8 * MIB))
            os.utime(WORK / "s" / name, (1, 1))
        for name in ("a", "0/deep/file", "1/deep/file"):
            write(Stored(self.a, "/t") / name, b"old")
        process, is_stopped = until_step(25, signal.SIGSTOP, "sync", "--delete", "file:s", self.a.url("/t"))
        self.assertTrue(is_stopped)
        opened = {it.resolve() for it in Path(f"/proc/{process.pid}/fd").iterdir()}
        waiting = max(it for it in (WORK / "s").iterdir() if it.stat().st_atime == 1 and it not in opened)
        waiting.write_text("changed")
        fresh = ["/t/a", "/t/0/deep/file", "/t/1/deep/new"]
        for path in fresh:
            write(Stored(self.a, path), b"fresh")
        self.assertIn("changed since it was listed", resume(process).stderr)
        self.assertEqual(self.a.dfs("cat", *fresh, f"/t/{waiting.name}"), "fresh" * 3 + "changed")

    def test_names_of_a_table_pass_through_a_disk(self):
        b = Cluster("b")
        for cluster, user in [(self.a, "ann"), (b, "bob")]:
            cluster.dfs("mkdir", "/d")
            cluster.dfs("chown", "--add-names", f"{user}:{user}s", "/d")
        self.a.dfs("setfacl", "--add-names", "-m", "user:cy:rwx", "/d")
        for flags in ([], ["--dry-run"]):
            dfs("sync", self.a.url("/d"), "file:disk", *flags)
            dfs("sync", "file:disk", b.url("/synced"), *flags)
        self.a.dfs("get", "-p", "/d", "got")
        b.dfs("put", "-p", "got", "/put")
        for path in ("/synced", "/put"):
            self.assertEqual(b.dfs("getfacl", path), self.a.dfs("getfacl", "/d").replace("/d", path))
        os.removexattr("disk", "trusted.cairn.names")
        self.assertIn("may now mean another user", attempt("sync", "file:disk", b.url("/bare")).stderr)
        refused("another cluster", "sync", f"file:{self.a.mount()}/d", b.url("/mounted"))

    def test_a_refused_attribute_stops_neither_a_copy_nor_a_deletion(self):
        write(WORK / "s/program", b"x")
        run("chown", "-R", "1234:1234", "s")
        os.chmod("s/program", 0o4755)
        limited = ["setpriv", "--bounding-set=-chown", "--inh-caps=-chown"]
        refused("ownership not preserved", "sync", "file:s", "file:t", prefix=limited)
        self.assertEqual(describe(WORK / "t")["program"]["mode"], "0o100755")
        write(Stored(self.a, "/shared/gone"), b"x")
        self.a.dfs("chmod", "777", "/shared")
        refused("not preserved", "--user=1234", "sync", "--delete", "file:s", self.a.url("/shared"))
        self.assertEqual(self.a.dfs("ls", "/shared"), "program\n")
