"""A KDC, an OIDC issuer and secured clusters on loopback. All end with this process."""

import atexit
import html
import json
import os
import re
import shutil
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

import cairn_rig
from cairn_rig import REPOSITORY, await_port, eventually, free_port, stop

HERE = Path(__file__).resolve().parent.parent
DFS = os.environ["DFS"]
TOOLS = json.loads(os.environ["TOOLS"])
REALM = "CAIRN.TEST"
WORK = Path(tempfile.mkdtemp(prefix="cairn-identity-"))
atexit.register(shutil.rmtree, WORK, ignore_errors=True)

for _name in list(os.environ):
    if re.match(r"(CAIRN|AWS|KRB5|HADOOP|XDG)|(?i:.*_proxy$)", _name):
        del os.environ[_name]
os.environ.update(
    HOME=str(WORK),
    PATH=f"{Path(DFS).parent}:{HERE.parent}/hdfs/bin:{os.environ['PATH']}:/usr/sbin",
    HADOOP_JARS=TOOLS["jars"],
    AWS_EC2_METADATA_DISABLED="true",
    KRB5_CONFIG=os.devnull,
    KRB5CCNAME=f"FILE:{WORK}/no-ticket",
    KRB5RCACHEDIR=str(WORK),
)


def directory(name):
    return Path(tempfile.mkdtemp(prefix=f"{name}-", dir=WORK))


def run(*command, env=None, cwd=WORK, **options):
    """Here and in `start`, `env` adds to the environment."""
    return cairn_rig.run(*command, env=os.environ | (env or {}), cwd=cwd, **options)


def start(*command, env=None, **options):
    return cairn_rig.start(*command, env=os.environ | (env or {}), cwd=WORK, **options)


def recipes(page, heading, language="sh"):
    """The code blocks under a heading of a guide."""
    text = (REPOSITORY / "docs/guide" / page).read_text()
    section = text.split(f"# {heading}\n")[1].split("\n##")[0]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)


class Kdc:
    """MIT's KDC. `keytab` has nn/localhost and HTTP/localhost; `env` is for all its clients."""

    def __init__(self, clock_skew=300):
        self.path, self.port = directory("kdc"), free_port()
        self.config, self.keytab = self.path / "krb5.conf", self.path / "nn.keytab"
        self.env = {"KRB5_CONFIG": str(self.config), "KRB5_KDC_PROFILE": str(self.config)}
        self.config.write_text(f"""[libdefaults]
default_realm = {REALM}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
udp_preference_limit = 1
clockskew = {clock_skew}
[realms]
{REALM} = {{
kdc = 127.0.0.1:{self.port}
kdc_listen = 127.0.0.1:{self.port}
kdc_tcp_listen = 127.0.0.1:{self.port}
database_name = {self.path}/principals
key_stash_file = {self.path}/stash
}}
""")
        run("kdb5_util", "create", "-s", "-P", "master", env=self.env)
        for service in ("nn", "HTTP"):
            self.add(f"{service}/localhost", self.keytab)
        self.start()

    def start(self):
        self.process = start("krb5kdc", "-n", log=self.path / "log", env=self.env)
        await_port(self.port, self.process, self.path / "log")

    def admin(self, query):
        return run("kadmin.local", "-q", query, env=self.env)

    def add(self, principal, keytab):
        """Gives the principal a new key, and appends that to the keytab."""
        self.admin(f"addprinc -randkey {principal}")
        self.admin(f"ktadd -k {keytab} {principal}")

    def keytab_of(self, principal):
        keytab = self.path / f"user-{principal.replace('/', '-')}.keytab"
        if not keytab.exists():
            self.add(principal, keytab)
        return keytab

    def kinit(self, principal, *options):
        """The variables of a user with a new ticket cache."""
        env = {**self.env, "KRB5CCNAME": f"FILE:{directory('cache')}/tickets"}
        run("kinit", *options, "-kt", self.keytab_of(principal), principal, env=env)
        return env


class Issuer:
    """npm's oidc-provider. Each start has a new key."""

    def __init__(self):
        self.port, self.log = free_port(), directory("issuer") / "log"
        self.url = f"http://127.0.0.1:{self.port}"
        self.start()

    def start(self):
        self.process = start("node", HERE / "issuer.mjs", TOOLS["issuer"], self.port, log=self.log)
        await_port(self.port, self.process, self.log)

    def jwt(self, user, seconds=3600, **claims):
        claims = {"iss": self.url, "aud": "cairn", "sub": user, "exp": int(time.time()) + seconds, **claims}
        with urllib.request.urlopen(f"{self.url}/mint", json.dumps(claims).encode()) as reply:
            return reply.read().decode()

    def approve(self, url, code, user):
        """Fills in the forms of the device flow."""
        browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
        page = browser.open(url).read().decode()
        for _ in range(8):
            if not (form := re.search(r'<form[^>]* action="([^"]+)"', page)):
                break
            fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page))
            fields.update(user_code=code, login=user, password="any")
            target = urllib.parse.urljoin(url, html.unescape(form[1]))
            page = browser.open(target, urllib.parse.urlencode(fields).encode()).read().decode()
        assert "Success" in page, page


class Node:
    """One process. `port`, `http`, `rpc` (namenodes), `data` and `s3` are its ports on localhost."""

    def __init__(self, role, env):
        self.role, self.env, self.path = role, env, directory(role)
        self.port, self.http, self.rpc, self.data, self.s3 = (free_port() for _ in range(5))
        self.address = f"localhost:{self.port}"
        self.config, self.log, self.audit_log = (
            self.path / it for it in ("settings.toml", "log", "audit.log")
        )

    def start(self):
        self.process = start(DFS, self.role, "--config", self.config, log=self.log, env=self.env)
        await_port(self.port, self.process, self.log)

    def stop(self):
        stop(self.process)


class Cluster:
    """A secured cluster, in which the principal hdfs is the superuser.

    `gateway`, `security`, `kerberos`, `oidc` and `cluster` add lines to those tables; `security` may
    end with further tables. `env` is for any client, and `operator` adds the operator's certificate.
    """

    def __init__(
        self,
        kdc=None,
        issuer=None,
        namenodes=1,
        datanodes=1,
        protection=("privacy",),
        gateway="",
        security="",
        kerberos="",
        oidc="",
        cluster="",
    ):
        self.path, kdc_env = directory("cluster"), kdc.env if kdc else {}
        keys = self.keys = self.path / "ca"
        self.ca = keys / "ca.pem"
        run(DFS, "admin", "ca", "init", "--dir", keys)
        for role in ("namenode", "datanode", "operator"):
            run(
                DFS,
                "admin",
                "ca",
                "issue",
                role,
                f"--role={role}",
                "--role=s3",
                "--host=localhost",
                "--host=127.0.0.1",
                "--dir",
                keys,
            )
        self.namenodes = [Node("namenode", kdc_env) for _ in range(namenodes)]
        self.datanodes = [Node("datanode", {}) for _ in range(datanodes)]
        self.nodes = self.namenodes + self.datanodes
        addresses = [it.address for it in self.namenodes]
        self.http, self.s3 = (f"https://localhost:{it}" for it in (self.nodes[0].http, self.nodes[0].s3))
        self.env = {**kdc_env, "CAIRN_CLUSTER": ",".join(addresses), "CAIRN_CA": str(self.ca)}
        self.operator = {
            **self.env,
            "CAIRN_CERTIFICATE": f"{keys}/operator.pem",
            "CAIRN_KEY": f"{keys}/operator.key",
        }
        if kdc:
            security += f"""
[security.kerberos]
keytab = "{kdc.keytab}"
principal = "nn/_HOST@{REALM}"
superusers = ["hdfs@{REALM}"]
{kerberos}"""
        if issuer:
            security += f'\n[[security.oidc]]\nissuer = "{issuer.url}"\naudience = "cairn"\n{oidc}'
        for node in self.nodes:
            is_namenode = node in self.namenodes
            own = f'volumes = ["{node.path}/data"]\n[gateway]'
            if is_namenode:
                own = f"""directory = "{node.path}/data"
[cluster]
replication = {max(1, min(datanodes, 3))}
{cluster}
[gateway]
hdfs_rpc = '127.0.0.1:{node.rpc}'"""
            node.config.write_text(f"""listen = "127.0.0.1:{node.port}"
advertise = "{node.address}"
http = "127.0.0.1:{node.http}"
namenodes = {json.dumps(addresses)}
{own}
hdfs_data = "127.0.0.1:{node.data}"
hdfs_protection = {json.dumps(protection)}
s3 = "127.0.0.1:{node.s3}"
audit_log = "{node.audit_log}"
{gateway}
[security]
auth = "tokens"
ca = "{self.ca}"
certificate = "{keys}/{node.role}.pem"
key = "{keys}/{node.role}.key"
{security if is_namenode else ""}
""")
        for node in self.namenodes:
            node.start()
        self.dfs("namenode", "found", addresses[0])
        for node in self.datanodes:
            node.start()
        eventually(lambda: sum(it["alive"] for it in self.status()["datanodes"]) == datanodes)

    def dfs(self, *arguments, **options):
        """Runs `dfs` as the operator, and returns its output."""
        return run(DFS, *arguments, env=self.operator, **options).stdout

    def status(self):
        return json.loads(self.dfs("status", "--json", check=False))

    def leader(self):
        found = eventually(
            lambda: [it["address"] for it in self.status()["namenodes"] if it["role"] == "leader"]
        )
        return next(it for it in self.namenodes if it.address in found)

    def tokens(self):
        return json.loads(self.dfs("token", "list", "--json"))

    def home(self, user, path=None):
        """Creates a private directory, by default /user/USER."""
        path = path or f"/user/{user}"
        self.dfs("mkdir", "-p", "-m", "700", path)
        self.dfs("chown", "--add-names", f"{user}:", path)
        return path

    def client(self, env=None):
        """The variables of a user with a new home directory."""
        return {**self.env, "HOME": str(directory("home")), **(env or {})}

    def curl(self, path, *options, env=None):
        """The status and the body of a request to the first namenode."""
        done = run(
            "curl", "-sS", "--cacert", self.ca, "-w", "%{http_code}", *options, self.http + path, env=env
        )
        return int(done.stdout[-3:]), done.stdout[:-3]

    def shell(self, script, env, replacements=None):
        """Runs a recipe with this cluster in place of the guide's example."""
        for example, actual in {
            "https://nn1.example:9870": self.http,
            " ca.pem": f" {self.ca}",
            **(replacements or {}),
        }.items():
            script = script.replace(example, str(actual))
        return run("bash", "-ec", script, env=env, cwd=self.path).stdout

    def sign_in(self, issuer, user, env):
        """Runs the guide's device flow."""
        command = recipes("login.md", "Single sign-on")[0].replace("https://id.example.com", issuer.url)
        log = directory("login") / "log"
        process = start(*command.split(), log=log, env=env)
        issuer.approve(
            *eventually(lambda: re.search(r"open (\S+) and enter the code (\S+)", log.read_text())).groups(),
            user,
        )
        assert process.wait(120) == 0, log.read_text()

    def mount(self, env, *options):
        """Returns the mount point, or None if the mount is refused."""
        path = directory("mount")
        process = cairn_rig.mount(DFS, path, *options, log=f"{path}.log", env=os.environ | env, cwd=WORK)
        return path if process else None

    def logs(self):
        return "".join(it.log.read_text() for it in self.nodes)

    def stop(self):
        for node in self.nodes:
            node.stop()
