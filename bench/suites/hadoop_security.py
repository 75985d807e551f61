"""Measures Hadoop's client with Kerberos and `privacy` on Cairn and on HDFS, and on Cairn without security.

Each system has one namenode and three datanodes on loopback, and each figure is the median of the rounds
after a warm-up. The KDC and the secured Cairn are those of the end-to-end tests.
"""

import contextlib
import importlib
import json
import os
import shutil
import statistics
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from hadoop import Hadoop, HadoopClient
from settings import REPOSITORY
from suites.run import MIB, Run
from systems.hdfs import Hdfs

STREAMS = ("write", "scan")
METADATA = {"stat": 10_000, "mkdir": 2000, "rename": 2000}
THREADS = 8
STREAM_GOAL, METADATA_GOAL = 1.0, 0.7

PRIVACY = {
    "hadoop.security.authentication": "kerberos",
    "hadoop.rpc.protection": "privacy",
    "dfs.encrypt.data.transfer.cipher.suites": "AES/CTR/NoPadding",
    # Maven's jars have no native library, so the client and the DataNodes use the JVM's AES.
    "hadoop.security.crypto.codec.classes.aes.ctr.nopadding": "org.apache.hadoop.crypto.JceAesCtrCryptoCodec",
}


def import_rig(run: Run) -> Any:
    """The rig reads and then replaces the environment when it is imported."""
    os.environ.update(DFS=str(run.options.dfs), TOOLS=json.dumps({"jars": str(run.settings.jars)}))
    sys.path.append(str(REPOSITORY / "tests/tests/e2e/identity/python"))
    return importlib.import_module("rig")


@contextlib.contextmanager
def secured_cairn(rig: Any, kdc: Any) -> Iterator[str]:
    cluster = rig.Cluster(kdc, datanodes=3)
    cluster.home("ada", "/java")
    yield f"hdfs://127.0.0.1:{cluster.namenodes[0].rpc}"
    cluster.stop()
    for node in cluster.nodes:
        shutil.rmtree(node.path)


@contextlib.contextmanager
def secured_hdfs(run: Run, rig: Any, kdc: Any, hadoop: Hadoop) -> Iterator[str]:
    hdfs = Hdfs(run.settings, hadoop, rig.directory("hdfs"), run.logs)
    options = {
        "dfs.namenode.keytab.file": kdc.keytab,
        "dfs.datanode.keytab.file": kdc.keytab,
        "dfs.datanode.kerberos.principal": f"nn/localhost@{rig.REALM}",
        "dfs.datanode.hostname": "localhost",
        "dfs.web.authentication.kerberos.principal": f"HTTP/localhost@{rig.REALM}",
        "dfs.block.access.token.enable": "true",
        "dfs.encrypt.data.transfer": "true",
        # Otherwise a DataNode demands HTTPS or privileged ports. Neither is on the path of the data.
        "ignore.secure.ports.for.testing": "true",
        "hadoop.user.group.static.mapping.overrides": "ada=supergroup;nn=;dr.who=",
    }
    hdfs.options = tuple(f"-D{name}={value}" for name, value in options.items())
    try:
        hdfs.start()
        yield hdfs.endpoints().hadoop_url
    finally:
        hdfs.stop()


def load(run: Run, hadoop: Hadoop, url: str, source: Path) -> dict[str, float]:
    """MiB/s for the streams, and operations per second for the rest."""
    scaled, timeout, rounds = run.settings.scaled, run.settings.timeout, run.options.rounds
    rates: dict[str, list[float]] = {name: [] for name in (*STREAMS, *METADATA)}
    with contextlib.closing(HadoopClient(hadoop, url, source, Path("/dev/stderr"))) as client:
        client.seconds("create", scaled(100), THREADS, timeout)
        # Lets the JIT compiler optimise the client's Kerberos code.
        client.seconds("stat", scaled(30_000), THREADS, timeout)
        for _ in range(1 + rounds):
            for name, full in METADATA.items():
                count = scaled(full)
                rates[name].append(count / client.seconds(name, count, THREADS, timeout))
            client.seconds("retire-names", 1, 1, timeout)
        for name in STREAMS:
            for _ in range(1 + rounds):
                rates[name].append(source.stat().st_size / 2**20 / client.seconds(name, 1, 1, timeout))
    return {name: statistics.median(values[1:]) for name, values in rates.items()}


def measure(run: Run) -> None:
    rig = import_rig(run)
    kdc, source = rig.Kdc(), run.scratch / "source"
    source.write_bytes(os.urandom(run.settings.scaled(run.options.mib) * MIB))
    os.environ.update(kdc.kinit("ada"), JAVA_TOOL_OPTIONS=f"-Djava.security.krb5.conf={kdc.config}")
    privacy = {**PRIVACY, "dfs.namenode.kerberos.principal": f"nn/localhost@{rig.REALM}"}
    simple, secure = (Hadoop(run.settings.jars, rig.directory("hadoop"), it) for it in ({}, privacy))
    with run.up("--processes", "--namenodes=1", "--datanodes=3", "--hdfs=8020"):
        plain = load(run, simple, "hdfs://127.0.0.1:8020", source)
    with secured_cairn(rig, kdc) as url:
        cairn = load(run, secure, url, source)
    with secured_hdfs(run, rig, kdc, secure) as url:
        hdfs = load(run, secure, url, source)
    for name, rate in cairn.items():
        unit, of_plain, of_hdfs = ("MiB/s", 0, STREAM_GOAL) if name in STREAMS else ("1/s", METADATA_GOAL, 0)
        run.record(f"{name} with privacy, against no security", unit, rate, plain[name], of_plain)
        run.record(f"{name} with privacy, against HDFS {secure.version}", unit, rate, hdfs[name], of_hdfs)
