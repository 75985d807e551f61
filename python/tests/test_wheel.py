"""The installed package, as a new user meets it."""

import os
import re
import subprocess
import sys
from pathlib import Path

import cairnfs
import pytest
from clusters import DFS


def test_it_carries_dfs_itself_and_type_hints():
    with open(DFS, "rb") as program:
        assert program.read(4) == b"\x7fELF"
    assert subprocess.check_output([DFS, "--version"], text=True).split()[1] == cairnfs.__version__
    package = Path(cairnfs.__file__).parent
    assert package.is_relative_to(sys.prefix)
    assert (package / "py.typed").exists() and (package / "_native.pyi").exists()


if (WHEEL := os.environ["TESTED_PACKAGE"]).endswith(".whl"):

    def test_it_needs_nothing_beyond_its_tag():
        report = subprocess.check_output([sys.executable, "-m", "auditwheel", "show", WHEEL], text=True)
        needed = re.search(r'platform\s+tag:\s+"manylinux_2_(\d+)', report)
        assert needed, report
        assert int(needed[1]) <= int(re.search(r"manylinux_2_(\d+)", WHEEL)[1])


FIRST_USE = """
import sys, pandas, pytest
from cairn_rig import running
from clusters import DFS

with pytest.raises(ConnectionRefusedError, match="dfs up"):
    pandas.read_parquet("cairn:///t")
with running(DFS, "up", "--dir", sys.argv[1]) as up:
    assert "Cairn is up" in up.stdout.readline()
    pandas.DataFrame({"a": [1, 2]}).to_parquet("cairn:///t")
    print(pandas.read_parquet("cairn:///t").a.sum())
"""


def test_pandas_finds_dfs_up_without_any_setting(tmp_path, monkeypatch):
    isolated = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if os.path.exists("/etc/cairn/cluster.toml") or subprocess.call([*isolated, "true"]):
        pytest.skip("needs a network namespace, and no /etc/cairn/cluster.toml")
    monkeypatch.delenv("CAIRN_CLUSTER")
    command = [*isolated, sys.executable, "-c", FIRST_USE, tmp_path]
    assert subprocess.check_output(command, cwd=Path(__file__).parent) == b"3\n"
