"""Each way to log in, by the recipes of the guide, and the refusals."""

import json
import re
import unittest
from pathlib import Path

import rig
from rig import DFS, REALM, recipes, run

PROXIES = """
[security.proxy_users.hive]
hosts = ["127.0.0.1"]
users = ["ada", "root", "hdfs"]
groups = ["daemon"]
"""
HOME = "/webhdfs/v1/?op=GETHOMEDIRECTORY"
kdc, issuer = rig.Kdc(), rig.Issuer()
cluster = rig.Cluster(
    kdc,
    issuer,
    namenodes=3,
    security=PROXIES,
    kerberos="auth_to_local = ['RULE:[2:$1/$2](odd/.*)', 'DEFAULT']",
    oidc='groups_claim = "groups"',
)
for name in ("ada", "grace"):
    cluster.dfs("put", "-", cluster.home(name) + "/private-notes", input=name)


def whoami(env):
    return run(DFS, "token", "whoami", env=env).stdout


def negotiate(principal, path, *options):
    return cluster.curl(path, "--negotiate", "-u", ":", *options, env=kdc.kinit(principal))


def jwt_file(user, **claims):
    path = rig.directory("jwt") / "token"
    path.write_text(f"\ufeff{issuer.jwt(user, **claims)}\r\n")
    return path


class Logins(unittest.TestCase):
    def assert_refused(self, cause, *arguments, env=None):
        before = cluster.logs().count(cause)
        done = run(DFS, "login", *arguments, env=cluster.client(env), check=False)
        self.assertEqual(done.returncode, 1)
        self.assertIn("login refused", done.stderr)
        self.assertNotIn(cause, done.stderr)
        self.assertGreater(cluster.logs().count(cause), before, cluster.logs()[-2000:])

    def test_a_repeated_login_keeps_its_token_until_the_logout(self):
        env = cluster.client(kdc.kinit("ada"))
        output = "".join(cluster.shell(recipes("login.md", "Kerberos")[0], env) for _ in range(2))
        (token,) = set(re.findall(r"token (\d+)", output))
        self.assertEqual(run(DFS, "cat", "private-notes", env=env).stdout, "ada")
        self.assertIn("only another login", run(DFS, "token", "renew", token, env=env, check=False).stderr)
        (stored,) = Path(env["HOME"]).rglob("*.token")
        copy = cluster.client({"CAIRN_TOKEN": stored.read_text()})
        cluster.dfs("token", "rotate-key")
        run(DFS, "login", env=env)
        run(DFS, "logout", env=env)
        self.assertIn("dfs login", run(DFS, "ls", env=env, check=False).stderr)
        run(DFS, "login", env=env)
        self.assertIn("revoked", run(DFS, "ls", env=copy, check=False).stderr)

    def test_only_a_listed_principal_is_the_superuser(self):
        for principal, is_superuser in (("hdfs", True), ("hdfs/host", False)):
            env = cluster.client(kdc.kinit(principal))
            self.assertEqual("(uid 0)" in run(DFS, "login", env=env).stdout, is_superuser)
        for principal, cause in (
            ("root/host", "user `root`"),
            ("0", "user `0`"),
            ("odd/host", "auth_to_local"),
        ):
            self.assert_refused(cause, env=kdc.kinit(principal))
        for user in ("root", "0", "+1"):
            self.assert_refused(f"user `{user}`", "--jwt-file", jwt_file(user))
        self.assertNotIn(
            "(uid 0)", run(DFS, "login", "--jwt-file", jwt_file(f"hdfs@{REALM}"), env=cluster.client()).stdout
        )

    def test_the_log_names_the_cause_of_a_refusal(self):
        self.assert_refused("audience", "--jwt-file", jwt_file("ada", aud="other"))
        self.assert_refused("clock", "--jwt-file", jwt_file("ada", seconds=-3600))
        kdc.admin("cpw -randkey nn/localhost")
        self.addCleanup(kdc.add, "nn/localhost", kdc.keytab)
        self.assert_refused("keytab", env=kdc.kinit("ada"))

    def test_a_logout_leaves_the_other_machines_logged_in(self):
        path, homes = jwt_file("fleet"), [cluster.client() for _ in range(259)]
        for number, env in enumerate(homes):
            login = f"hostname machine{number} && dfs login --jwt-file {path}"
            run("unshare", "--map-root-user", "--uts", "sh", "-c", login, env=env)
        self.assertEqual(sum(it["user"] == "fleet" for it in cluster.tokens()), 257)
        self.assertEqual(run(DFS, "logout", env=homes[0]).stderr, "")
        self.assertIn("stays valid", run(DFS, "logout", env=homes[-1]).stderr)
        for env in (homes[1], homes[-2]):
            self.assertIn("fleet", whoami(env))

    def test_the_device_flow(self):
        env = cluster.client()
        cluster.sign_in(issuer, "grace", env)
        self.assertEqual(run(DFS, "cat", "private-notes", env=env).stdout, "grace")

    def test_each_login_updates_the_groups_from_the_claim(self):
        cluster.dfs("mkdir", "-m", "770", "/team")
        cluster.dfs("chgrp", "--add-names", "analysts", "/team")
        env = cluster.client()
        for groups, status in ((["analysts", "unknown"], 0), (["root", "0"], 1)):
            path = jwt_file("system:serviceaccount:etl:job", groups=groups)
            cluster.shell(recipes("login.md", "Services")[0], env, {"/var/run/secrets/cairn/token": path})
            self.assertEqual(run(DFS, "ls", "/team", env=env, check=False).returncode, status)
        (token,) = (it for it in cluster.tokens() if it["user"] == "system%3Aserviceaccount%3Aetl%3Ajob")
        self.assertNotIn(0, token["groups"])

    def test_the_http_recipes(self):
        by_ticket, by_jwt = recipes("login.md", "HTTP")
        self.assertIn("/user/ada", cluster.shell(by_ticket, kdc.kinit("ada")))
        token = json.loads(cluster.shell(by_jwt, {"JWT": issuer.jwt("grace")}))["token"]
        self.assertIn("grace", whoami(cluster.client({"CAIRN_TOKEN": token})))

    def test_spnego_is_mutual_and_redirects_with_a_ticket(self):
        self.assertIn("www-authenticate: negotiate\n", cluster.curl(HOME, "-i")[1].lower())
        read = "/webhdfs/v1/user/ada/private-notes?op=OPEN"
        self.assertEqual(negotiate("ada", read, "-L"), (200, "ada"))
        head = negotiate("ada", read, "-i")[1]
        self.assertRegex(head, r"(?i)www-authenticate: Negotiate \w{8}")
        self.assertIn("delegation=ticket.", head)
        self.assertEqual(negotiate("eve", read, "-L")[0], 403)

    def test_curl_uploads_a_large_file_by_spnego(self):
        (rig.WORK / "large").write_text("cairn" * 1_000_000)
        self.assertEqual(
            negotiate("ada", "/webhdfs/v1/user/ada/large?op=CREATE", "-L", "-T", "large")[0], 201
        )
        self.assertTrue(cluster.dfs("cat", "/user/ada/large") == "cairn" * 1_000_000)

    def test_spnego_refuses_other_origins_services_and_replays(self):
        self.assertEqual(negotiate("ada", HOME, "-H", "Sec-Fetch-Site: cross-site")[0], 403)
        self.assertEqual(negotiate("ada", HOME, "--service-name", "nn")[0], 401)
        sent = re.search(r"> (Authorization: .*)", negotiate("ada", HOME, "-v", "--stderr", "-")[1])[1]
        for header in (sent, "Authorization: Negotiate !", "Authorization: Negotiate AAAA"):
            self.assertEqual(cluster.curl(HOME, "-H", header)[0], 401)

    def test_a_proxy_acts_only_for_its_users(self):
        for user, status in (("ada", 200), ("daemon", 200), ("grace", 403), ("root", 401)):
            self.assertEqual(negotiate("hive/host", f"{HOME}&doas={user}")[0], status, user)
        self.assertEqual(negotiate("eve", f"{HOME}&doas=ada")[0], 403)
        mkdir = "/webhdfs/v1/user/ada/table?op=MKDIRS&doas="
        self.assertEqual(negotiate("hive/host", f"{mkdir}hdfs@{REALM}", "-XPUT")[0], 403)
        self.assertEqual(negotiate("hive/host", f"{mkdir}ada", "-XPUT")[0], 200)
        rig.eventually(lambda: '"user":"ada","real_user":"hive"' in cluster.nodes[0].audit_log.read_text())
        self.assertIn("revoked: 3", cluster.dfs("token", "revoke", "--user", "hive"))

    def test_only_the_named_renewer_renews_and_cancels(self):
        reply = negotiate("ada", f"/webhdfs/v1/?op=GETDELEGATIONTOKEN&renewer=yarn/host@{REALM}")[1]
        token = json.loads(reply)["Token"]["urlString"]
        for verb in ("RENEW", "CANCEL"):
            for principal, status in (("eve", 403), ("yarn/host", 200)):
                self.assertEqual(
                    negotiate(principal, f"/webhdfs/v1/?op={verb}DELEGATIONTOKEN&token={token}", "-XPUT")[0],
                    status,
                )
        rig.eventually(lambda: cluster.curl(f"{HOME}&delegation={token}")[0] == 401)

    def test_hadoop_reads_swebhdfs_with_a_ticket(self):
        conf = rig.directory("conf")
        setting = "<name>hadoop.security.authentication</name><value>kerberos</value>"
        (conf / "core-site.xml").write_text(f"<configuration><property>{setting}</property></configuration>")
        run(
            "keytool",
            "-importcert",
            "-noprompt",
            "-file",
            cluster.ca,
            "-keystore",
            conf / "ca",
            "-storepass",
            "changeit",
        )
        options = f"-Djava.security.krb5.conf={kdc.config} -Djavax.net.ssl.trustStore={conf}/ca -Djavax.net.ssl.trustStorePassword=changeit"
        env = {**kdc.kinit("ada"), "HADOOP_CONF_DIR": str(conf), "JAVA_TOOL_OPTIONS": options}
        url = cluster.http.replace("https", "swebhdfs") + "/user/ada/private-notes"
        self.assertEqual(run("hadoop", "fs", "-cat", url, env=env).stdout, "ada")

    def test_hadoop_agrees_with_the_table_of_mappings(self):
        table = rig.REPOSITORY / "identity/mappings.tsv"
        classpath = run("hadoop", "classpath", env={"HADOOP_CONF_DIR": "."}).stdout.strip()
        found = run(
            "java",
            f"-Djava.security.krb5.conf={kdc.config}",
            "-cp",
            classpath,
            rig.HERE / "Mappings.java",
            table,
        )
        self.assertEqual(
            found.stdout.split(), [line.split("\t")[2] for line in table.read_text().splitlines()[1:]]
        )

    def test_the_console_signs_in(self):
        run("node", rig.HERE / "console.mjs", cluster.http, env=kdc.kinit("ada"))

    def test_check_examines_the_settings_of_the_guide(self):
        tables = "".join(
            recipes("login.md", it, "toml")[0] for it in ("Kerberos", "Proxy users", "Single sign-on")
        )
        tables = tables.replace("/etc/cairn/nn.keytab", str(kdc.keytab)).replace("@EXAMPLE.COM", f"@{REALM}")
        node = rig.Node("namenode", kdc.env)
        security = re.search(r"\[security\][^[]*", cluster.nodes[0].config.read_text())[0]
        text = f'directory = "{node.path}/data"\nlisten = "{node.address}"\nhttp = ""\n{security}{tables}'
        for old, new, words in (
            ("", "", "the settings are valid"),
            ("nn/_HOST", "nn/other", "no key for nn/other"),
            ("nn.keytab", "missing", "No such file"),
            ("[1:$1@", "[1:$2@", "auth_to_local"),
            (f"hdfs@{REALM}", "hdfs@OTHER", "no auth_to_local rule"),
            ("https://id", "http://id", "https://"),
            ('"tokens"', '"simple"', "security.auth"),
        ):
            node.config.write_text(text.replace(old, new))
            done = run(DFS, "namenode", "--config", node.config, "--check", env=kdc.env, check=False)
            self.assertIn(words, done.stdout + done.stderr)
            self.assertEqual(done.returncode == 0, not old)
