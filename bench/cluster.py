"""Starts the Cairn clusters of all suites."""

import contextlib
import json
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import processes

TIMEOUT = 3600
THREE_OF_EACH = ("--processes", "--namenodes=3", "--datanodes=3")


class Cluster(contextlib.ExitStack):
    """Start it with `up`, or node by node with `found`. Closing it stops it and deletes its data."""

    def __init__(self, program: Path, parent: Path, logs: Path, port: int, ip: str = "127.0.0.1") -> None:
        super().__init__()
        self.program, self.port, self._logs = program, port, logs
        self.root = Path(self.enter_context(tempfile.TemporaryDirectory(dir=parent)))
        self.state = self.root / "cluster"
        self.env = {"CAIRN_CLUSTER": f"{ip}:{port}"}
        self.datanodes: list[subprocess.Popen[bytes]] = []

    @property
    def address(self) -> str:
        return self.env["CAIRN_CLUSTER"]

    def dfs(self, *arguments: str | Path) -> str:
        return processes.run([self.program, *arguments], TIMEOUT, self.env)

    def status(self) -> Any:
        return json.loads(self.dfs("status", "--json"))

    def is_degraded(self) -> bool:
        return bool(self.status()["counts"]["chunks_under_replicated"])

    def up(self, *flags: str, wait: bool = True) -> None:
        """Runs `dfs up`. Waiting also adds the variables that it prints to `env`."""
        log = self._logs / f"up-{self.port}.log"
        log.write_text("")
        self.process = processes.start(
            [self.program, "up", "--dir", self.state, f"--port={self.port}", *flags], log
        )
        self.callback(self.stop)
        if wait:
            processes.wait_until("dfs up", lambda: "Ctrl-C stops it" in log.read_text(), [self.process])
            for line in re.findall(r"^ *export .*", log.read_text(), re.MULTILINE):
                self.env.update(re.findall(r"(\w+)=(\S+)", line))

    def open_to_other_hosts(self) -> None:
        """Restarts the nodes of `dfs up`, which serve only their own machine, without authentication."""
        self.stop()
        for config in sorted(self.state.glob("config/*node-*.toml")):
            role = config.stem.split("-")[0]
            process = self._start_open(role, config)
            (self.state / "pids" / config.stem).write_text(str(process.pid))
            if role == "datanode":
                self.datanodes.append(process)
            else:
                self.process = process
        self._wait_for_datanodes()

    def stop(self) -> None:
        """Gives `dfs up` time to stop the processes that it started, and keeps the data."""
        if self.process.returncode is None:
            processes.stop(self.process, grace=30)

    def pids(self, pattern: str = "*") -> list[int]:
        """The nodes of `dfs up --processes` whose names match."""
        return [int(path.read_text()) for path in sorted(self.state.glob(f"pids/{pattern}"))]

    def found(self, settings: str) -> None:
        """Starts a single namenode with these lines of TOML."""
        self.process = self._start("namenode", self.address, f'directory = "{self.state}"\n{settings}')
        self.dfs("namenode", "found", self.address)

    def add_datanode(
        self,
        *tmpfs_mib: int,
        settings: str = "",
        ip: str = "127.0.0.1",
        wrapper: processes.Command = (),
        http: str = "",
    ) -> int:
        """Follows `found`, and returns the process id. With sizes, it has a volume on tmpfs for each."""
        number, volumes = len(self.datanodes) + 1, []
        for index, mib in enumerate(tmpfs_mib or [0]):
            volume = self.root / (f"volume-{number}.{index}" if index else f"volume-{number}")
            volume.mkdir()
            volumes.append(str(volume))
            if mib:
                processes.run(["mount", "-t", "tmpfs", "-o", f"size={mib}m", "none", volume])
                self.callback(processes.run, ["umount", volume])
        common = f'http = "{http}"\nnamenodes = ["{self.address}"]\nvolumes = {json.dumps(volumes)}'
        # A host name of its own keeps the client from reading the volume directly.
        settings = f'{common}\nreserve = "64 MiB"\nhost = "h{number}"\n{settings}'
        self.datanodes.append(self._start("datanode", f"{ip}:{self.port + number}", settings, wrapper))
        self._wait_for_datanodes()
        return self.datanodes[-1].pid

    def kill_datanode(self, number: int) -> None:
        processes.stop(self.datanodes[number - 1])
        self._wait_for_datanodes()

    def _wait_for_datanodes(self) -> None:
        running = [process for process in self.datanodes if process.poll() is None]
        processes.wait_until(
            "the leader to count the running datanodes",
            lambda: sum(datanode["alive"] for datanode in self.status()["datanodes"]) == len(running),
            [self.process, *running],
        )

    def _start(
        self, role: str, address: str, settings: str, wrapper: processes.Command = ()
    ) -> subprocess.Popen[bytes]:
        config = self.root / f"{role}-{address.split(':')[1]}.toml"
        config.write_text(f'listen = "{address}"\nadvertise = "{address}"\n{settings}\n')
        return self._start_open(role, config, wrapper)

    def _start_open(
        self, role: str, config: Path, wrapper: processes.Command = ()
    ) -> subprocess.Popen[bytes]:
        config.write_text(config.read_text() + '[security]\nauth = "simple"\n')
        process = processes.start(
            [*wrapper, self.program, role, "--config", config], self._logs / f"{config.stem}.log"
        )
        self.callback(processes.stop, process)
        return process
