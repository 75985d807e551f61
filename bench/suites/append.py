"""Measures one large WebHDFS APPEND beside an earlier program, and the memory of its gateway.

The gateway is a namenode's, so its memory holds no replica. Each figure is the median of the rounds.
"""

import os
import statistics
import time
from pathlib import Path

import host
import processes
from cluster import TIMEOUT
from suites.run import MIB, Run

# The default of `gateway.memory_max`.
BUDGET_MIB = 192


def one_append(run: Run, dfs: Path, body: Path) -> tuple[float, float]:
    """Returns the rate in MiB/s, and the growth of the gateway's memory in MiB."""
    port, size = run.options.port + 50, body.stat().st_size
    with run.up("--processes", "--namenodes=1", "--datanodes=3", f"--http={port}", dfs=dfs) as cluster:
        cluster.dfs("touch", "/log")
        (gateway,) = cluster.pids("namenode-1")
        # The parameter of the second step keeps the gateway from redirecting.
        url = f"http://127.0.0.1:{port}/webhdfs/v1/log?op=APPEND&user.name=root&namenoderpcaddress=cairn"
        os.sync()
        idle, start = host.process_mib(gateway), time.monotonic()
        processes.run(["curl", "-sSf", "-X", "POST", "-T", body, url], TIMEOUT)
        rate = size / MIB / (time.monotonic() - start)
        if str(size) not in cluster.dfs("stat", "--json", "/log"):
            raise processes.Failed("the file does not have the length of the body")
        return rate, host.process_mib(gateway, "VmHWM") - idle


def measure(run: Run) -> None:
    body = run.scratch / "body"
    with body.open("wb") as file:
        file.writelines(os.urandom(MIB) for _ in range(run.options.mebibytes))
    programs = run.options.baseline, run.options.dfs
    rounds = [[one_append(run, it, body) for it in programs] for _ in range(run.options.rounds)]
    old, new = ([*map(statistics.median, zip(*it, strict=True))] for it in zip(*rounds, strict=True))
    run.record(f"APPEND of {run.options.mebibytes:,} MiB", "MiB/s", new[0], old[0], least=0.9)
    run.record_bounded("Growth of the gateway's memory", "MiB", new[1], BUDGET_MIB, old[1])
