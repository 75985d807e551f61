"""A new file appears whole or not at all."""

import errno
import gc
import gzip
import io
import os
import pickle
import zipfile
from contextlib import ExitStack, suppress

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
def test_garbage_collection_stores_a_file_in_a_cycle(fs, top, path, cluster, kind):
    opened, data = OPENERS[kind](fs, path)
    opened.__enter__().write(data)
    cycle = [opened]
    cycle.append(cycle)
    del opened, cycle
    gc.collect()
    content = gzip.decompress(fs.cat(path)) if "gzip" in kind else fs.cat(path)
    assert content == (LARGE if kind == "large" else b"new")
    assert path in cluster.dfs("trash", "ls", top)


@pytest.mark.parametrize("ending", ["block", "close", "exception"])
def test_a_garbage_wrapper_leaves_the_decision_to_the_program(fs, path, ending):
    def save(file):
        io.TextIOWrapper(file, encoding="utf-8").write("new")

    with suppress(KeyError), fs.open(path, "wb") as file:
        save(file)
        if ending == "exception":
            raise KeyError
        if ending == "close":
            file.close()
            assert fs.cat(path) == b"new"
    expected = b"old" if ending == "exception" else b"new"
    assert fs.cat(path) == expected
    del file
    gc.collect()
    assert fs.cat(path) == expected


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


def test_a_clean_exit_leaves_both_versions_of_a_large_file_with_a_long_name(fs, top):
    path = f"{top}/{'😀' * 63}"
    fs.pipe(path, b"old")
    with pytest.raises(SystemExit), fs.open(path, "wb") as file:
        file.write(LARGE)
        raise SystemExit(0)
    assert fs.read_files(fs.find(top)) == [LARGE, b"old"]


def test_a_name_with_brackets_never_stands_for_another_file(fs, top, tmp_path):
    fs.pipe(f"{top}/a1", b"other")
    assert fs.get_mapper(top).pop("a[1]", b"missing") == b"missing"
    fs.pipe(f"{top}/a[1]", b"meant")
    for call, target in ((fs.cp, f"{top}/copy"), (fs.get, str(tmp_path))):
        with pytest.raises(ValueError, match="both a name and a pattern"):
            call(f"{top}/a[1]", target)
    assert dict(fs.get_mapper(top)) == {"a1": b"other", "a[1]": b"meant"}


def test_put_never_takes_a_local_name_for_a_pattern(fs, top, tmp_path, monkeypatch):
    for name in "a1", "a[1]":
        (tmp_path / name).mkdir()
        (tmp_path / name / "f").write_text(name)
    monkeypatch.chdir(tmp_path / "a[1]")
    for source in "f", ["f"], tmp_path / "a[1]", f"file://{tmp_path}/a[1]/f":
        with pytest.raises(ValueError, match="both a name and a pattern"):
            fs.put(source, f"{top}/", recursive=True)
    fs.put(["f"], [f"{top}/f"])
    assert fs.cat(top, recursive=True) == {f"{top}/f": b"a[1]"}


def test_a_failed_transaction_swallows_no_write(fs, top, path):
    with pytest.raises(NotADirectoryError), fs.transaction:
        fs.pipe({f"{path}/below": b"1", f"{top}/next": b"2"})
    with pytest.raises(ValueError, match="nested"), fs.transaction:
        fs.pipe(f"{top}/outer", b"3")
        fs.transaction.start()
    fs.pipe(path, b"later")
    assert fs.cat(top, recursive=True) == {path: b"later"}


@pytest.mark.parametrize("compression", [None, "gzip"])
def test_a_failed_open_leaves_the_old_file(fs, path, compression):
    pytest.raises(LookupError, fs.open, path, "w", compression=compression, encoding="unknown")
    gc.collect()
    assert fs.cat(path) == b"old"


def test_a_zip_archive_is_streamed(fs, path):
    with fs.open(path, "wb") as file, zipfile.ZipFile(file, "w") as archive:
        assert not file.seekable()
        archive.writestr("a", b"new")
    assert zipfile.ZipFile(fs.open(path)).read("a") == b"new"
