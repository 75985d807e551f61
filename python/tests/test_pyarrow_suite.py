"""The tests that PyArrow ships for any file system, on our adapter and on its generic one."""

import inspect
import pickle

import cairnfs
import pytest
from pyarrow.fs import FSSpecHandler, PyFileSystem
from pyarrow.tests import test_fs as suite

TESTS = {
    name: test
    for name, test in inspect.getmembers(suite, inspect.isfunction)
    if name.startswith("test_") and {"fs", "pathfn"} <= inspect.signature(test).parameters.keys()
}
assert len(TESTS) == 17
globals().update(TESTS)
pickle_with_and_without_subtree_filesystem = suite.pickle_with_and_without_subtree_filesystem


@pytest.fixture
def pickle_module():
    return pickle


@pytest.fixture(params=["cairnfs.arrow", "generic"])
def fs(request, fs):
    return PyFileSystem(FSSpecHandler(fs)) if request.param == "generic" else cairnfs.arrow()


@pytest.fixture
def pathfn(top):
    return lambda path: f"{top}/{path}"


@pytest.fixture
def allow_move_dir():
    return True


@pytest.fixture
def allow_append_to_file():
    return True
