"""The recipes that rotate the token key and the CA, and that lock a user out."""

import os
import shutil
import unittest

import rig
from rig import DFS, eventually, recipes, run

issuer = rig.Issuer()
cluster = rig.Cluster(issuer=issuer, namenodes=3)
cluster.home("ada")


def new_token(user):
    return cluster.client({"CAIRN_TOKEN": cluster.dfs("token", "issue", user)})


def works(env):
    return run(DFS, "ls", "/", env=env, check=False).returncode == 0


class Rotation(unittest.TestCase):
    def open_file(self, name):
        """Returns a function that appends to an open file on a mount, and verifies the result."""
        file = os.open(cluster.mount(new_token("ada")) / "user/ada" / name, os.O_CREAT | os.O_WRONLY)

        def append(text):
            os.write(file, text.encode())
            os.fsync(file)
            self.assertTrue(cluster.dfs("cat", f"/user/ada/{name}").endswith(text))

        return append

    def test_the_token_key(self):
        rotate, revoke_old = recipes("security.md", "Rotate the token key")
        append, old = self.open_file("key"), new_token("ada")
        self.assertEqual(run(DFS, "token", "rotate-key", env=old, check=False).returncode, 1)
        cluster.shell(rotate, cluster.operator)
        new = new_token("ada")
        append("rotated")
        for node in cluster.namenodes:
            self.assertTrue(all(works({**it, "CAIRN_CLUSTER": node.address}) for it in (old, new)))
        cluster.shell(revoke_old, cluster.operator)
        eventually(lambda: not works(old) and not works(new))
        self.assertTrue(all(it["revoked"] for it in cluster.tokens()))
        self.assertTrue(works(new_token("ada")))

    def test_locking_a_user_out(self):
        ada, eve = new_token("ada"), new_token("eve")
        cluster.dfs("token", "issue", "ada", "--s3")
        self.assertIn(
            "only the superuser", run(DFS, "token", "revoke", "--user", "ada", env=eve, check=False).stderr
        )
        self.assertIn(
            "no user", run(DFS, "token", "revoke", "--user", "adda", env=cluster.operator, check=False).stderr
        )
        self.assertEqual(
            run(
                DFS, "token", "revoke", env={**cluster.operator, "CAIRN_USER": "ada"}, check=False
            ).returncode,
            2,
        )
        self.assertTrue(works(ada))
        cluster.shell(recipes("security.md", "Lock a user out")[0], cluster.operator)
        self.assertTrue(all(it["revoked"] for it in cluster.tokens() if it["user"] == "ada"))
        eventually(lambda: not works(ada))
        self.assertTrue(works(eve))

    def test_the_keys_of_the_issuer(self):
        rig.stop(issuer.process)
        issuer.start()
        (rig.WORK / "jwt").write_text(issuer.jwt("ada"))
        eventually(
            lambda: run(DFS, "login", "--jwt-file", "jwt", env=cluster.client(), check=False).returncode == 0
        )

    def test_the_ca(self):
        create, issue = recipes("external-ca.md", "Replace the CA")
        cluster.dfs("admin", "ca", "issue", "lost", "--role=operator", "--dir", cluster.keys)
        old, new = shutil.copytree(cluster.keys, cluster.path / "old"), cluster.path / "new-ca"
        append = self.open_file("ca")

        def step(name, change):
            def reloads():
                return [it.log.read_text().count("new certificates are in use") for it in cluster.nodes]

            before = reloads()
            change()
            eventually(lambda: all(now > then for now, then in zip(reloads(), before, strict=True)))
            append(name)

        def reissue():
            for role in ("namenode", "datanode", "operator"):
                cluster.shell(
                    issue, {}, {"nn1.example": "localhost --host 127.0.0.1", "namenode": role, "nn1": role}
                )
                for file in (f"{role}.pem", f"{role}.key"):
                    os.replace(new / file, cluster.keys / file)

        step(
            "revocation list",
            lambda: cluster.dfs("admin", "ca", "revoke", old / "lost.pem", "--dir", cluster.keys),
        )
        cluster.shell(create, {})
        step("both", lambda: os.replace(cluster.path / "both.pem", cluster.ca))
        step("reissued", reissue)
        step("new only", lambda: os.replace(new / "ca.pem", cluster.ca))
        for node in cluster.nodes:
            node.stop()
            node.start()
        append("new connections")
        self.assertFalse(
            works(
                {
                    **cluster.env,
                    "CAIRN_CERTIFICATE": f"{old}/operator.pem",
                    "CAIRN_KEY": f"{old}/operator.key",
                }
            )
        )
