"""Delegation tokens, proxy users, and jobs that outlive their credentials."""

import json
import time
import unittest

import rig
from hadoop_support import BLOCK, Java, Site, jvm, kdc, rpc_address, ticket
from hadoop_wire import ERROR_ACCESS_TOKEN, READ_BLOCK, Block, Refused, Rpc, read_token

PROXIES = """
[security.proxy_users.hive]
hosts = ["127.0.0.0/8"]
users = ["ada"]
[security.proxy_users.oozie]
hosts = ["192.0.2.0/24"]
users = ["ada"]
"""
STAYS_CONNECTED = {"ipc.client.connection.maxidletime": 600_000}


class Credentials(unittest.TestCase):
    def test_a_token_is_fetched_renewed_and_cancelled(self):
        with Site() as site:
            token = site.path / "fetched"
            ada, bob, yarn = (Java(site, ticket=ticket(it)) for it in ("ada", "bob", "yarn/localhost"))
            ada("owner", "/")
            (login,) = site.tokens()
            ada("fetch-token", token, f"yarn/localhost@{rig.REALM}")
            site.dfs("token", "revoke", login["id"])
            job = Java(site, token=token)
            job.round_trip("/user/ada/file")
            for command in (("fetch-token", site.path / "second", "ada"), ("renew-token", token)):
                self.assertRaisesRegex(Refused, "only with kerberos", job, *command)
            for command in ("renew-token", "cancel-token"):
                self.assertRaisesRegex(Refused, "AccessControlException", bob, command, token)
            self.assertGreater(int(yarn("renew-token", token)), time.time() * 1000)

            job("append", "/user/ada/file")
            job("write", 24)
            yarn("cancel-token", token)
            self.assertRaises(Refused, job, "write", 1000)
            job("abandon")
            self.assertRaisesRegex(Refused, "InvalidToken", Java(site, token=token), "owner", "/")
            Java(site, ticket=ticket("hdfs"))("verify", "/user/ada/file", 1024)

    def test_a_proxy_acts_only_for_its_users_and_from_its_hosts(self):
        with Site(security=PROXIES) as site:
            hive = Java(site, {"as": "ada"}, ticket=ticket("hive"))
            hive.round_trip("/user/ada/file")
            self.assertEqual(hive("owner", "/user/ada/file"), "ada")
            hive("fetch-token", site.path / "fetched", "hive")
            Java(site, token=site.path / "fetched")("mkdir", "/user/ada/by-token")
            log = site.namenodes[0].audit_log
            rig.eventually(lambda: "by-token" in log.read_text())
            entries = map(json.loads, log.read_text().splitlines())
            self.assertEqual({(it["user"], it["real_user"]) for it in entries}, {("ada", "hive")})
            for real, effective in (("oozie", "ada"), ("hive", "bob"), ("hive", "root"), ("bob", "ada")):
                with self.assertRaisesRegex(Refused, "not allowed to impersonate|Authentication failed"):
                    Java(site, {"as": effective}, ticket=ticket(real))("owner", "/")

    def test_many_connections_share_one_token(self):
        with Site(gateway="connections_per_address_max = 4000") as site:
            # More than a user's 1,000 tokens, and within a user's share of the connections: three
            # quarters of an eighth of the limit on open files. All stay open, at any speed.
            Java(site, STAYS_CONNECTED, ticket=ticket("ada"))("storm", 1200)
            self.assertEqual([it["user"] for it in site.tokens()], ["ada"])

    def test_a_job_outlives_its_ticket_its_block_tokens_and_the_keytab(self):
        short = 'login_lifetime = "4s"'
        with Site(security=short) as site, Site(security=short, protection=["authentication"]) as plain:
            # Compiling the client can take longer than the ticket lasts.
            jvm()
            brief = ticket("ada", "-l", "30s")
            job, witness = (Java(it, STAYS_CONNECTED, ticket=brief) for it in (site, plain))
            for client in (job, witness):
                client("create", "/user/ada/long", "600")
                client("write", 1000)
                client("open", "/user/ada/long")
            block = Block(bytes.fromhex(witness("first-block", "/user/ada/long")))
            kdc().keytab.unlink()
            kdc().add("nn/localhost", kdc().keytab)
            site.dfs("token", "rotate-key")
            rig.eventually(lambda: block.status(READ_BLOCK) == ERROR_ACCESS_TOKEN, seconds=400)
            self.assertIn("the block token has expired", plain.logs())
            rig.eventually(lambda: rig.run("klist", "-s", brief, check=False).returncode)
            for client in (job, witness):
                client("read")
                client("write", BLOCK)
                client("close")
            self.assertEqual(len(site.tokens()), 1)
            Java(site, ticket=ticket("ada"))("verify", "/user/ada/long", 1000 + BLOCK)

    def test_any_namenode_serves_a_job_while_there_is_a_leader(self):
        with Site(namenodes=3, protection=["privacy", "authentication"]) as site:
            for node in site.namenodes:
                token = read_token(site.token_file())
                Rpc(rpc_address(node), token).call("getFileInfo", {1: "/user/ada/file"})
            leader = site.leader()
            nodes = sorted(site.namenodes, key=lambda it: it != leader)
            settings = {
                f"dfs.namenode.rpc-address.cairn.nn{index}": rpc_address(it)
                for index, it in enumerate(nodes, 1)
            }
            settings |= {"dfs.client.failover.max.attempts": 15, "dfs.client.failover.random.order": "false"}
            jobs = [
                Java(site, settings, token=site.token_file()),
                Java(site, settings, keytab=kdc().keytab_of("ada"), principal="ada"),
            ]
            for job in jobs:
                job("create", f"/user/ada/old/{job.number}", "400")
                job("write", 1000)
            site.dfs("mv", "/user/ada/old", "/user/ada/new")
            leader.stop()
            for job in jobs:
                job("write", BLOCK)
                job("close")
                job("verify", f"/user/ada/new/{job.number}", 1000 + BLOCK)

            leader = site.leader()
            leader.stop()
            (last,) = (it for it in nodes[1:] if it != leader)
            self.assertRaisesRegex(Refused, "StandbyException", Rpc, rpc_address(last), token)
