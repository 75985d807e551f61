"""Measures Hadoop's client with Kerberos and `privacy` on Cairn and on HDFS, and on Cairn without security.

Each system has one namenode and three datanodes on loopback, and each figure is the median of the rounds
after a warm-up. $DFS is the program. The KDC and the secured Cairn are those of the end-to-end tests.
"""

import argparse
import contextlib
import json
import os
import shutil
import statistics
import sys
from collections.abc import Iterator
from pathlib import Path

import processes
from hadoop import Hadoop, HadoopClient
from settings import REPOSITORY, Settings
from systems.hdfs import Hdfs

# The rig replaces the environment when it is imported.
SETTINGS = Settings.parse(os.environ)
JARS = processes.run([REPOSITORY / "scripts/hadoop-jars", "hadoop"], timeout=1800).strip()
os.environ["TOOLS"] = json.dumps({"jars": JARS})
sys.path.append(str(REPOSITORY / "tests/tests/e2e/identity/python"))
import rig  # type: ignore[import-not-found]

STREAMS = ("write", "scan")
METADATA = {"stat": 10_000, "mkdir": 2000, "rename": 2000}
THREADS = 8
STREAM_GOAL, METADATA_GOAL = 1.0, 0.7

PRINCIPAL = f"nn/localhost@{rig.REALM}"
PRIVACY = {
    "hadoop.security.authentication": "kerberos",
    "hadoop.rpc.protection": "privacy",
    "dfs.namenode.kerberos.principal": PRINCIPAL,
    "dfs.encrypt.data.transfer.cipher.suites": "AES/CTR/NoPadding",
    # Maven's jars have no native library, so the client and the DataNodes use the JVM's AES.
    "hadoop.security.crypto.codec.classes.aes.ctr.nopadding": "org.apache.hadoop.crypto.JceAesCtrCryptoCodec",
}


@contextlib.contextmanager
def plain_cairn() -> Iterator[str]:
    directory = rig.directory("plain")
    command = [rig.DFS, "up", "--dir", directory / "cluster", "--processes", "--namenodes=1", "--datanodes=3"]
    process = processes.start([*command, "--hdfs=8020"], directory / "log")
    try:
        processes.wait_until("dfs up", lambda: "Cairn is up" in (directory / "log").read_text(), [process])
        yield "hdfs://127.0.0.1:8020"
    finally:
        processes.stop(process, grace=30)
        shutil.rmtree(directory)


@contextlib.contextmanager
def secured_cairn(kdc: rig.Kdc) -> Iterator[str]:
    cluster = rig.Cluster(kdc, datanodes=3)
    cluster.home("ada", "/java")
    yield f"hdfs://127.0.0.1:{cluster.namenodes[0].rpc}"
    cluster.stop()
    for node in cluster.nodes:
        shutil.rmtree(node.path)


@contextlib.contextmanager
def secured_hdfs(kdc: rig.Kdc, hadoop: Hadoop) -> Iterator[str]:
    directory = rig.directory("hdfs")
    hdfs = Hdfs(SETTINGS, hadoop, directory, directory)
    options = {
        "dfs.namenode.keytab.file": kdc.keytab,
        "dfs.datanode.keytab.file": kdc.keytab,
        "dfs.datanode.kerberos.principal": PRINCIPAL,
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
    except processes.Failed:
        print(*(log.read_text()[-2000:] for log in directory.glob("*.log")), file=sys.stderr)
        raise
    finally:
        hdfs.stop()


def measure(hadoop: Hadoop, url: str, source: Path, rounds: int) -> dict[str, float]:
    """MiB/s for the streams, and operations per second for the rest."""
    rates: dict[str, list[float]] = {name: [] for name in (*STREAMS, *METADATA)}
    with contextlib.closing(HadoopClient(hadoop, url, source, Path("/dev/stderr"))) as client:
        client.seconds("create", SETTINGS.scaled(100), THREADS, SETTINGS.timeout)
        # Lets the JIT compiler optimise the client's Kerberos code.
        client.seconds("stat", SETTINGS.scaled(30_000), THREADS, SETTINGS.timeout)
        for _ in range(1 + rounds):
            for name, full in METADATA.items():
                count = SETTINGS.scaled(full)
                rates[name].append(count / client.seconds(name, count, THREADS, SETTINGS.timeout))
            client.seconds("retire-names", 1, 1, SETTINGS.timeout)
        for name in STREAMS:
            for _ in range(1 + rounds):
                rates[name].append(
                    source.stat().st_size / 2**20 / client.seconds(name, 1, 1, SETTINGS.timeout)
                )
    return {name: statistics.median(values[1:]) for name, values in rates.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="SCALE=0.01 makes a quick trial.")
    parser.add_argument("--mib", type=int, default=256, help="size of the stream (default 256)")
    parser.add_argument("--rounds", type=int, default=3, help="measured rounds (default 3)")
    arguments = parser.parse_args()
    kdc, source = rig.Kdc(), rig.WORK / "source"
    source.write_bytes(os.urandom(SETTINGS.scaled(arguments.mib) << 20))
    os.environ.update(kdc.kinit("ada"), JAVA_TOOL_OPTIONS=f"-Djava.security.krb5.conf={kdc.config}")
    simple, secure = (Hadoop(Path(JARS), rig.directory("hadoop"), it) for it in ({}, PRIVACY))
    results = []
    for hadoop, system in (
        (simple, plain_cairn()),
        (secure, secured_cairn(kdc)),
        (secure, secured_hdfs(kdc, secure)),
    ):
        with system as url:
            results.append(measure(hadoop, url, source, arguments.rounds))
    plain, cairn, hdfs = results
    print(f"| | Cairn, plain | Cairn, privacy | HDFS {secure.version}, privacy | Ratio | Goal |")
    print("|---|--:|--:|--:|---|--:|")
    for name, rate in cairn.items():
        unit, base, goal = ("MiB/s", hdfs, STREAM_GOAL) if name in STREAMS else ("1/s", plain, METADATA_GOAL)
        ratio = f"{rate / base[name]:.0%} of {'HDFS' if base is hdfs else 'plain'}"
        print(
            f"| {name}, {unit} | {plain[name]:.0f} | {rate:.0f} | {hdfs[name]:.0f} | {ratio} | {goal:.0%} |"
        )


if __name__ == "__main__":
    main()
