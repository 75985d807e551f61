"""A new file appears whole or not at all."""

import errno
import gzip
import io
import os
import pickle
from contextlib import ExitStack

import cairnfs
import fsspec
import pytest

LARGE = os.urandom(3 << 20)
OPENERS = {
    "small": lambda fs, path: (fs.open(path, "wb"), b"new"),
    "large": lambda fs, path: (fs.open(path, "wb"), LARGE),
    "text": lambda fs, path: (fs.open(path, "w"), "new"),
    "buffered": lambda fs, path: (io.BufferedWriter(fs.open(path, "wb")), b"new"),
    "gzip": lambda fs, path: (fs.open(path, "wb", compression="gzip"), b"new"),
    "gzip text": lambda fs, path: (fs.open(path, "w", compression="gzip"), "new"),
    "fsspec": lambda fs, path: (fsspec.open(f"cairn://{path}", "w"), "new"),
    "arrow": lambda fs, path: (cairnfs.arrow().open_output_stream(path), b"new"),
}


@pytest.fixture
def path(fs, top):
    fs.pipe(f"{top}/f", b"old")
    return f"{top}/f"


@pytest.mark.parametrize("kind", OPENERS)
def test_close_publishes(fs, path, kind):
    opened, data = OPENERS[kind](fs, path)
    with opened as file:
        file.write(data)
        file.flush()
        assert fs.cat(path) == b"old"
    content = gzip.decompress(fs.cat(path)) if "gzip" in kind else fs.cat(path)
    assert content == (LARGE if kind == "large" else b"new")


@pytest.mark.parametrize("kind", OPENERS)
def test_an_exception_leaves_the_old_file(fs, top, path, kind):
    opened, data = OPENERS[kind](fs, path)
    with pytest.raises(KeyError), opened as file:
        file.write(data)
        raise KeyError
    assert fs.cat(top, recursive=True) == {path: b"old"}


@pytest.mark.parametrize("kind", OPENERS)
def test_garbage_collection_discards_with_a_warning(fs, path, kind):
    opened, data = OPENERS[kind](fs, path)
    opened.__enter__().write(data)
    with pytest.warns(RuntimeWarning, match="never closed"):
        del opened
    assert fs.cat(path) == b"old"


def test_code_that_handles_an_exception_can_publish(fs, path):
    file = fs.open(path, "w")
    try:
        raise KeyError
    except KeyError:
        file.write("handled")
        file.close()
    assert fs.cat(path) == b"handled"
    with pytest.raises(KeyError), ExitStack() as stack:
        stack.callback(fs.write_text, path, "checkpoint")
        raise KeyError
    assert fs.cat(path) == b"checkpoint"


def test_of_two_exclusive_writers_the_first_to_close_wins(fs, top):
    with pytest.raises(FileExistsError), fs.open(f"{top}/x", "xb") as late:
        late.write(b"late")
        fs.pipe_file(f"{top}/x", b"first", mode="create")
    assert fs.cat(f"{top}/x") == b"first"


def test_appends_are_visible_after_a_flush(fs, top):
    for before in (b"", b"x"):
        with fs.open(f"{top}/new/log", "ab") as file:
            assert file.tell() == len(before)
            file.write(b"x")
            file.flush()
            assert fs.cat(file.path) == before + b"x"
            pytest.raises(TypeError, pickle.dumps, file)


def test_a_transaction_defers_its_files(fs, path):
    with pytest.raises(KeyError), fs.transaction:
        fs.pipe(path, b"dropped")
        raise KeyError
    with fs.transaction:
        fs.pipe(path, LARGE)
        assert fs.cat(path) == b"old"
    assert fs.cat(path) == LARGE


def test_a_write_beyond_the_quota_leaves_the_old_file(fs, top, path, cluster):
    cluster.dfs("--user", "0", "quota", "set", "--space", "1MiB", top)
    with pytest.raises(OSError) as raised:
        fs.pipe(path, LARGE)
    assert (raised.value.errno, raised.value.filename) == (errno.EDQUOT, path)
    assert fs.cat(path) == b"old"


def test_a_transaction_refuses_a_file_that_is_still_open(fs, path):
    own = cairnfs.CairnFileSystem(skip_instance_cache=True)
    with pytest.raises(ValueError, match="close it before"), own.transaction:
        file = own.open(path, "w")
        file.write("buffered")
    assert fs.cat(path) == b"old"


@pytest.mark.parametrize("mode", ["w", "wb"])
def test_an_exit_discards_with_a_warning(fs, path, mode):
    with pytest.warns(RuntimeWarning, match="SystemExit"), pytest.raises(SystemExit), fs.open(path, mode):
        raise SystemExit(0)
    assert fs.cat(path) == b"old"


def test_a_name_with_brackets_never_stands_for_another_file(fs, top, tmp_path):
    fs.pipe(f"{top}/a1", b"other")
    assert fs.get_mapper(top).pop("a[1]", b"missing") == b"missing"
    fs.pipe(f"{top}/a[1]", b"meant")
    for call, target in ((fs.cp, f"{top}/copy"), (fs.get, str(tmp_path))):
        with pytest.raises(ValueError, match="both a name and a pattern"):
            call(f"{top}/a[1]", target)
    assert dict(fs.get_mapper(top)) == {"a1": b"other", "a[1]": b"meant"}
