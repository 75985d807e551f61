"""A journal that is copied, or whose disk hangs, is read-only or has lost it."""

import unittest

from cairn_rig import eventually, stop, unmount
from network import NetworkRig
from rig import DFS, Program


class Cases(NetworkRig):
    def test_a_clone_of_the_journal_leaves_the_original_alone(self):
        self.up()
        self.mount()
        self.mount("-owsync", at=self.other)
        with self.pending_file("job"):
            self.shell("mkdir clone; cp -a cairn-journal-0 clone/")
        self.shell("sync top; mkdir top/d; echo start >top/d/log; sync top/d")
        original = Program(self, self.top / "d")
        original.run("lock = open('lock', 'w'); fcntl.flock(lock, fcntl.LOCK_EX)")
        clone = f"umount -l top; {DFS} mount top -ojournal=clone,log=log; {DFS} umount top"
        self.shell(f"unshare --mount sh -ec '{clone}'")
        self.shell("exec 3>>top/d/log; echo a >&3; echo b >>other/d/log; ! flock -n other/d/lock true")
        self.assertEqual(self.dfs("cat", "/d/log", "/job/file"), "start\na\nb\ndata\n")

    def test_a_hanging_journal_blocks_neither_reads_nor_writes(self):
        self.up()
        self.shell("truncate -s 200M image; mkdir disk; mkfs.ext4 -q image; mount -o loop image disk")
        self.addCleanup(unmount, self.work / "disk")
        self.dfs("put", "-", "/old", input="old\n")
        mount = self.mount(f"-ojournal={self.work}/disk")
        with self.pending_file("job"):
            pass
        self.shell("sync top; fsfreeze --freeze disk")
        try:
            job = self.spawn("sh", "-ec", "for n in 1 2 3; do cp top/old top/job/$n; done", cwd=self.work)
            self.assertEqual(job.wait(120), 0)
            mount.kill()
        finally:
            self.shell("fsfreeze --unfreeze disk")
        self.assertEqual(self.dfs("cat", "/job/1", "/job/2", "/job/3"), "old\n" * 3)

    def die_with_pending_file(self):
        self.up()
        self.tmpfs("disk", "100M")
        option = f"-ojournal={self.work}/disk"
        mount = self.mount(option)
        with self.pending_file("job"):
            stop(mount)
        return option

    def test_a_read_only_journal_is_replayed_once(self):
        option = self.die_with_pending_file()
        self.shell("mount -o remount,ro disk")
        mount = self.mount(option)
        self.assertEqual(self.shell("cat top/job/file; rm top/job/file").stdout, "data\n")
        self.stop(mount)
        self.mount(option)
        self.assertEqual(self.shell("ls top/job").stdout, "first\n")

    def test_a_lost_journal_is_reported(self):
        self.check_loss_is_reported("disk/*")

    def test_a_journal_that_a_cleaner_took_from_its_store_is_reported(self):
        self.check_loss_is_reported("disk/*/*")

    def test_a_replayed_journal_is_not_reported_as_lost(self):
        self.die_with_pending_file()
        self.shell("umount -l top")
        for _ in range(2):
            self.dfs("mount", "--replay", self.top)
        self.assertEqual(self.shell("ls disk/*").stdout, "")
        self.assertEqual(self.dfs("cat", "/job/file"), "data\n")

    def check_loss_is_reported(self, removed):
        option = self.die_with_pending_file()
        self.shell(f"rm -r {removed}")
        self.mount(option, at=self.other)
        unmounted = self.attempt("umount", self.top)
        self.assertEqual(unmounted.returncode, 1)
        self.assertIn("may be lost", unmounted.stderr)

    def die_in_a_rewrite(self, before="pass", after="pass"):
        """Kills a mount while `/d/config` is being rewritten, with changes around that in the journal."""
        self.up()
        self.dfs("admin", "settings", "session_ttl=6s")

        def is_pending():
            mount = self.mount("-otimeout=3s")
            self.shell(
                "rm -rf top/d; mkdir -p top/d/old; cd top/d; echo old | tee old/a old/b config; sync .."
            )
            writer = Program(self, self.top / "d")
            with self.outage():
                # This keeps the mount from sending the other changes.
                writer.attempt("os.mkdir('first'); time.sleep(0.1)")
                result = writer.attempt(
                    f"{before}; file = open('config', 'wb', 0); file.write(b'new'); {after}"
                )
                stop(mount)
            # On a slow machine the changes are not acknowledged early, or are already on their way.
            kept = self.attempt("cat", "/d/config", "/d/old/a", "/d/old/b").stdout
            return result == "ok" and kept == "old\n" * 3

        eventually(is_pending, "the truncation is only in the journal", seconds=200)

    def test_a_rewrite_that_dies_with_its_mount_empties_nothing(self):
        self.die_in_a_rewrite(after="os.mkdir('done')")
        self.shell("mkdir copy; cp -a cairn-journal-0 copy/")
        self.assertEqual(self.attempt("mount", "--replay").returncode, 1)
        self.assertIn(
            "cannot truncate", self.attempt("mount", "--replay", f"-ojournal={self.work}/copy").stderr
        )
        self.assertEqual(self.dfs("cat", "/d/config"), "old\n")
        self.assertEqual(self.attempt("stat", "/d/done").returncode, 1)

    def test_a_replay_ends_if_a_rewrite_lies_inside_a_refused_removal(self):
        self.die_in_a_rewrite("os.remove('old/a'); os.remove('old/b')", "os.rmdir('old')")
        self.dfs("put", "-f", "-", "/d/old/b", input="newer\n")
        self.assertIn("not all changes took effect", self.attempt("mount", "--replay").stderr)
        self.assertEqual(self.dfs("cat", "/d/config", "/d/old/a", "/d/old/b"), "old\nold\nnewer\n")


if __name__ == "__main__":
    unittest.main()
