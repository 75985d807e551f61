"""Secured clusters with Hadoop settings, and the Java clients of java/SecureClient.java."""

import functools
import itertools
import subprocess

import rig
from hadoop_wire import Refused

BLOCK = 1 << 20
kdc = functools.cache(rig.Kdc)


def java_env():
    return {**kdc().env, "JAVA_TOOL_OPTIONS": f"-Djava.security.krb5.conf={kdc().config}"}


def rpc_address(node):
    return f"127.0.0.1:{node.rpc}"


class Site(rig.Cluster):
    """A cluster with a private /user/ada, and `conf` from `dfs hadoop-config`."""

    def __init__(self, has_kdc=True, **settings):
        super().__init__(kdc() if has_kdc else None, **settings)
        self.home("ada")
        self.conf, self.rpc = self.path / "conf", rpc_address(self.namenodes[0])
        self.dfs("hadoop-config", self.conf)
        self.hadoop_env = {**java_env(), "HADOOP_CONF_DIR": str(self.conf)}

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        self.stop()
        if failure:
            print(*(line for line in self.logs().splitlines() if "HDFS" in line), sep="\n")

    def token_file(self, user="ada"):
        path = rig.directory("token") / "credentials"
        self.dfs("token", "issue", user, "--hadoop", path)
        return path


@functools.cache
def jvm():
    classes = rig.directory("classes")
    env = {**java_env(), "HADOOP_CONF_DIR": str(classes)}
    sources = [*rig.HERE.glob("java/Secure*.java"), rig.HERE.parent / "hdfs/java/Checks.java"]
    jars = rig.run("hadoop", "classpath", env=env).stdout.strip()
    rig.run("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", jars, "-d", classes, *sources)
    return rig.start("hadoop", "SecureClient", env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def ticket(principal, *options):
    return kdc().kinit(principal, *options)["KRB5CCNAME"].removeprefix("FILE:")


class Java:
    """One client with its own connections. Calling it runs a command."""

    _numbers = itertools.count()

    def __init__(self, site, settings=None, **credentials):
        self.number = next(self._numbers)
        impatient = {
            "dfs.client.failover.max.attempts": 0,
            "dfs.client.retry.window.base": 10,
            "ipc.client.connect.max.retries.on.sasl": 0,
        }
        settings = impatient | (settings or {}) | credentials
        self("connect", site.conf, *(f"{name}={value}" for name, value in settings.items()))

    def __call__(self, *words):
        print(self.number, *words, sep="\t", file=jvm().stdin, flush=True)
        status, _, result = jvm().stdout.readline().strip().partition(" ")
        if status != "ok":
            raise Refused(result)
        return result

    def round_trip(self, path, length=1000, mode="600"):
        self("create", path, mode)
        try:
            self("write", length)
            self("close")
        finally:
            self("abandon")
        self("verify", path, length)
