"""Measures the client library on three namenodes and three datanodes, beside the local disk.

PARTS="latency fsync stream small meta" chooses the workloads; "names" is "meta" without the reads.
Latency comes first, while nothing of the other parts is left to remove.
"""

import os
import signal
import time

import host
import processes
from cluster import THREE_OF_EACH, Cluster
from suites.run import Run


def fill_and_restart(run: Run, cluster: Cluster, files: int) -> None:
    def add(work: str, value: float, unit: str) -> None:
        processes.run([run.options.bench, "--out", run.figures, "--figure", f"{work}={value} {unit}"])

    run.load(cluster, "fill", "--files", str(files))
    add(
        "namenode memory with the files, largest",
        max(map(host.process_mib, cluster.pids("namenode-*"))),
        "MiB",
    )
    size = int(processes.run(["du", "-sb", cluster.state / "namenode-1/state"]).split()[0])
    add("namenode disk for each file", size / files, "B/file")
    for pid in cluster.pids():
        os.kill(pid, signal.SIGKILL)
    cluster.stop()
    began = time.perf_counter()
    cluster.up(*THREE_OF_EACH, "--http=0", wait=False)
    processes.wait_until("the namenodes", lambda: bool(cluster.status()), [cluster.process])
    run.load(cluster, "first-read")
    add("restart after kill -9 of all, to the first read", time.perf_counter() - began, "s")


def measure(run: Run) -> None:
    with run.up(*THREE_OF_EACH, "--http=0") as cluster:
        for part in os.environ.get("PARTS", "latency fsync stream small meta").split():
            run.load(cluster, part)
        if run.options.files:
            fill_and_restart(run, cluster, run.options.files)
        run.load(cluster, "limits")
        # This comes last because it kills a namenode.
        print(run.load(cluster, "failover"))
    run.save_figures()
