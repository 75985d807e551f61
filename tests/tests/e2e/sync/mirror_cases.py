"""`dfs mirror` between two clusters."""

import errno
import json
import os
import signal
import subprocess
import urllib.request

from cairn_rig import eventually, free_port, run
from pair import Pair
from rig import WORK, Cluster, assert_same, attempt, changes, dfs, finish, refused, resume, start, until_step
from trees import ACCESS_ACL, MIB, acl, describe, fill, patch, patch_unnoticed, remove, write

FENCED = "read-only side of a mirror"


class Mirror(Pair):
    def test_only_changed_ranges_are_sent(self):
        top = self.pair(mounted=True)
        fill(top)
        self.round()
        idle = self.round()
        self.assertEqual((changes(idle), idle["bytes"]), ({}, 0))
        patch(top / "large", 5 * MIB, os.urandom(4096))
        self.assertEqual(self.round()["bytes"], 4096)
        (top / "deep").rename(top / "odd/moved")
        (top / "sparse").rename(top / "swap")
        (top / "setuid").rename(top / "sparse")
        (top / "swap").rename(top / "setuid")
        self.assertEqual(self.round()["bytes"], 0)
        self.assertEqual(json.loads(self.target.cluster.dfs("trash", "ls", "--json", "/")), [])

    def test_a_renamed_file_with_other_changes_is_compared(self):
        top = self.pair(mounted=True)
        for name in ("acl", "xattr", "bytes"):
            write(top / name, b"0123456789")
        self.round()
        self.source.cluster.dfs("snapshot", "create", "/data", "before")
        os.setxattr(top / "acl", ACCESS_ACL, acl(5))
        os.setxattr(top / "xattr", "user.new", b"1")
        patch_unnoticed(top / "bytes", b"abc")
        for name in ("acl", "xattr", "bytes"):
            (top / name).rename(top / f"{name}2")
        self.round()
        self.source.cluster.dfs("snapshot", "create", "/data", "after")
        listed = self.source.cluster.dfs("snapshot", "diff", "/data", "before", "after").splitlines()
        self.assertEqual(sorted(line[0] for line in listed), list("MMMMRRR"))

    def test_hard_links_follow_outside_writes_and_moves(self):
        top = self.pair(mounted=True)
        write(top / "one/file", b"old")
        (top / "two").mkdir()
        os.link(top / "one/file", top / "two/file")
        os.link(top / "one/file", self.source.outside / "file")
        self.round()
        patch_unnoticed(self.source.outside / "file", b"new")
        self.round()
        (top / "two/file").rename(top / "moved")
        self.assertEqual(self.round()["bytes"], 0)
        os.link(top / "moved", top / "first")
        self.round()

    def test_the_fence_refuses_every_other_writer(self):
        top = self.pair(mounted=True)
        a, b = self.source.cluster, self.target.cluster
        write(top / "sub/file", b"old")
        write(self.source.outside / "other", b"other")
        os.link(top / "sub/file", self.source.outside / "link")
        held = os.open(top / "sub/file", os.O_RDWR)
        os.write(held, b"new")
        dfs("mirror", "demote", self.source.url)
        expected = describe(top)
        for change in [
            lambda: (os.pwrite(held, b"late", 0), os.fsync(held)),
            lambda: patch(self.source.outside / "link", 0, b"x"),
            lambda: (self.source.outside / "link").chmod(0),
            lambda: (top / "sub/file").rename(self.source.outside / "out"),
            lambda: (self.source.outside / "other").rename(top / "in"),
            lambda: (top / "sub/directory").mkdir(),
            lambda: write(top / "sub/created", b""),
            lambda: os.setxattr(top, "user.a", b""),
            (top / "sub/file").unlink,
        ]:
            with self.assertRaises(OSError) as caught:
                change()
            self.assertEqual(caught.exception.errno, errno.EPERM)
        assert_same(expected, top)
        name = self.round()["snapshot"]
        for cluster in (a, b):
            cluster.refused(FENCED, "rm", "-r", "/data/sub")
            cluster.refused(FENCED, "truncate", "-s", "0", "/data/sub/file")
            cluster.refused(FENCED, "put", __file__, "/data/new")
        b.refused("belongs to a mirror", "snapshot", "rm", "/data", name)
        b.refused("belongs to a mirror", "snapshot", "rename", "/data", name, "mine")
        refused(FENCED, "sync", "cairn://a/outside", self.target.url)
        self.assertEqual(b.dfs("cat", "/data/sub/file"), "new")

    def test_s3_cannot_change_a_mirrored_bucket(self):
        a, b = (Cluster(name, f"--s3={free_port()}") for name in "ab")
        pair = ["cairn://a/buckets/logs", "cairn://b/buckets/logs"]

        def request(cluster, method, path):
            client = [
                "curl",
                "-s",
                "-w",
                " %{http_code}",
                "-X",
                method,
                cluster.env["AWS_ENDPOINT_URL"] + path,
            ]
            body = ["--data-binary", "body"] if method == "PUT" and path.count("/") > 1 else []
            superuser = f"000:{cluster.env['AWS_SECRET_ACCESS_KEY']}"
            signature = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", superuser]
            unsigned = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
            return subprocess.check_output([*client, *body, *signature, *unsigned], text=True)

        a.dfs("mkdir", "-p", "/buckets/logs")
        self.assertEqual(request(a, "PUT", "/logs/key"), " 200")
        dfs("mirror", "init", *pair)
        dfs("mirror", "run", *pair)
        for method, path in [("PUT", "/logs/key"), ("PUT", "/logs/new"), ("DELETE", "/logs/key")]:
            self.assertRegex(request(b, method, path), " 403$")
        self.assertEqual(request(b, "GET", "/logs/key"), "body 200")
        self.assertEqual(b.dfs("ls", "/buckets/logs"), "key\n")

    def test_a_planned_switch_loses_nothing(self):
        top = self.pair(mounted=True)
        fill(top)
        self.round()
        for _ in range(2):
            write(self.source.top / "buffered/a/b", os.urandom(100))
            log = os.open(self.source.top / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
            os.write(log, b"not flushed\n")
            dfs("mirror", "demote", self.source.url)
            dfs(*self.command())
            self.assertIn("was demoted", dfs("mirror", "promote", self.target.url))
            os.close(log)
            refused("swap the arguments", *self.command())
            self.swap()
            self.assertEqual(self.round()["bytes"], 0)
        self.assertEqual(self.target.cluster.dfs("cat", "/data/log"), "not flushed\n" * 2)

    def test_a_silent_mount_stops_a_demotion(self):
        top = self.pair(mounted=True)
        a = self.source.cluster
        write(top / "held/file", b"buffered")
        a.mounter.send_signal(signal.SIGSTOP)
        # A reader waits until the cluster has given up on the mount.
        for _ in range(2):
            refused(f"dfs mount {a.mounter.pid}@", "mirror", "demote", self.source.url)
            a.dfs("ls", "-R", "/data")
        self.assertIn("did not confirm", attempt("mirror", "demote", "--force", self.source.url).stderr)
        before = a.dfs("ls", "-lR", "/data")
        a.mounter.send_signal(signal.SIGCONT)
        with self.assertRaises(OSError), (top / "held/late").open("wb") as file:
            os.fsync(file.fileno())
        self.assertEqual(a.dfs("ls", "-lR", "/data"), before)

    def test_a_mount_that_cannot_store_an_open_file_stops_a_demotion(self):
        a = Cluster("a", "--port=9100")
        log = self.pair(a, mounted=True) / "log"
        a.dfs("touch", "/data/log")
        a.dfs("setrep", "3", "/data/log")
        # Each child of this process would close the file, so another process keeps it open.
        writer = subprocess.Popen(["tee", log], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0)
        writer.stdin.write(b"buffered")
        eventually(lambda: log.exists() and log.stat().st_size)
        self.assertEqual(a.dfs("cat", "/data/log"), "")
        refused("did not confirm", "mirror", "demote", self.source.url)
        a.kill()
        a = Cluster("a", "--port=9100", "--datanodes=3")
        eventually(lambda: attempt("mirror", "demote", self.source.url).returncode == 0)
        self.assertEqual(a.dfs("cat", "/data/log"), "buffered")

    def test_the_target_keeps_its_own_settings(self):
        b = Cluster("b", "--datanodes=3")
        write(self.pair(b=b) / "sub/file", b"x")
        b.dfs("setrep", "2", "/data")
        b.dfs("quota", "set", "--names", "100", "/data")
        b.dfs("storage", "set", "replicated", "/data")
        self.round()
        self.assertEqual(b.dfs("stat", "-c", "%r", "/data/sub/file"), "2\n")
        self.assertIn("100", b.dfs("quota", "ls", "/data"))
        b.dfs("setrep", "1", "/data/sub/file")
        self.assertEqual(changes(self.round()), {})
        self.assertEqual(b.dfs("stat", "-c", "%r", "/data/sub/file"), "1\n")

    def test_a_failback_stops_at_diverged_files_and_keeps_them(self):
        top = self.pair()
        write(top / "sub/file", b"mirrored")
        self.round()
        write(top / "sub/file", b"diverged")
        self.assertIn("are missing", dfs("mirror", "promote", self.target.url))
        refused("demote cairn://a/data", *self.command())
        self.swap()
        write(self.source.top / "new", b"new")
        refused("demote cairn://a/data", *self.command())
        dfs("mirror", "demote", self.target.url)
        self.assertEqual(refused("--discard", *self.command()).stdout, "sub/file\n")
        self.assertEqual(self.target.cluster.dfs("cat", "/data/sub/file"), "diverged")
        self.round("--discard")
        (kept,) = (it for it in self.target.snapshots() if it.startswith("diverged-"))
        self.assertEqual(self.target.cluster.dfs("cat", f"/data/.snapshot/{kept}/sub/file"), "diverged")

    def test_a_failback_without_a_base_leaves_no_stale_snapshot_to_promote(self):
        write(self.pair() / "file", b"stale")
        name = self.round()["snapshot"]
        dfs("mirror", "promote", self.target.url)
        self.swap()
        self.source.cluster.dfs("snapshot", "rm", "/data", name)
        write(self.source.top / "file", os.urandom(8 * MIB))
        dfs("mirror", "demote", self.target.url)
        self.target.cluster.dfs("quota", "set", "--space", "1MiB", "/data")
        refused("quota", *self.command(), "--discard")
        refused("no complete copy", "mirror", "promote", self.target.url)
        self.target.cluster.dfs("quota", "set", "--space", "1GiB", "/data")
        self.round()

    def test_a_restored_source_has_not_diverged(self):
        top = self.pair(mounted=True)
        fill(top)
        name = self.round()["snapshot"]
        remove(top / "odd")
        write(top / "setuid", b"changed")
        self.source.cluster.dfs("snapshot", "restore", "/data", name, "--delete")
        dfs("mirror", "promote", self.target.url)
        dfs("mirror", "demote", self.source.url)
        self.swap()
        self.round()

    def test_erasure_coding_between_or_during_rounds_changes_nothing(self):
        top = self.pair(Cluster("a", "--datanodes=3"), Cluster("b", "--datanodes=3"), mounted=True)
        write(top / "file", os.urandom(12 * MIB))
        self.round()

        def convert(policy):
            for side in (self.source, self.target):
                side.cluster.dfs("storage", "set", policy, "--after", "0", "/")
                side.cluster.dfs("storage", "status", "--wait", "/data")

        convert("rs-2-1")
        self.assertEqual(self.round()["bytes"], 0)
        patch(top / "file", MIB, b"between")
        self.assertEqual(self.round()["bytes"], 7)
        patch(top / "file", 2 * MIB, b"during")
        process, is_stopped = until_step(35, signal.SIGSTOP, *self.command())
        self.assertTrue(is_stopped)
        convert("replicated")
        resume(process)
        self.round()

    def test_a_deleted_base_costs_a_comparison(self):
        top = self.pair(mounted=True)
        fill(top)
        name = self.round()["snapshot"]
        self.source.cluster.dfs("snapshot", "rm", "/data", name)
        patch_unnoticed(top / "setuid", b"other")
        self.assertEqual(changes(self.round()), {"replaced": 1})

    def test_a_full_target_keeps_its_snapshot_and_piles_nothing_up(self):
        disk = WORK / "cluster-b"
        disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=2G", "small", disk)
        top = self.pair()
        a, b = self.source.cluster, self.target.cluster
        write(top / "file", b"old")
        name, expected = self.round()["snapshot"], describe(top)
        write(top / "file", os.urandom(8 * MIB))

        def fail(cause):
            for _ in range(2):
                refused(cause, *self.command())
            self.assertEqual((a.snapshots("/data"), b.snapshots("/data")), ([name], [name]))
            self.assertEqual(json.loads(b.dfs("trash", "ls", "--json", "/")), [])
            self.assertEqual(b.dfs("ls", "-A", "/data"), "file\n")
            assert_same(expected, self.target.top / ".snapshot" / name)

        b.dfs("quota", "set", "--space", "1MiB", "/data")
        fail("quota")
        b.dfs("quota", "set", "--space", "1GiB", "/data")
        used = os.statvfs(disk)
        run("mount", "-o", f"remount,size={(used.f_blocks - used.f_bfree) * 4 + 150 * 1024}k", disk)
        write(WORK / "probe", os.urandom(8 * MIB))
        eventually(lambda: attempt("put", "-f", WORK / "probe", "/probe", env=b.env).returncode)
        attempt("trash", "purge", "/", env=b.env)
        fail("space")
        run("mount", "-o", "remount,size=2G", disk)
        eventually(lambda: attempt(*self.command()).returncode == 0)
        self.round()

    def recover(self, side, backups):
        cluster = side.cluster
        cluster.kill()
        namenode, datanode = (cluster.directory / f"config/{it}-1.toml" for it in ("namenode", "datanode"))
        remove(cluster.directory / "namenode-1")
        dfs("namenode", "recover", backups, "--config", namenode)
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        start("namenode", "--config", namenode, **quiet)
        start("datanode", "--config", datanode, "--adopt", **quiet)
        eventually(lambda: attempt("admin", "end-recovery", env=cluster.env).returncode == 0)

    def backed_up_and_changed(self):
        top = self.pair(Cluster("a", "--processes"), Cluster("b", "--processes"))
        write(top / "file", b"old")
        self.round()
        for side in (self.source, self.target):
            (WORK / side.cluster.name).mkdir()
            side.cluster.dfs("namenode", "backup", WORK / side.cluster.name)
        write(top / "file", b"newer")
        return self.round()["snapshot"]

    def test_a_recovered_source_does_not_overwrite_the_newer_target(self):
        name = self.backed_up_and_changed()
        self.recover(self.source, WORK / "a")
        refused("recovered from a backup", *self.command())
        self.assertEqual(self.target.snapshots(), [name])
        self.round("--discard")
        kept = self.target.snapshots()[0]
        self.assertEqual(self.target.cluster.dfs("cat", f"/data/.snapshot/{kept}/file"), "newer")

    def test_a_recovered_target_catches_up(self):
        self.backed_up_and_changed()
        self.recover(self.target, WORK / "b")
        self.round()

    def test_the_lag_is_in_status_metrics_and_the_console(self):
        port = free_port()
        self.pair(b=Cluster("b", f"--http={port}"))
        b = self.target.cluster
        self.assertRegex(b.dfs("mirror", "status"), "/data +target +no copy yet +cairn://a/data")
        self.round()
        for side, state in [(self.source, "source"), (self.target, "target")]:
            (status,) = json.loads(dfs("mirror", "status", side.url, "--json"))
            self.assertEqual((status["path"], status["state"]), ("/data", state))
            self.assertIsNotNone(status["data_time_ms"])
        self.assertRegex(b.dfs("status"), r"/data +target +\d")

        def page(path):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}") as reply:
                return reply.read().decode()

        eventually(lambda: 'dfs_namenode_cluster_mirror_lag_seconds{path="/data"}' in page("/metrics"))
        self.assertIn("cairn://a/data", page("/api/v1/overview"))

    def test_a_repeating_run_survives_an_outage_and_yields_to_a_promotion(self):
        top = self.pair()
        process = start(*self.command(), "--every=1s", "--timeout=2s")
        eventually(self.target.snapshots)
        self.target.cluster.kill()
        self.assertIn("cairn://b/data", process.stderr.readline())
        self.target.cluster.start()
        write(top / "file", b"later")
        eventually(lambda: attempt("cat", "/data/file", env=self.target.cluster.env).stdout == "later")
        dfs("mirror", "promote", self.target.url)
        self.assertEqual(finish(process).returncode, 1)

    def test_a_promotion_succeeds_whenever_a_round_overtakes_it(self):
        top = self.pair()
        write(top / "file", b"x")
        self.round()
        # Find the last message after which a stopped promotion has not yet fenced the rounds.
        for step in range(1, 100):
            process, is_stopped = until_step(step, signal.SIGSTOP, "mirror", "promote", self.target.url)
            self.assertTrue(is_stopped)
            is_fenced = attempt(*self.command()).returncode != 0
            process.kill()
            finish(process)
            if is_fenced:
                break
        dfs("mirror", "promote", self.target.url)
        dfs("mirror", "demote", self.target.url)
        dfs(*self.command())

        process, _ = until_step(step - 1, signal.SIGSTOP, "mirror", "promote", self.target.url)
        write(top / "file", b"newer")
        is_copied = attempt(*self.command()).returncode == 0
        done = resume(process)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(self.target.cluster.dfs("cat", "/data/file"), "newer" if is_copied else "x")

    def test_wrong_pairs_are_refused_and_a_removed_mirror_leaves_its_files(self):
        top = self.pair()
        write(top / "sub/file", b"x")
        write(self.target.outside / "file", b"x")
        refused("no complete copy", "mirror", "promote", self.target.url)
        self.round()
        refused("not empty", "mirror", "init", "cairn://a/outside", "cairn://b/outside")
        refused("already belongs", "mirror", "init", "cairn://a/outside", self.target.url)
        refused("nested", "mirror", "init", "cairn://a/data/sub", "cairn://b/sub")
        refused("swap the arguments", "mirror", "run", self.target.url, self.source.url)
        refused("belongs to no mirror", "mirror", "run", self.source.url, "cairn://b/outside")
        self.target.cluster.refused("superuser", "--user=1000", "mirror", "promote", "cairn:/data")
        refused("promote", "mirror", "remove", self.target.url)
        dfs("mirror", "promote", self.target.url)
        for side in (self.source, self.target):
            dfs("mirror", "remove", side.url)
            self.assertEqual((side.snapshots(), side.cluster.dfs("cat", "/data/sub/file")), ([], "x"))
            self.assertEqual(side.cluster.dfs("mirror", "status"), "No mirrors.\n")
