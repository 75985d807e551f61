"""Mounts repeat their logins, also while the KDC and the issuer are down."""

import os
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
        with self.assertRaises(OSError):
            os.write(files["ada"], b"x")
            os.fsync(files["ada"])
        self.assertIn("revoked", run(DFS, "ls", env=users["ada"], check=False).stderr)
