"""Runs the benchmark's HDFS until standard input ends, and prints its URL when it is ready.

Usage: real_hdfs.py JARS DIRECTORY FIRST_PORT DATANODES, with bench/ on PYTHONPATH.
"""

import signal
import sys
from pathlib import Path

from hadoop import Hadoop
from settings import Settings
from systems.hdfs import Hdfs

jars, directory = Path(sys.argv[1]), Path(sys.argv[2])
port = int(sys.argv[3])
settings = Settings(dfs=Path(), tools=Path(), out=None, scale=1, timeout=120)
hdfs = Hdfs(settings, Hadoop(jars, directory / "hadoop"), directory, logs=directory)
hdfs.rpc_address, hdfs.http_address = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
hdfs.datanodes = int(sys.argv[4])
hdfs.options = (
    "-Ddfs.heartbeat.interval=1",
    "-Ddfs.datanode.hostname=localhost",
    # As the migration guide asks, root is in the group of superusers. Fixed groups also save a lookup per call.
    "-Dhadoop.user.group.static.mapping.overrides=root=supergroup;daemon=daemon;dora=",
)
hdfs.env = {"HADOOP_USER_NAME": "hdfs", "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}

signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
try:
    hdfs.start()
    print(hdfs.endpoints().hadoop_url, flush=True)
    sys.stdin.read()
except Exception:
    for log in directory.glob("*.log"):
        print(log.name, log.read_text()[-4000:], file=sys.stderr)
    raise
finally:
    hdfs.stop()
