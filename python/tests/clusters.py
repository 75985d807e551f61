"""Clusters that the wheel's own `dfs` runs."""

import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

DFS = str(Path(sys.executable).with_name("dfs"))


def wait_for(condition: Callable[[], object]) -> None:
    """The test's timeout is the limit."""
    while not condition():
        time.sleep(0.05)


@contextmanager
def running(*command: str | Path) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


class Cluster:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdout
        banner = ""
        while "Ctrl-C" not in banner:
            line = process.stdout.readline()
            assert line, f"dfs up ended: {banner}"
            banner += line
        self.process = process
        self.variables = dict(re.findall(r"(CAIRN_(?:CLUSTER|CA|CERTIFICATE|KEY))=(\S+)", banner))
        self.address = self.variables["CAIRN_CLUSTER"]
        self.console = re.findall(r"Console: (\S+)", banner)[0]

    def dfs(self, *arguments: str | Path) -> str:
        return subprocess.check_output([DFS, *arguments], env=self.variables, text=True)

    def requests(self, method: str) -> int:
        """How many requests of this method the namenode has answered."""
        with build_opener(ProxyHandler({})).open(f"{self.console}metrics") as reply:
            pattern = rf'dfs_namenode_requests_total{{method="{method}"}} (\d+)'
            return int(re.findall(pattern, reply.read().decode())[0])


@contextmanager
def started(directory: Path, *flags: str) -> Iterator[Cluster]:
    with running(DFS, "up", "--dir", directory, "--port", "0", *flags) as process:
        yield Cluster(process)
