"""Measures what one busy user costs another, and `dfs top`, `dfs limit` and `dfs expire`. Needs root.

Each part gets a new cluster of three namenodes and three datanodes. wrk sends the load over WebHDFS.
A run with the default sizes and a baseline writes bench/results/tenants.json and the performance page.
"""

import contextlib
import http.client
import json
import math
import os
import signal
import socket
import statistics
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import host
import page
import processes
from cluster import THREE_OF_EACH, Cluster
from settings import BENCH, PUBLISHED
from suites.run import MIB, Run

# Every machine has these accounts.
BUSY, OTHER = "daemon", "bin"
# A gateway's port is this far above that of its namenode.
HTTP, S3 = 50, 78
# A slower operation ends the run.
TIMEOUT = 120
LARGE_BYTES = 32 * MIB
LOADS = {
    "listings": ("GET", "/wide", "LISTSTATUS_BATCH"),
    "creates": ("PUT", "/new/NUMBER", "MKDIRS"),
    "stats": ("GET", "/wide/0", "GETFILESTATUS"),
}


def webhdfs(path: str, operation: str, user: str = BUSY) -> str:
    return f"/webhdfs/v1{path}?op={operation}&user.name={user}"


def request(port: int, method: str, target: str, body: bytes = b"") -> Any:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, TIMEOUT)) as connection:
        connection.request(method, target, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
    if response.status >= 300:
        raise processes.Failed(f"{method} {target}: {response.status} {text[:300]!r}")
    return json.loads(text or "null")


def namenode(cluster: Cluster, role: str = "leader") -> int:
    """The port of a namenode with this role."""
    return next(
        int(it["address"].split(":")[1]) for it in cluster.status()["namenodes"] if it["role"] == role
    )


def fill(cluster: Cluster, directory: str, files: int) -> None:
    cluster.dfs("mkdir", directory)
    for first in range(0, files, 1000):
        paths = (f"{directory}/{number}" for number in range(first, min(first + 1000, files)))
        body = json.dumps({"operations": [{"op": "create", "path": path} for path in paths]})
        request(cluster.port + HTTP, "POST", "/api/v1/transactions?user.name=root", body.encode())


@contextlib.contextmanager
def prepared(run: Run, dfs: Path | None = None, offset: int = 0) -> Iterator[Cluster]:
    port = run.options.port + offset
    with run.up(*THREE_OF_EACH, f"--http={port + HTTP}", f"--s3={port + S3}", dfs=dfs, port=port) as cluster:
        cluster.dfs("mkdir", "-m", "777", "-p", "/new", "/other", "/buckets/bench")
        fill(cluster, "/wide", 5000)
        fill(cluster, "/narrow", 10)
        (cluster.root / "small").write_bytes(os.urandom(4096))
        yield cluster


@dataclass
class Load:
    """Filled in when the load ends."""

    rate: float = 0
    failures: int = 0


@contextlib.contextmanager
def loaded(run: Run, port: int, kind: str, connections: int) -> Iterator[Load]:
    method, path, operation = LOADS[kind]
    target = webhdfs(path.replace("NUMBER", f"{uuid.uuid4().hex[:8]}-NUMBER"), operation)
    flags = ["-t1", f"-c{connections}", "-d1h", "--timeout=60s", f"--script={BENCH}/load/tenants.lua"]
    log, load = run.logs / "wrk.log", Load()
    process = processes.start(["wrk", *flags, f"http://127.0.0.1:{port + HTTP}", "--", method, target], log)
    try:
        yield load
        process.send_signal(signal.SIGINT)
        if not processes.ended(process, 10) or process.returncode:
            raise processes.Failed(f"wrk failed: see {log}")
    finally:
        processes.stop(process)
    rate, failures = log.read_text().split()[-2:]
    load.rate, load.failures = float(rate), int(failures)


def milliseconds(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return 1000 * (time.perf_counter() - began)


def latencies(run: Run, cluster: Cluster) -> dict[str, list[float]]:
    """Times whole commands of the other user."""
    commands = {"`ls`": ["ls", "/narrow"], "4 KiB `put`": ["put", "-f", f"{cluster.root}/small", "/other/f"]}
    times: dict[str, list[float]] = {name: [] for name in commands}
    deadline = time.monotonic() + run.options.seconds
    while time.monotonic() < deadline:
        for name, command in commands.items():
            times[name].append(milliseconds(partial(cluster.dfs, "--user", OTHER, *command)))
    return times


def p99(times: list[float]) -> float:
    return sorted(times)[math.ceil(0.99 * len(times)) - 1]


def fairness(run: Run, cluster: Cluster) -> None:
    idle = latencies(run, cluster)
    for kind in ("listings", "creates"):
        term, what = cluster.status()["term"], f"{run.options.parallel} parallel {kind}"
        with loaded(run, namenode(cluster), kind, run.options.parallel) as load:
            time.sleep(1)
            busy = latencies(run, cluster)
        run.record(what, "ops/s", load.rate)
        run.record_bounded(f"Failures of the {kind}", "count", load.failures, 0)
        run.record_bounded(f"Elections beside the {kind}", "count", cluster.status()["term"] - term, 0)
        for name, times in busy.items():
            title, median = f"{name} beside the {kind}", statistics.median
            run.record(f"{title}, median", "ms", median(times), median(idle[name]), most=3)
            run.record(f"{title}, p99 of {len(times)}", "ms", p99(times), p99(idle[name]), most=10)


def lone(run: Run, cluster: Cluster) -> None:
    def rate(port: int, kind: str) -> float:
        # Requests in flight at the end are not counted, so slow ones must be few.
        with loaded(run, port, kind, 4 if kind == "listings" else 32) as load:
            time.sleep(run.options.seconds / 8)
        if load.failures or not load.rate:
            raise processes.Failed(f"a lone user's {kind}: {load}")
        return load.rate

    with prepared(run, run.options.baseline, 100) as baseline:
        ports = namenode(cluster), namenode(baseline)
        for kind in ("stats", "listings", "creates"):
            rounds = [[rate(port, kind) for port in ports] for _ in range(run.options.rounds)]
            new, old = map(statistics.median, zip(*rounds, strict=True))
            run.record(f"A lone user's {kind}, against the baseline", "ops/s", new, old, least=0.97)


@contextlib.contextmanager
def slow_clients(run: Run, port: int, head: str) -> Iterator[None]:
    """Clients that read no response, and stall after at most 2 MiB of an upload."""
    message = memoryview(f"{head}\r\n\r\n".encode() + bytes(2 * MIB if head.startswith("PUT") else 0))
    with contextlib.ExitStack() as stack:
        sent = {}
        for number in range(run.options.slow):
            client = stack.enter_context(socket.socket())
            # With loopback's defaults, the kernel would buffer megabytes in place of the gateway.
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            client.connect(("127.0.0.1", port))
            client.sendall(head.replace("NUMBER", str(number)).encode())
            client.setblocking(False)
            sent[client] = len(head)
        deadline = time.monotonic() + run.options.seconds / 2
        while time.monotonic() < deadline:
            for client, count in sent.items():
                with contextlib.suppress(BlockingIOError, ConnectionError):
                    sent[client] += client.send(message[count:])
            time.sleep(0.05)
        yield
        statuses = set()
        for client in sent:
            with contextlib.suppress(BlockingIOError, ConnectionError):
                statuses.add(client.recv(12)[9:])
        # The gateway may shed load. Any other refusal means that there was none to measure.
        if unexpected := statuses - {b"", b"200", b"429", b"503"}:
            raise processes.Failed(f"{head.splitlines()[0]}: status {unexpected}")


def slow(run: Run, cluster: Cluster) -> None:
    port, small = namenode(cluster), cluster.root / "small"
    (cluster.root / "large").write_bytes(os.urandom(LARGE_BYTES))
    cluster.dfs("put", cluster.root / "large", "/large")

    def s3(user: str, *arguments: str | Path) -> str:
        env = {**cluster.env, "S3_ENDPOINT": f"127.0.0.1:{port + S3}", "AWS_ACCESS_KEY_ID": user}
        return processes.run([sys.executable, BENCH / "load/s3.py", *arguments], TIMEOUT, env).strip()

    def transfer(method: str, target: str) -> str:
        """The second request of a transfer. Without datanodes to go to, all share the leader's gateway."""
        reply = request(port + HTTP, method, f"{target}&noredirect=true&excludedatanodes=127.0.0.1")
        location = urlsplit(reply["Location"])
        return f"{location.path}?{location.query}"

    def head(method: str, target: str, length: int = 0) -> str:
        return f"{method} {target} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {length}"

    def upload(gateway: int) -> float:
        name = uuid.uuid4().hex
        if gateway == S3:
            return 1000 * float(s3(OTHER, "upload", name, small))
        target = webhdfs(f"/other/{name}", "CREATE", OTHER)
        return milliseconds(lambda: request(port + HTTP, "PUT", transfer("PUT", target), small.read_bytes()))

    kinds = {
        "WebHDFS listings": (HTTP, head("GET", webhdfs("/wide", "LISTSTATUS"))),
        "WebHDFS downloads": (HTTP, head("GET", transfer("GET", webhdfs("/large", "OPEN")))),
        "WebHDFS uploads": (
            HTTP,
            head("PUT", transfer("PUT", webhdfs("/new/NUMBER", "CREATE")), LARGE_BYTES),
        ),
        "S3 uploads": (S3, s3(BUSY, "sign", "slow", str(LARGE_BYTES))),
    }
    idle = {gateway: statistics.median(upload(gateway) for _ in range(3)) for gateway in (HTTP, S3)}
    idle_mib = max(map(host.process_mib, cluster.pids()))
    for kind, (gateway, text) in kinds.items():
        for pid in cluster.pids():
            # Resets VmHWM.
            Path(f"/proc/{pid}/clear_refs").write_text("5")
        with slow_clients(run, port + gateway, text):
            took = upload(gateway)
            peak = max(host.process_mib(pid, "VmHWM") for pid in cluster.pids())
        beside = f"beside {run.options.slow} slow {kind}"
        run.record_bounded(f"Peak memory of a node {beside}", "MiB", peak, 400, idle_mib)
        run.record_bounded(f"4 KiB upload {beside}", "ms", took, 1000, idle[gateway])


def top(run: Run, cluster: Cluster) -> None:
    def is_first(by: str, name: str) -> bool:
        rows = json.loads(cluster.dfs("top", "--by", by, "--json"))
        return bool(rows and max(rows, key=lambda row: row["cost"])["name"] == name)

    with loaded(run, namenode(cluster), "listings", run.options.parallel):
        began = time.perf_counter()
        for by, name in (("user", BUSY), ("path", "/wide")):
            processes.wait_until(f"{name} in dfs top", partial(is_first, by, name), [cluster.process], 15)
        took = time.perf_counter() - began
    run.record_bounded("Until `dfs top` ranks the busy user and directory first", "s", took, 5)


def limit(run: Run, cluster: Cluster) -> None:
    def sample(after: float) -> tuple[int, float]:
        time.sleep(after)
        reply = request(follower + HTTP, "GET", webhdfs("/new", "GETCONTENTSUMMARY", OTHER))
        return reply["ContentSummary"]["directoryCount"], time.perf_counter()

    follower, window = namenode(cluster, "follower"), run.options.seconds / 2
    [leader] = cluster.pids(f"namenode-{namenode(cluster) - cluster.port + 1}")
    term = cluster.status()["term"]
    cluster.dfs("limit", "set", BUSY, "--rate", str(run.options.rate))
    with loaded(run, follower, "creates", 16) as load:
        # The first two seconds under each leader use up the burst.
        before = sample(2), sample(window)
        os.kill(leader, signal.SIGKILL)
        processes.wait_until("an election", lambda: cluster.status()["term"] > term, [cluster.process])
        after = sample(2), sample(window)
    # Nothing is served during the election, so the whole run has no lower bound.
    spans = {"before": (before, 0.9), "after": (after, 0.9), "across": ((before[0], after[1]), 0)}
    for when, (((first, began), (last, ended)), least) in spans.items():
        title = f"Limited creates {when} the leader's death, against the limit"
        run.record(title, "ops/s", (last - first) / (ended - began), run.options.rate, least, most=1.1)
    run.record_bounded("Failures of the limited creates", "count", load.failures, 0)


def expiry(run: Run, cluster: Cluster) -> None:
    files = run.options.files
    commands = {"/expired": ["expire", "run"], "/found": ["find", "/found", "-type", "f", "-delete"]}
    for directory in commands:
        fill(cluster, directory, files)
    cluster.dfs("expire", "set", "--after", "1s", "/expired")
    time.sleep(2)
    rates = []
    for directory, command in commands.items():
        rates.append(1000 * files / milliseconds(partial(cluster.dfs, *command)))
        if cluster.dfs("find", directory, "-type", "f"):
            raise processes.Failed(f"dfs {command[0]} left files in {directory}")
    title = f"`dfs expire run` on {files:,} files, against `dfs find -delete`"
    run.record(title, "files/s", rates[0], rates[1], least=10)


def measure(run: Run) -> None:
    parts = (fairness, lone, slow, top, limit, expiry)
    chosen = [
        it for it in parts if it.__name__ in run.options.sections and (it != lone or run.options.baseline)
    ]
    for part in chosen:
        with prepared(run) as cluster:
            part(run, cluster)
    if run.may_publish and len(chosen) == len(parts):
        run.results.write(PUBLISHED / "tenants.json")
        page.update(page.blocks(PUBLISHED))
