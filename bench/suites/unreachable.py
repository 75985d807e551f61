"""Measures new writers while one of five datanodes sends heartbeats but is unreachable. Needs root.

Each writer is a `dfs put` of 8 MiB. The firewall is in a network namespace of the suite's own.
"""

import ctypes
import os
import time
from pathlib import Path

import processes
from cluster import Cluster
from suites.run import Run

CLONE_NEWNET = 0x40000000
FILE_MIB = 8
FAULTS = {"a closed data port": "", "a datanode that drops large packets": "meta length > 1400"}


def rate(cluster: Cluster, source: Path, start: float, end: float) -> float:
    """Writes until `end`, and returns the MiB/s of the files that were completed from `start` on."""
    count = 0
    while time.monotonic() < end:
        cluster.dfs("put", "-f", source, "/file")
        count += start <= time.monotonic() < end
    return count * FILE_MIB / (end - start)


def measure(run: Run) -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    processes.run(["ip", "link", "set", "lo", "up"])
    for fault, match in FAULTS.items():
        with run.cluster() as cluster:
            cluster.found('http = ""\n[cluster]\ntrash_retention = "0s"\nreclaim_grace = "1s"')
            for _ in range(5):
                cluster.add_datanode()
            source = cluster.root / "source"
            source.write_bytes(os.urandom(FILE_MIB << 20))
            healthy = rate(cluster, source, time.monotonic() + 5, time.monotonic() + 15)
            rule = f"tcp dport {cluster.port + 3} {match} drop"
            processes.run(
                ["nft", f"table ip t {{ chain c {{ type filter hook input priority 0; {rule}; }}; }}"]
            )
            sick = rate(cluster, source, time.monotonic() + 20, time.monotonic() + 30)
            run.record(f"New writers, 20 to 30 s after {fault}", "MiB/s", sick, healthy, least=0.8)
            processes.run(["nft", "delete table ip t"])
