"""Runs an arm64 `dfs` beside an x86-64 one, on a data directory that a release recorded on x86-64.

Start it through scripts/test-arm64.
"""

import json
import os
import random
import tempfile
from pathlib import Path
from subprocess import DEVNULL, PIPE

from cairn_rig import REPOSITORY, await_cluster, eventually, free_port, run, start, stop

X86, ARM = [os.environ["DFS"]], ["qemu-aarch64", os.environ["ARM64_DFS"]]
ENV = os.environ | {"CAIRN_CLUSTER": "127.0.0.1:9740,127.0.0.1:9741,127.0.0.1:9742", "CAIRN_USER": "0"}


def dfs(program, line, **options):
    return run(*program, *line.split(), env=ENV, **options)


def compare(program, path, expected):
    with tempfile.TemporaryDirectory() as found:
        dfs(program, f"get {path} {found}/tree")
        run("diff", "-r", "--no-dereference", expected, f"{found}/tree")


def start_node(program, name):
    role = name.split("-")[0]
    return start(*program, role, "--config", f"cluster/config/{name}.toml", log=Path(f"{name}.log"))


def await_safe():
    eventually(lambda: "All data is safe" in dfs(X86, "status", check=False).stdout, "all data is safe", 300)


def main():
    recordings = (REPOSITORY / "tests/recordings").glob("level-*.tar.gz")
    run("tar", "-xf", max(recordings, key=lambda it: int(it.name[6:-7])))
    up = start(*ARM, "up", "--dir", "cluster", "--http", "0", stdout=PIPE, stderr=DEVNULL)
    await_cluster(up)
    for program in (ARM, X86):
        compare(program, "/tree", "expected")
    stop(up)
    print("arm64 has opened the recorded directory, and all files are the same")

    # `dfs up --processes` writes the settings of each node.
    up = start(*X86, "up", "--dir", "cluster", "--http", "0", "--processes", stdout=PIPE, stderr=DEVNULL)
    await_cluster(up)
    up.terminate()
    up.wait()
    names = [f"{role}-{index}" for role in ("namenode", "datanode") for index in (1, 2, 3)]
    nodes = {name: start_node(X86, name) for name in names}
    await_safe()
    namenode, datanode = (f"127.0.0.1:{free_port()}" for _ in range(2))
    Path("cluster/config/namenode-4.toml").write_text(
        f'directory = "new-namenode"\nlisten = "{namenode}"\nhttp = ""'
    )
    Path("cluster/config/datanode-4.toml").write_text(
        f'volumes = ["new-volume"]\nlisten = "{datanode}"\nhttp = ""\nnamenodes = ["127.0.0.1:9740"]'
    )
    for name in ("namenode-4", "datanode-4"):
        start_node(ARM, name)
    eventually(lambda: dfs(X86, f"namenode add {namenode}", check=False).returncode == 0, "it has joined")
    eventually(lambda: datanode in dfs(X86, "datanode list").stdout, "the datanode has registered")
    members = json.loads(dfs(X86, "namenode list --json").stdout)
    [arm] = [it["id"] for it in members if it["address"] == namenode]
    dfs(X86, f"namenode transfer {arm}")

    # With rs-2-2 each of the four datanodes has a fragment, so half of the data is decoded below.
    Path("new").mkdir()
    Path("new/random").write_bytes(random.Random(64).randbytes(3 << 20))
    for program, path in [(ARM, "/from-arm"), (X86, "/from-x86")]:
        dfs(program, f"put new {path}")
        dfs(program, f"storage set rs-2-2 --after 0 {path}")
    dfs(X86, "storage status --wait /from-arm /from-x86")
    stop(nodes["datanode-1"], nodes["datanode-2"])
    compare(X86, "/from-arm", "new")
    compare(ARM, "/from-x86", "new")
    print("arm64 nodes have joined an x86-64 cluster, and each side decodes what the other has written")


with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as work:
    os.chdir(work)
    main()
