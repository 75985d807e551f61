"""Real clients on hdfs:// at each protection, and the recipes of the guide."""

import os
import sys
import unittest

import rig
from hadoop_support import BLOCK, Java, Site, kdc, ticket
from hadoop_wire import Refused

PROGRAMS = rig.HERE / "python/hadoop_programs.py"
CIPHERS, DATA_PROTECTION = "dfs.encrypt.data.transfer.cipher.suites", "dfs.data.transfer.protection"


def run_recipe(heading, env, prelude=""):
    (recipe,) = rig.recipes("hadoop-security.md", heading)
    return rig.run("bash", "-ec", prelude + recipe, env=env, cwd=rig.directory("recipe")).stdout


def hdfs_cli(site, *arguments, **options):
    """This client takes the host of the principal from the address, without resolving it."""
    env = site.hadoop_env | kdc().kinit("ada") | {"HADOOP_NAMENODE": f"localhost:{site.namenodes[0].rpc}"}
    return rig.run(rig.TOOLS["hdfs-cli"], *arguments, env=env, **options)


class Clients(unittest.TestCase):
    def read_and_write(self, site):
        token = site.token_file()
        for credential in ({"ticket": ticket("ada")}, {"token": token}):
            client = Java(site, **credential)
            path = f"/user/ada/java-{client.number}"
            client.round_trip(path, BLOCK + 12345)
            client("large-messages", path)
            self.assertEqual(client("owner", path), "ada")
            self.assertIn("CRC32C", client("checksum", path))
        for index, env in enumerate((kdc().kinit("ada"), {"HADOOP_TOKEN_FILE_LOCATION": str(token)})):
            rig.run(
                sys.executable, PROGRAMS, "native", f"/user/ada/native-{index}", env=site.hadoop_env | env
            )
        bearer = site.dfs("token", "issue", "root").strip()
        metrics = site.curl("/metrics", "-H", f"Authorization: Bearer {bearer}")[1]
        self.assertIn("addBlock", metrics)
        self.assertNotIn("updateBlockForPipeline", metrics)

    def test_authentication(self):
        with Site(protection=["authentication"]) as site:
            self.read_and_write(site)
            source = site.path / "source"
            source.write_text(os.urandom(100_000).hex())
            hdfs_cli(site, "put", source, "/user/ada/go")
            self.assertEqual(hdfs_cli(site, "cat", "/user/ada/go").stdout, source.read_text())

    def test_integrity(self):
        with Site(protection=["integrity"]) as site:
            self.read_and_write(site)
            go = hdfs_cli(site, "mkdir", "/user/ada/go", check=False)
            self.assertNotEqual(go.returncode, 0)
            self.assertIn("lacks the protection", site.logs())
            with self.assertRaises(Refused):
                Java(site, {DATA_PROTECTION: ""}, token=site.token_file()).round_trip("/user/ada/plain")
            self.assertIn(f"set {DATA_PROTECTION}", site.logs())

    def test_privacy(self):
        with Site() as site:
            self.read_and_write(site)
            token = site.token_file()
            Java(site, {CIPHERS: "", DATA_PROTECTION: ""}, token=token).round_trip("/user/ada/3des", 200_000)
            with self.assertRaisesRegex(Refused, "No common protection"):
                Java(site, {"hadoop.rpc.protection": "integrity"}, token=token)("owner", "/")
            with self.assertRaisesRegex(Refused, "AccessControlException: SIMPLE authentication is not"):
                Java(site, {"hadoop.security.authentication": "simple"})("owner", "/")
            without_prompt = f'kinit() {{ command kinit -kt {kdc().keytab_of("ada")} "$@"; }}\n'
            env = site.operator | site.hadoop_env | {"KRB5CCNAME": f"FILE:{site.path}/tickets"}
            self.assertIn("/user", run_recipe("Connect with a ticket", env, without_prompt))

    def test_a_client_chooses_among_several_protections(self):
        offered = ["authentication", "privacy", "integrity"]
        with Site(protection=offered) as site:
            self.assertIn("privacy", (site.conf / "core-site.xml").read_text())
            for protection in offered:
                settings = {"hadoop.rpc.protection": protection, DATA_PROTECTION: protection}
                Java(site, settings, ticket=ticket("ada")).round_trip(f"/user/ada/{protection}")

    def test_spark_needs_only_a_token(self):
        with Site(has_kdc=False) as site:
            self.assertIn("/user", run_recipe("Connect with a token", site.operator | site.hadoop_env))
            env = site.hadoop_env | {"HADOOP_TOKEN_FILE_LOCATION": str(site.token_file())}
            rig.run(rig.TOOLS["spark"], PROGRAMS, "spark", "hdfs://cairn/user/ada/table", env=env)
            self.assertIn("_SUCCESS", site.dfs("ls", "/user/ada/table"))

    def test_a_writer_needs_only_its_lease(self):
        with Site() as site:
            client = Java(site, {"dfs.checksum.type": "CRC32"}, ticket=ticket("ada"))
            client.round_trip("/user/ada/read-only", mode="400")
            client.round_trip("/user/ada/file")
            self.assertRegex(client("checksum", "/user/ada/file"), "CRC32$")
            self.assertEqual(client("xattrs", "/user/ada/file"), "[]")

            client("open", "/user/ada/file")
            client("append", "/user/ada/file")
            site.dfs("mv", "/user/ada/file", site.home("bob"))
            client("read")
            client("write", 2 * BLOCK)
            client("close")
            site.dfs("mv", "/user/bob/file", "/user/ada")
            client("verify", "/user/ada/file", 1000 + 2 * BLOCK)

            site.dfs("quota", "set", "--space", "1MiB", "/user/ada")
            with self.assertRaisesRegex(Refused, "DSQuotaExceededException"):
                client.round_trip("/user/ada/too-much")
