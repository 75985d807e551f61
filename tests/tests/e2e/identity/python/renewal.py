"""Mounts repeat their logins, also while the KDC and the issuer are down."""

import os
import time
import unittest
from pathlib import Path

import rig
from rig import DFS, eventually, run


class Renewal(unittest.TestCase):
    def test_mounts_outlast_their_first_login(self):
        kdc, issuer = rig.Kdc(), rig.Issuer()
        cluster = rig.Cluster(kdc, issuer, namenodes=3, security='login_lifetime = "20s"')
        users = {"grace": cluster.client(), "ada": cluster.client(kdc.kinit("ada")), "job": cluster.client()}
        idle = cluster.client(kdc.kinit("idle"))
        run(DFS, "login", env=idle)
        cluster.sign_in(issuer, "grace", users["grace"])
        run(DFS, "login", env=users["ada"])
        (rig.WORK / "jwt").write_text(issuer.jwt("job"))
        run(DFS, "login", "--jwt-file", "jwt", env=users["job"])
        # A directory in place of the lock stands for a home that takes no new file.
        (lock,) = Path(users["job"]["HOME"]).rglob("*.lock")
        lock.unlink()
        lock.mkdir()
        files = {}
        for user, env in users.items():
            home = cluster.home(user)
            files[user] = os.open(f"{cluster.mount(env)}{home}/file", os.O_CREAT | os.O_WRONLY)

        def expiries():
            return {it["user"]: it["expires_at_ms"] for it in cluster.tokens()}

        def write_after_expiry(*names):
            before = expiries()
            eventually(lambda: all(expiries()[it] >= before[it] + 20_000 for it in names))
            for name in names:
                os.write(files[name], b"x")
                os.fsync(files[name])

        write_after_expiry("grace", "ada", "job")
        rig.stop(kdc.process)
        rig.stop(issuer.process)
        cluster.leader().stop()
        write_after_expiry("ada", "job")
        self.assertEqual(cluster.dfs("cat", "/user/*/file"), "xxxxx")
        self.assertIn("idle", run(DFS, "token", "whoami", env=idle).stdout)
        self.assertEqual(len(cluster.tokens()), 4)

        cluster.dfs("token", "revoke", "--user", "ada")
        self.assertIn("revoked", run(DFS, "ls", env=users["ada"], check=False).stderr)

    def test_no_closed_file_is_lost_when_a_token_expires(self):
        cluster = rig.Cluster()
        cluster.home("ada")
        token = cluster.dfs("token", "issue", "ada", "--lifetime=20s")
        directory = cluster.mount(cluster.client({"CAIRN_TOKEN": token}), "--timeout=10s") / "user/ada/many"
        directory.mkdir()
        closed = set()
        with self.assertRaises(OSError):
            while True:
                (directory / str(len(closed))).write_text(f"{len(closed)} ")
                closed.add(str(len(closed)))
                time.sleep(0.01)
        self.assertTrue(closed)
        self.assertEqual(closed - set(cluster.dfs("cat", "/user/ada/many/*").split()), set())
