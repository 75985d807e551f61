"""`dfs sync` between local trees and clusters."""

import os
import signal
import subprocess

from cairn_rig import eventually, free_port, run
from rig import (
    WORK,
    Case,
    Cluster,
    assert_same,
    attempt,
    changes,
    dfs,
    refused,
    resume,
    start,
    summary,
    until_step,
)
from stored import Stored
from trees import DEFAULT_ACL, MIB, acl, describe, fill, patch, patch_unnoticed, remove, write

NOBODY = 65534
AS_NOBODY = {"prefix": ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]}


class Sync(Case):
    def setUp(self):
        super().setUp()
        self.a = Cluster("a")
        self.source, self.back, self.copy = WORK / "source", WORK / "back", Stored(self.a, "/t")
        self.source.mkdir()
        self.up = ["sync", f"file:{self.source}", "cairn://a/t"]
        self.down = ["sync", "cairn://a/t", f"file:{self.back}"]

    def round_trip(self, *flags, **options):
        """Both copies equal the source, and a second run changes nothing."""
        expected = describe(self.source)
        for command, copy in [(self.up, self.copy), (self.down, self.back)]:
            dfs(*command, *flags, **options)
            assert_same(expected, copy)
            again = summary(*command, *flags, **options)
            self.assertEqual((changes(again), again["bytes"]), ({}, 0))
            dfs(*command, "--delete", "--dry-run", "--checksum", **options)

    def test_only_an_existing_private_target_is_said_to_be_opened(self):
        self.source.chmod(0o755)
        for command in self.up, self.down:
            self.assertNotIn("more users", attempt(*command, check=True).stderr)
        self.a.dfs("chmod", "700", "/t")
        self.back.chmod(0o700)
        for command in self.up, self.down:
            self.assertIn("mode (755 instead of 700)", attempt(*command, check=True).stderr)

    def test_a_private_directory_with_other_files_stays_private(self):
        (self.source / "below").mkdir()
        self.a.dfs("mkdir", "-p", "/t/below")
        self.a.dfs("touch", "/t/below/secret")
        for private in "/t", "/t/below":
            self.a.dfs("chmod", "700", private)
            dfs("sync", f"file:{self.source}", "cairn://a/t")
            self.assertEqual(self.a.dfs("stat", "--format", "%a", private).strip(), "700")

    def test_everything_is_kept_in_each_direction(self):
        fill(self.source)
        self.round_trip()
        b = Cluster("b")
        dfs("sync", "cairn://a/t/", "cairn://b/deep/below//")
        assert_same(describe(self.source), Stored(b, "/deep/below"))
        dfs("sync", "cairn://b/deep/below", f"file:{WORK}/third/")
        assert_same(describe(self.source), WORK / "third")
        self.assertLess((WORK / "third/sparse").stat().st_blocks * 512, 4 * MIB)
        dfs("sync", f"file:{self.source}/setuid", "cairn://a/one/file")
        self.assertEqual(self.a.dfs("cat", "/one/file"), "#!/bin/sh")

    def test_every_kind_of_change_is_found(self):
        fill(self.source)
        self.round_trip()
        patch(self.source / "odd/-n", 0, b"+")
        patch(self.source / "odd/.hidden", 0, b"+")
        os.utime(self.source / "odd/.hidden", (5, 5))
        os.removexattr(self.source / "large", "user.origin")
        (self.source / "sparse").chmod(0o604)
        listed = attempt(*self.up, "--dry-run")
        self.assertEqual(listed.returncode, 1)
        self.assertLessEqual({"replace odd/-n", "update sparse"}, set(listed.stdout.splitlines()))
        done = summary(*self.up)
        self.assertEqual((changes(done), done["bytes"]), ({"replaced": 2, "updated": 2}, 9))
        self.round_trip()
        patch_unnoticed(self.source / "large", b"same size and time")
        dfs(*self.up, "--dry-run")
        self.assertEqual(attempt(*self.up, "--dry-run", "--checksum").returncode, 1)
        self.round_trip("--checksum")

    def test_times_before_1970_match_at_the_coarser_precision(self):
        write(self.source / "old", b"old")
        os.utime(self.source / "old", (-1000, -1000))
        self.round_trip()
        os.utime(self.source / "old", ns=(0, -1_000_000_001))
        dfs(*self.up)
        dfs(*self.up, "--dry-run")

    def test_hdfs_is_dialled_as_written(self):
        port, closed = free_port(), free_port()
        h = Cluster("h", f"--hdfs={port}")
        write(self.source / "sub/file", os.urandom(3 * MIB))
        os.setxattr(self.source / "sub/file", "user.origin", b"hdfs")
        os.setxattr(self.source / "sub", DEFAULT_ACL, acl(1))
        (self.source / "sub").chmod(0o1777)
        run("find", self.source, "-exec", "touch", "-d@1500000000.123", "{}", "+")
        dfs("sync", f"file:{self.source}", h.url("/t"))
        self.a.refused(
            str(closed), "sync", f"hdfs://127.0.0.1:{closed}/t", "cairn:/t", "--delete", "--timeout=1s"
        )
        self.a.dfs("sync", f"hdfs://127.0.0.1:{port}/t", "cairn:/t")
        assert_same(describe(self.source), self.copy)
        self.a.dfs("sync", f"hdfs://127.0.0.1:{port}/t", "cairn:/t", "--dry-run", "--checksum")
        h.refused("overlap", "sync", f"hdfs://127.0.0.1:{port}/t", "cairn:/t/sub/copy")

    def test_kinds_replace_each_other_and_no_link_is_followed(self):
        write(WORK / "outside/precious", b"precious")
        outside = describe(WORK / "outside")
        makers = [
            lambda path: write(path, b"file"),
            lambda path: write(path / "precious", b"in a directory"),
            lambda path: path.symlink_to(WORK / "outside"),
            lambda path: path.symlink_to(WORK / "outside/precious"),
        ]
        for side in (0, 1):
            for old in range(len(makers)):
                for new in range(len(makers)):
                    remove(self.source / f"{old}-{new}")
                    makers[(old, new)[side]](self.source / f"{old}-{new}")
            if side:
                refused("needs --delete", *self.up)
            self.round_trip("--delete")
        self.assertEqual(describe(WORK / "outside"), outside)

    def test_a_missing_empty_or_unreadable_source_deletes_nothing(self):
        for name in ("kept/file", "closed/file", "gone"):
            write(self.source / name, b"x")
        run("chown", "-R", f"{NOBODY}:{NOBODY}", self.source)
        dfs(*self.up)
        expected = describe(self.source)
        (WORK / "empty").mkdir()
        refused("No such file", "sync", f"file:{WORK}/missing", "cairn://a/t", "--delete")
        refused("--allow-empty", "sync", f"file:{WORK}/empty", "cairn://a/t", "--delete")
        assert_same(expected, self.copy)
        write(WORK / "fresh/lost+found/1", b"")
        write(WORK / "fresh/.keep", b"")
        refused("--allow-empty", "sync", f"file:{WORK}/fresh", "cairn://a/t", "--delete", "--exclude=.keep")
        (self.source / "gone").unlink()
        (self.source / "closed").chmod(0)
        done = refused("Permission denied", *self.up, "--delete", **AS_NOBODY)
        self.assertIn("nothing was deleted", done.stderr)
        self.assertEqual(self.a.dfs("cat", "/t/gone", "/t/closed/file"), "xx")
        dfs("sync", f"file:{WORK}/empty", "cairn://a/t", "--delete", "--allow-empty")
        self.assertEqual(self.a.dfs("ls", "/t"), "")
        self.assertIn("/t/gone", self.a.dfs("trash", "ls", "/t"))

    def test_excluded_names_survive_inside_a_deleted_directory(self):
        for name in ("stays", "old/a.tmp", "old/b", "old/sub/c", "logs/d", "deep/logs/e"):
            write(self.source / name, b"x")
        self.round_trip()
        for name in ("old", "logs", "deep"):
            remove(self.source / name)
        write(self.source / "new.tmp", b"x")
        for command in (self.up, ["sync", f"file:{self.source}", "cairn://a/u"]):
            dfs(*command, "--delete", "--exclude=*.tmp", "--exclude=/logs")
        self.assertEqual(self.a.dfs("ls", "/u"), "stays\n")
        dfs("sync", "cairn://a/u", f"file:{self.back}", "--delete", "--exclude=*.tmp", "--exclude=/logs")
        dfs("sync", "cairn://a/t", f"file:{WORK}/t")
        for top in (WORK / "t", self.back):
            self.assertEqual(set(describe(top)), {".", "stays", "old", "old/a.tmp", "logs", "logs/d"})

    def test_an_exclusion_with_the_path_of_a_tree_is_refused(self):
        for name in ("stays", "logs/old", "t/logs/old"):
            write(self.source / name, b"x")
        dfs(*self.up)
        for name in ("logs", "t"):
            remove(self.source / name)
        (WORK / "alias").symlink_to(self.source)
        command = ["sync", "file:alias/", "cairn://a/t", "--delete"]
        for top in (self.source, WORK / "alias", "alias", "./alias", "~/source", "/t", "cairn://a/t"):
            refused("top of the tree", *command, f"--exclude={top}/logs", cwd=WORK)
        dfs(*command, "--exclude=/logs", "--exclude=/{t}/logs", cwd=WORK)
        self.assertEqual(self.a.dfs("cat", "/t/logs/old", "/t/t/logs/old"), "xx")

    def test_a_file_is_not_copied_to_a_name_that_ends_in_a_slash(self):
        write(self.source / "file", b"new")
        write(self.copy, b"old")
        for target in ("cairn://a/new/", "cairn://a/t/", f"file:{self.back}/", f"file:{self.back}/."):
            refused("add the name of the copy", "sync", f"file:{self.source}/file", target)
        self.assertEqual((self.a.dfs("ls", "/"), self.a.dfs("cat", "/t")), ("t\n", "old"))
        self.assertFalse(self.back.exists())

    def test_a_user_updates_read_only_directories_below_a_default_acl(self):
        write(self.source / "read-only/file", b"old")
        write(self.source / "read-only/gone/file", b"old")
        self.copy.mkdir()
        self.back.mkdir()
        os.setxattr(self.back, DEFAULT_ACL, acl(77))
        self.a.dfs("setfattr", "-n", DEFAULT_ACL, "-v", f"0x{acl(77).hex()}", "/t")
        self.a.dfs("chown", f"{NOBODY}:{NOBODY}", "/t")
        run("chown", "-R", f"{NOBODY}:{NOBODY}", self.source, self.back)
        run("chmod", "-R", "a-w", self.source / "read-only")
        self.round_trip(**AS_NOBODY)
        write(self.source / "read-only/file", b"newer")
        remove(self.source / "read-only/gone")
        self.round_trip("--delete", **AS_NOBODY)

    def test_hard_links_are_split_joined_and_moved(self):
        for name in ("a", "b", "c"):
            write(self.source / name, b"same")
            os.utime(self.source / name, (1, 1))
        os.link(self.source / "a", self.source / "a2")
        self.round_trip()
        (self.source / "a2").unlink()
        run("cp", "-p", self.source / "a", self.source / "a2")
        (self.source / "c").unlink()
        os.link(self.source / "b", self.source / "c")
        self.round_trip()
        (self.source / "c").rename(self.source / "0")
        self.round_trip("--delete")

    def test_overlapping_trees_are_refused_by_identity(self):
        self.a.dfs("mkdir", "-p", "/t/sub")
        self.a.dfs("ln", "-s", "/t/sub", "/alias")
        for pair in [
            ("cairn:/t", "cairn://a/t"),
            ("cairn://a/t", "cairn:/t/sub/new"),
            ("cairn:/alias", "cairn://a/t"),
            (f"file:{self.a.mount()}/t", "cairn:/t/sub"),
        ]:
            self.a.refused("overlap", "sync", *pair, "--delete", "--allow-empty")
        self.assertEqual(self.a.dfs("ls", "/t/sub"), "")
        Cluster("b")
        self.a.dfs("sync", "cairn:/t", "cairn://b/t")
        self.a.refused("cairn:/", "sync", "/t", "cairn://b/t")
        self.a.refused("nowhere.toml", "sync", "cairn:/t", "cairn://nowhere/t")

    def test_a_token_goes_only_to_its_own_cluster(self):
        s, t = Cluster("s", "--secure"), Cluster("t", "--secure")
        s.dfs("put", "-", "/f", stdin=subprocess.DEVNULL)
        token = s.dfs("token", "issue").split()[0]
        env = {key: s.env[key] for key in ("CAIRN_CLUSTER", "CAIRN_CA")} | {"CAIRN_TOKEN": token}
        dfs("sync", "cairn:/f", "cairn://t/f", env=env)
        # Even the cluster that issued it gets no token under a name that has none.
        s.settings.write_text(s.settings.read_text().split("certificate")[0])
        refused("cairn://s", "sync", "cairn://t/f", "cairn://s/g", env=env)
        self.assertEqual((s.dfs("ls", "/"), t.dfs("ls", "/")), ("f\n", "f\n"))

    def test_names_without_accounts_are_mapped_by_name(self):
        self.act_as_superuser()
        b = Cluster("b")
        for cluster, first in [(self.a, "ann"), (b, "bob")]:
            cluster.dfs("mkdir", "/d")
            cluster.dfs("chown", "--add-names", f"{first}:{first}s", "/d")
        self.a.dfs("setfacl", "--add-names", "-m", "user:cy:rwx,default:group:anns:r-x", "/d")
        dfs("sync", "cairn://a/d", "cairn://b/copy")
        dfs("mirror", "init", "cairn://a/d", "cairn://b/mirror")
        dfs("mirror", "run", "cairn://a/d", "cairn://b/mirror")
        expected = self.a.dfs("getfacl", "/d").splitlines()[1:]
        self.assertLessEqual({"# owner: ann", "user:cy:rwx", "default:group:anns:r-x"}, set(expected))
        for path in ("/copy", "/mirror"):
            self.assertEqual(b.dfs("getfacl", path).splitlines()[1:], expected)
        dfs("sync", "cairn://a/d", "cairn://b/copy", "--dry-run")

    def test_a_file_that_grows_meanwhile_keeps_its_old_copy(self):
        write(self.source / "log", b"old")
        dfs(*self.up)
        write(self.source / "log", os.urandom(100 * MIB))
        process, is_stopped = until_step(25, signal.SIGSTOP, *self.up)
        self.assertTrue(is_stopped)
        patch(self.source / "log", 100 * MIB, b"more")
        done = resume(process)
        self.assertEqual(done.returncode, 1)
        self.assertIn("changed while it was read", done.stderr)
        self.assertEqual((self.a.dfs("ls", "-A", "/t"), self.a.dfs("cat", "/t/log")), ("log\n", "old"))

    def test_a_killed_run_leaves_whole_files_and_the_next_one_resumes(self):
        fill(self.source)
        expected = describe(self.source)
        for command, copy in [(self.up, self.copy), (self.down, self.back)]:
            for step in range(3, 1000, 3):
                if not until_step(step, signal.SIGKILL, *command)[1]:
                    break
                if command is self.down and copy.exists():
                    for name, facts in describe(copy).items():
                        if name in expected:
                            self.assertEqual(facts.get("content"), expected[name].get("content"))
            self.assertGreater(step, 6)
            assert_same(expected, copy)

    def test_a_large_file_continues_where_it_stopped(self):
        write(self.source / "huge", os.urandom(400 * MIB))
        patch(self.source / "huge", 1100 * MIB, b"end")
        self.a.dfs("mkdir", "/t")
        self.a.dfs("--user=0", "quota", "set", "--space", "300MiB", "/t")
        refused("quota", *self.up)
        self.a.dfs("--user=0", "quota", "set", "--space", "2GiB", "/t")
        self.assertLess(summary(*self.up)["bytes"], 350 * MIB)
        assert_same(describe(self.source), self.copy)

    def test_a_copy_of_one_file_removes_only_its_own_leftovers(self):
        write(self.source / "file", os.urandom(30 * MIB))
        dfs(*self.up)
        for name in ("other", "file"):
            command = ["sync", "cairn://a/t/file", f"file:{self.back}/{name}"]
            slow = start(*command, "--bwlimit=1MiB/s")
            eventually(lambda name=name: len(list(self.back.glob(".dfs-sync-*"))) == 1 + (name == "file"))
            slow.kill()
        dfs(*command)
        self.assertEqual([it.name[:10] for it in sorted(self.back.iterdir())], [".dfs-sync-", "file"])

    def test_a_full_local_target_keeps_its_old_files(self):
        self.back.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=8M", "small", self.back)
        write(self.source / "file", b"old")
        write(self.source / "gone", b"old")
        self.round_trip()
        write(self.source / "file", os.urandom(20 * MIB))
        (self.source / "gone").unlink()
        dfs(*self.up, "--delete")
        refused("No space left", *self.down, "--delete")
        self.assertEqual(
            {it.name: it.read_bytes() for it in self.back.iterdir()}, {"file": b"old", "gone": b"old"}
        )
