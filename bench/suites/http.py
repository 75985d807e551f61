"""Measures WebHDFS on three namenodes and three datanodes, in plain text and then with TLS and tokens.

PARTS="requests stream memory" and SECURE_PARTS="requests stream" choose the workloads.
"stream" and "memory" each need 20 GiB of disk.
"""

import os

from cluster import THREE_OF_EACH
from suites.run import Run


def measure(run: Run) -> None:
    port, table = run.options.port + 50, ""
    gateways = ",".join(f"127.0.0.1:{port + index}" for index in range(3))
    flags = ["--http", gateways, "--percent", str(run.options.percent)]
    for parts, security in (
        (os.environ.get("PARTS", "requests stream memory"), []),
        (os.environ.get("SECURE_PARTS", "requests stream"), ["--secure"]),
    ):
        if not parts:
            continue
        with run.up(*THREE_OF_EACH, f"--http={port}", *security) as cluster:
            if security:
                cluster.env["CAIRN_TOKEN"] = cluster.dfs("token", "issue", "root").strip()
            for part in parts.split():
                # All transfers of "memory" go through the gateway of the first namenode.
                table = run.load(cluster, part, *flags, nodes="namenode-1" if part == "memory" else "*")
    print(table)
    run.save_figures()
