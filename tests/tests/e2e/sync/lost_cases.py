"""Copies whose chunks are lost, although the namenode has their sizes and checksums."""

import json
import os

from cairn_rig import eventually
from pair import Pair
from rig import WORK, Cluster, attempt, changes, dfs, refused, summary
from trees import MIB, patch, write


def lose(cluster, path):
    """Destroys all data that the cluster has, and waits until it knows that of `path`."""
    cluster.kill()
    for replica in cluster.directory.glob("datanode-*/**/chunks/**/*.*"):
        replica.unlink()
    cluster.start()

    def is_known():
        found = attempt("fsck", path, env=cluster.env).stdout
        return "no replica is left" in found or "too few are left" in found

    eventually(is_known)


def lost_files(side):
    return json.loads(dfs("mirror", "status", "--json", side.url))[0]["lost_files"]


class Lost(Pair):
    def test_a_round_copies_lost_files_again(self):
        top = self.pair()
        a, b = self.source.cluster, self.target.cluster
        for name in ("skipped/deep/file", "appended", "renamed", "moved/file", "linked/file"):
            write(top / name, os.urandom(1000))
        a.dfs("ln", "/data/linked/file", "/data/skipped/link")
        self.round()
        lose(b, "/data")
        self.assertIn("6 files are lost", b.dfs("mirror", "status"))
        a.dfs("append", "-", "/data/appended", input="more")
        a.dfs("mv", "/data/renamed", "/data/renamed2")
        a.dfs("mv", "/data/moved", "/data/moved2")
        self.assertEqual(self.round()["bytes"], 5004)
        self.assertEqual(lost_files(self.target), 0)
        self.assertEqual(self.round()["examined"], 5)

    def test_a_round_copies_a_lost_stripe_again(self):
        b = Cluster("b", "--datanodes=3")
        write(self.pair(b=b) / "sub/file", os.urandom(12 * MIB))
        self.round()
        b.dfs("storage", "set", "rs-2-1", "--after", "0", "/")
        b.dfs("storage", "status", "--wait", "/data")
        lose(b, "/data")
        self.assertEqual(self.round()["bytes"], 12 * MIB)

    def test_a_planned_switch_stops_at_lost_files(self):
        write(self.pair() / "sub/file", b"good")
        dfs("mirror", "demote", self.source.url)
        self.round()
        lose(self.target.cluster, "/data")
        refused("(sub/file)", "mirror", "promote", self.target.url)
        said = dfs("mirror", "promote", "--force", self.target.url)
        self.assertIn("(sub/file)", said)
        self.assertNotIn("nothing is missing", said)

    def test_the_way_back_keeps_the_good_copy_of_a_lost_file(self):
        write(self.pair() / "sub/file", b"good")
        a, b = self.source.cluster, self.target.cluster
        self.round()
        lose(b, "/data")
        self.assertIn("1 file is lost", dfs("mirror", "promote", self.target.url))
        dfs("mirror", "demote", self.source.url)
        self.swap()
        b.dfs("mv", "/data/sub/file", "/data/file")
        self.assertIn("copy them back", attempt(*self.command(), check=True).stderr)
        self.assertEqual(a.dfs("cat", "/data/file"), "good")
        self.assertEqual([lost_files(self.source), lost_files(self.target)], [1, 0])
        lose(a, "/data")
        refused("so is the source's", *self.command())

    def test_a_source_stays_if_its_copy_has_damage_that_no_reader_has_met(self):
        a, local = Cluster("a"), WORK / "tree"
        write(local / "file", os.urandom(2 * MIB))
        a.dfs("put", "-p", "--sync", local, "/")
        for replica in a.directory.glob("datanode-*/**/*.data"):
            patch(replica, 9999, b"damage")
        attempt("--timeout=2s", "put", "-p", "--remove-source", local, "/", env=a.env)
        self.assertTrue((local / "file").exists() or a.dfs("cat", "/tree/file"))

    def test_sync_and_put_copy_a_users_lost_files_again(self):
        a, local = Cluster("a", "--secure"), WORK / "tree"
        token = a.dfs("token", "issue", "ann").split()[0]
        write(local / "sub/file", b"good")
        a.dfs("mkdir", "/to")
        a.dfs("chown", "ann", "/to")

        def user():
            return {key: a.env[key] for key in ("CAIRN_CLUSTER", "CAIRN_CA")} | {"CAIRN_TOKEN": token}

        syncs = [
            ["sync", f"file:{local}", "cairn:/to/plain"],
            ["sync", "--checksum", f"file:{local}", "cairn:/to/summed"],
            ["sync", f"file:{local}/sub/file", "cairn:/to/one"],
        ]
        for command in [*syncs, ["put", "-r", local, "/to"]]:
            dfs(*command, env=user())
        lose(a, "/to")
        refused("lost", "cp", "/to/one", "/to/two", env=user())
        for command in syncs:
            for flags in (["--dry-run"], []):
                self.assertEqual(changes(summary(*command, *flags, env=user(), check=False)), {"replaced": 1})
            self.assertEqual(changes(summary(*command, env=user())), {})
        write(local / "sub/file", b"else")
        refused("File exists", "put", "-r", "--remove-source", local, "/to", env=user())
        write(local / "sub/file", b"good")
        dfs("put", "-r", "--remove-source", local, "/to", env=user())
        for path in ("plain/sub/file", "summed/sub/file", "one", "tree/sub/file"):
            self.assertEqual(a.dfs("cat", f"/to/{path}"), "good")
