"""The tokens, logins and names of a release outlast an upgrade, with either program as the client."""

import json
import os
import re
import unittest
from pathlib import Path

import rig
from rig import run

NEW = rig.DFS


class Released(unittest.TestCase):
    def test_upgrade(self):
        old = os.environ["RELEASED"]
        rig.DFS, os.environ["PATH"] = old, f"{Path(old).parent}:{os.environ['PATH']}"
        kdc, issuer = rig.Kdc(), rig.Issuer()
        cluster = rig.Cluster(kdc, issuer, oidc='groups_claim = "groups"\nshares_names = true')
        cluster.dfs("put", "-", cluster.home("ada") + "/notes", input="private")
        by_ticket, by_issuer = cluster.client(kdc.kinit("ada")), cluster.client()
        run(old, "login", env=by_ticket)
        cluster.sign_in(issuer, "ada", by_issuer)
        reply = cluster.curl("/api/v1/login", "--json", json.dumps({"jwt": issuer.jwt("ada")}))[1]
        tokens = (json.loads(reply)["token"], run(old, "token", "issue", env=by_ticket).stdout)
        users = [by_ticket, by_issuer, *(cluster.client({"CAIRN_TOKEN": it}) for it in tokens)]

        def renew_and_read():
            for program in (NEW, old):
                for env in users:
                    for stored in Path(env["HOME"]).rglob("*.toml"):
                        stored.write_text(re.sub(r"renew_at_ms = \d+", "renew_at_ms = 0", stored.read_text()))
                    done = run(program, "cat", "notes", env=env)
                    self.assertEqual((done.stdout, done.stderr), ("private", ""))
            self.assertEqual(len(cluster.tokens()), len(users))

        for program in (NEW, old, NEW):
            rig.DFS = program
            cluster.stop()
            for node in cluster.nodes:
                node.start()
            cluster.dfs("cat", "/user/ada/notes")
            renew_and_read()
        rig.eventually(
            lambda: run(NEW, "admin", "upgrade", env=cluster.operator, check=False).returncode == 0
        )
        renew_and_read()
        bound = json.loads(cluster.dfs("admin", "binding", "ls", "--json"))
        self.assertEqual(
            [(it["user"], it["issuer"]) for it in bound], [("ada", "kerberos"), ("ada", issuer.url)]
        )
