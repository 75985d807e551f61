"""The clusters of erasure.py. Each stores /coded with three replicas, and converts it on request."""

import argparse
import contextlib
import json
import re
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from urllib.request import Request, urlopen

import host
import processes
from cluster import Cluster
from suites.run import Run

TIMEOUT = 120

# The size of a data fragment, and the number of the node that holds it.
DataFragment = tuple[int, int]


def _locate(paths: Iterable[Path], root: Path) -> list[DataFragment]:
    return [(path.stat().st_size, int(path.relative_to(root).parts[0].split("-")[1])) for path in paths]


class Cairn(Cluster):
    """One namenode, which also serves WebHDFS, and K + M datanodes without a bandwidth limit."""

    def __init__(self, run: Run, cleanup: contextlib.ExitStack, data: int, parity: int) -> None:
        options = run.options
        super().__init__(options.dfs, run.scratch, run.logs, options.port)
        cleanup.push(self)
        gateway = f"127.0.0.1:{options.port + 20}"
        self.url = f"http://{gateway}/webhdfs/v1/coded/{{}}?op=OPEN&user.name=root"
        self.found(
            f'http = "{gateway}"\nbalance_threshold = 100\n[gateway]\nauth = "simple"\n'
            '[cluster]\ndatanode_dead_after = "5s"\nreclaim_grace = "1s"'
        )
        self.data, self.width, self.code = data, data + parity, f"rs-{data}-{parity}"
        self._sources: set[Path] = set()
        self._idle_mib: dict[int, float] = {}
        self._growth_mib = 0.0
        for _ in range(self.width):
            self._add_node()
        self.dfs("admin", "settings", "background_bandwidth=1TiB", "repair_delay_max=0s", *options.set)

    def _add_node(self) -> None:
        pid = self.add_datanode()
        self._idle_mib[pid] = host.process_mib(pid)

    def memory_growth_mib(self) -> float:
        """The most by which any datanode has exceeded the resident memory that it had when empty."""
        for pid in (process.pid for process in self.datanodes if process.poll() is None):
            self._growth_mib = max(self._growth_mib, host.process_mib(pid, "VmHWM") - self._idle_mib[pid])
        return self._growth_mib

    def store(self, files: list[Path]) -> None:
        self.dfs("put", files[0].parent, "/coded")
        self._sources = self.fragment_files()

    def fragment_files(self) -> set[Path]:
        return set(self.root.glob("volume-*/chunks/*/*")) - self._sources

    def data_fragments(self) -> list[DataFragment]:
        """The fragments of a stripe have consecutive ids, and the data comes first."""
        paths = sorted((it for it in self.fragment_files() if it.suffix == ".data"), key=lambda it: it.name)
        return _locate((it for index, it in enumerate(paths) if index % self.width < self.data), self.root)

    def convert(self) -> None:
        self.dfs("storage", "set", self.code, "--after", "0s", "/coded")
        usage = json.loads(self.dfs("storage", "status", "--wait", "--json", "/coded"))[0]["usage"]
        if {part["layout"] for part in usage} != {self.code}:
            raise processes.Failed(f"some data is not coded: {usage}")

    def wait_for_deletions(self) -> None:
        processes.wait_until(
            "the deletion of the replicas", lambda: not any(map(Path.exists, self._sources)), self.datanodes
        )

    def replace_node(self, number: int) -> None:
        """Kills a node and adds an empty one. Nothing is repaired before `rebuild`."""
        self.dfs("admin", "pause")
        self.memory_growth_mib()
        self.kill_datanode(number)
        self._add_node()
        processes.wait_until("degraded stripes", self.is_degraded, [self.process])

    def rebuild(self) -> None:
        self.dfs("admin", "resume")
        processes.wait_until("the rebuild", lambda: not self.is_degraded(), [self.process])


class SeaweedFs:
    """One master, one filer and 14 volume servers. Its code is always 10 + 4, without a bandwidth limit."""

    width = 14

    def __init__(self, options: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
        self.root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="cairn-bench-")))
        self._cleanup, self._port = cleanup, options.port + 30
        self._weed = [options.weed, f"-logdir={self.root}"]
        self._master = f"127.0.0.1:{self._port}"
        self._nodes: list[subprocess.Popen[bytes]] = []
        self.url = f"http://127.0.0.1:{self._port + 20}/coded/{{}}"
        self._serve("master", 0, "-mdir", "-peers=none", "-defaultReplication=002", "-volumeSizeLimitMB=1024")
        for _ in range(self.width):
            self._add_node()
        self._filer = self._start_filer()
        self._wait_for_nodes(self.width)

    def store(self, files: list[Path]) -> None:
        def put(name: str, content: bytes) -> bool:
            url = f"{self.url.format(name)}?collection=coded"
            with urlopen(Request(url, data=content, method="PUT"), timeout=TIMEOUT):
                return True

        def is_reported() -> bool:
            reported = re.findall(r"Size:(\d+),.*Collection:coded", self._shell("volume.list"))
            return sum(map(int, reported)) == sum(it.stat().st_size for it in self._replicas())

        # A new master is slow to create its three volumes, and the data should spread over all of them.
        processes.wait_until(
            "the volumes", lambda: put("ready", b"1") and len(self._replicas()) >= 9, self._nodes
        )
        for file in files:
            put(file.name, file.read_bytes())
        processes.wait_until("the sizes of the volumes", is_reported, self._nodes)

    def fragment_files(self) -> set[Path]:
        return set(self.root.glob("volume-*/*.ec[01][0-9]"))

    def data_fragments(self) -> list[DataFragment]:
        return _locate(self.root.glob("volume-*/*.ec0[0-9]"), self.root)

    def convert(self) -> None:
        # `ec.encode` alone sometimes leaves the fragments of a volume unspread.
        encode = "ec.encode -collection=coded -fullPercent=0 -quietFor=-1m"
        self._shell("lock", encode, "ec.balance -collection=coded -apply", "unlock")
        counts = Counter(path.with_suffix("") for path in self.fragment_files())
        if any(count > 4 for count in counts.values()):
            raise processes.Failed("SeaweedFS left more than four fragments of a volume on one node")

    def wait_for_deletions(self) -> None:
        processes.wait_until("the deletion of the replicas", lambda: not self._replicas(), self._nodes, 10)
        self._restart_filer()

    def replace_node(self, number: int) -> None:
        processes.stop(self._nodes[number - 1])
        self._wait_for_nodes(self.width - 1)
        self._add_node()
        self._wait_for_nodes(self.width)
        self._restart_filer()

    def rebuild(self) -> None:
        self._shell("lock", "ec.rebuild -collection=coded -apply", "unlock")

    def _start_filer(self) -> subprocess.Popen[bytes]:
        socket = f"-localSocket={self.root}/filer.sock"
        return self._serve("filer", 20, "-defaultStoreDir", f"-master={self._master}", socket)

    def _restart_filer(self) -> None:
        """Keeps stale locations in the filer's cache from delaying or failing reads."""

        def ready() -> bool:
            with urlopen(self.url.format("ready"), timeout=20) as reply:
                return bool(reply.read())

        processes.stop(self._filer)
        self._filer = self._start_filer()
        processes.wait_until("the filer", ready, [self._filer], 30)

    def _replicas(self) -> list[Path]:
        return list(self.root.glob("volume-*/coded_*.dat"))

    def _shell(self, *lines: str) -> str:
        shell = [*self._weed, "shell", f"-master={self._master}"]
        return processes.run(
            ["sh", "-c", 'echo "$0" | "$@"', "\n".join(lines), *shell], TIMEOUT, {"TMPDIR": str(self.root)}
        )

    def _add_node(self) -> None:
        number = len(self._nodes) + 1
        self._nodes.append(self._serve("volume", number, "-dir", f"-master={self._master}", "-max=30"))

    def _wait_for_nodes(self, count: int) -> None:
        def ready() -> bool:
            with urlopen(f"http://{self._master}/dir/status", timeout=5) as reply:
                return bool(reply.read().count(b'"Url"') == count)

        processes.wait_until("the volume servers", ready, [it for it in self._nodes if it.returncode is None])

    def _serve(self, role: str, number: int, state_option: str, *options: str) -> subprocess.Popen[bytes]:
        state = self.root / f"{role}-{number}"
        state.mkdir(exist_ok=True)
        common = ["-ip=127.0.0.1", f"-port={self._port + number}", f"{state_option}={state}"]
        process = processes.start([*self._weed, role, *common, *options], state.with_suffix(".log"))
        self._cleanup.callback(processes.stop, process)
        return process
