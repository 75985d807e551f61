"""HDFS: one NameNode without journal nodes, and three DataNodes, with default settings."""

import json
from urllib.request import urlopen

from systems.base import Endpoints, System

_URL = "hdfs://127.0.0.1:8020"
_HTTP = "127.0.0.1:50070"
_SERVERS = "org.apache.hadoop.hdfs.server"


class Hdfs(System):
    suites = ("batch",)

    def title(self) -> str:
        return f"HDFS {self.hadoop.version}"

    def start(self) -> None:
        common = [
            f"-Dfs.defaultFS={_URL}",
            f"-Dhadoop.tmp.dir={self.directory}",
            f"-Ddfs.namenode.http-address={_HTTP}",
        ]
        namenode = [*self.hadoop.java, f"{_SERVERS}.namenode.NameNode", *common]
        self.run([*namenode, "-format", "-nonInteractive"])
        self.serve("namenode", namenode)
        for index in (1, 2, 3):
            own = [
                f"-Ddfs.datanode.data.dir={self.directory}/datanode-{index}",
                f"-Ddfs.datanode.address=127.0.0.1:{50100 + index}",
                f"-Ddfs.datanode.ipc.address=127.0.0.1:{50200 + index}",
                f"-Ddfs.datanode.http.address=127.0.0.1:{50700 + index}",
            ]
            self.serve(
                f"datanode-{index}", [*self.hadoop.java, f"{_SERVERS}.datanode.DataNode", *common, *own]
            )
        self.wait_for("three DataNodes", _has_three_datanodes)

    def endpoints(self) -> Endpoints:
        cli = [*self.hadoop.java, "org.apache.hadoop.fs.FsShell", "-fs", _URL]
        return Endpoints(_URL, f"http://{_HTTP}/webhdfs/v1", cli)


def _has_three_datanodes() -> bool:
    query = "Hadoop:service=NameNode,name=FSNamesystemState"
    with urlopen(f"http://{_HTTP}/jmx?qry={query}", timeout=10) as reply:
        return any(bean.get("NumLiveDataNodes") == 3 for bean in json.load(reply)["beans"])
