"""One cluster for most tests, with a directory for each. `make test-python` runs them."""

import os
import uuid
from collections.abc import Iterator

import pytest
from cairnfs import CairnFileSystem
from clusters import Cluster, started


@pytest.fixture(scope="session", autouse=True)
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    for name in list(os.environ):
        if name.startswith(("CAIRN_", "XDG_")) and name != "CAIRN_SKIPPED":
            del os.environ[name]
    os.environ["HOME"] = str(tmp_path_factory.mktemp("home"))
    os.umask(0o022)
    with started(tmp_path_factory.mktemp("cluster")) as cluster:
        os.environ.update(cluster.variables)
        yield cluster


@pytest.fixture
def fs() -> CairnFileSystem:
    return CairnFileSystem()


@pytest.fixture
def top() -> str:
    path = f"/{uuid.uuid4().hex}"
    CairnFileSystem().mkdir(path)
    return path


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Records a skip for scripts/steps."""
    if report.skipped and isinstance(report.longrepr, tuple) and (path := os.environ.get("CAIRN_SKIPPED")):
        with open(path, "a") as skipped:
            print(report.longrepr[2], report.nodeid, sep="\t", file=skipped)
