"""HDFS: three DataNodes with default settings, and one NameNode or a pair with high availability."""

import json
import shutil
from pathlib import Path
from urllib.request import urlopen

from processes import Command
from systems.base import Endpoints, System

_SERVERS = "org.apache.hadoop.hdfs.server"


class Hdfs(System):
    suites = ("batch",)
    # The end-to-end tests run a smaller cluster on other ports.
    rpc_address = "127.0.0.1:8020"
    http_address = "127.0.0.1:50070"
    datanodes = 3
    options: tuple[str, ...] = ()

    def title(self) -> str:
        return f"HDFS {self.hadoop.version}"

    def start(self) -> None:
        common = [
            f"-Dfs.defaultFS=hdfs://{self.rpc_address}",
            f"-Dhadoop.tmp.dir={self.directory}",
            f"-Ddfs.namenode.http-address={self.http_address}",
            *self.options,
        ]
        self._start_namenodes(common)
        for index in range(1, self.datanodes + 1):
            disks, wrapper = self._disks(self.directory / f"datanode-{index}")
            own = [
                f"-Ddfs.datanode.data.dir={','.join(map(str, disks))}",
                "-Ddfs.datanode.address=127.0.0.1:0",
                "-Ddfs.datanode.ipc.address=127.0.0.1:0",
                "-Ddfs.datanode.http.address=127.0.0.1:0",
            ]
            program = [*wrapper, *self.hadoop.java, f"{_SERVERS}.datanode.DataNode"]
            self.serve(f"datanode-{index}", [*program, *common, *own])
        self.wait_for("the DataNodes", self._has_all_datanodes)

    def _disks(self, state: Path) -> tuple[list[Path], Command]:
        """Returns a DataNode's directories, and the command that runs the server."""
        return [state], ()

    def _start_namenodes(self, common: list[str]) -> None:
        namenode = [*self.hadoop.java, f"{_SERVERS}.namenode.NameNode", *common]
        self.run([*namenode, "-format", "-nonInteractive"])
        self.serve("namenode", namenode)

    def endpoints(self) -> Endpoints:
        url = f"hdfs://{self.rpc_address}"
        cli = [*self.hadoop.java, "org.apache.hadoop.fs.FsShell", "-fs", url]
        return Endpoints(url, f"http://{self.http_address}/webhdfs/v1", cli)

    def _has_all_datanodes(self) -> bool:
        query = "Hadoop:service=NameNode,name=FSNamesystemState"
        with urlopen(f"http://{self.http_address}/jmx?qry={query}", timeout=10) as reply:
            return any(bean.get("NumLiveDataNodes") == self.datanodes for bean in json.load(reply)["beans"])


class HdfsHa(Hdfs):
    """An active and a standby NameNode, and three JournalNodes. Clients address the active one."""

    _JOURNALS = ("127.0.0.1:8485", "127.0.0.1:8486", "127.0.0.1:8487")
    options = (
        "-Ddfs.nameservices=bench",
        "-Ddfs.ha.namenodes.bench=a,b",
        f"-Ddfs.namenode.rpc-address.bench.a={Hdfs.rpc_address}",
        f"-Ddfs.namenode.http-address.bench.a={Hdfs.http_address}",
        "-Ddfs.namenode.rpc-address.bench.b=127.0.0.1:8021",
        "-Ddfs.namenode.http-address.bench.b=127.0.0.1:50071",
        f"-Ddfs.namenode.shared.edits.dir=qjournal://{';'.join(_JOURNALS)}/bench",
    )

    def title(self) -> str:
        return f"{super().title()}, HA"

    def start(self) -> None:
        super().start()
        admin = [*self.hadoop.java, "org.apache.hadoop.hdfs.tools.DFSHAAdmin", *self.options]
        self.run([*admin, "-transitionToActive", "a"])

    def _start_namenodes(self, common: list[str]) -> None:
        for index, address in enumerate(self._JOURNALS):
            own = [
                f"-Ddfs.journalnode.edits.dir={self.directory}/journal-{index}",
                f"-Ddfs.journalnode.rpc-address={address}",
                "-Ddfs.journalnode.http-address=127.0.0.1:0",
            ]
            program = "org.apache.hadoop.hdfs.qjournal.server.JournalNode"
            self.serve(f"journalnode-{index}", [*self.hadoop.java, program, *common, *own])
        ports = [f":{address.split(':')[1]} " for address in self._JOURNALS]
        self.wait_for("the JournalNodes", lambda: all(it in self.run(["ss", "-Hltn"]) for it in ports))

        def namenode(name: str) -> list[str]:
            own = [f"-Ddfs.ha.namenode.id={name}", f"-Ddfs.namenode.name.dir=file://{self.directory}/{name}"]
            return [*self.hadoop.java, f"{_SERVERS}.namenode.NameNode", *common, *own]

        self.run([*namenode("a"), "-format", "-nonInteractive"])
        shutil.copytree(self.directory / "a", self.directory / "b")
        for name in "ab":
            self.serve(f"namenode-{name}", namenode(name))
