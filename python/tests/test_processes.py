"""Forks, threads and exits. A scenario runs in an interpreter of its own, with this file as its script."""

import errno
import faulthandler
import gc
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from cairn_rig import eventually
from cairnfs import CairnFileSystem

DATA = bytes(range(251)) * 12_000


def run(scenario, *arguments, **variables):
    command = [sys.executable, "-Wignore::DeprecationWarning", __file__, scenario.__name__, *arguments]
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and not done.stderr, done.stderr


def start_child(work, leave=os._exit):
    if (child := os.fork()) == 0:
        faulthandler.register(signal.SIGALRM, chain=True)
        signal.alarm(120)
        leave(0 if work() else 1)
    return child


def in_child(work, leave=os._exit):
    assert os.waitpid(start_child(work, leave), 0)[1] == 0


@contextmanager
def opens_sessions(cluster, count):
    before = cluster.requests("OpenSession")
    yield
    assert cluster.requests("OpenSession") == before + count


@pytest.fixture
def path(fs, top):
    fs.pipe(f"{top}/f", DATA)
    return f"{top}/f"


def by_name():
    return CairnFileSystem(os.environ["CAIRN_CLUSTER"].replace("127.0.0.1", "localhost"))


def fork_while_reading(path):
    fs, stop = by_name(), threading.Event()

    def read():
        return fs.cat_file(path, 0, 200_000) == DATA[:200_000]

    def keep_reading():
        while not stop.is_set():
            assert read()

    threads = [threading.Thread(target=keep_reading, daemon=True) for _ in range(3)]
    for thread in threads:
        thread.start()
    for _ in range(500):
        in_child(read)
    stop.set()
    for thread in threads:
        thread.join()


def test_500_forks_while_threads_read(path):
    run(fork_while_reading, path)


def fork_around_first_lookups(path):
    def fork_after(seconds):
        fs = by_name()
        threading.Thread(target=fs.exists, args=[path], daemon=True).start()
        time.sleep(seconds)
        in_child(lambda: fs.exists(path))
        return fs.exists(path)

    for step in range(200):
        in_child(partial(fork_after, step * 15e-6))


def test_a_child_inherits_no_lock_of_a_lookup(path):
    run(fork_around_first_lookups, path)


def fork_during_first_call(path, name):
    fs = CairnFileSystem()
    call = {
        "info": lambda: fs.info(path)["size"] == len(DATA),
        "read": lambda: fs.cat_file(path, 0, 5000) == DATA[:5000],
        "mistyped": lambda: pytest.raises(TypeError, fs.chmod, path, "rw"),
    }[name]

    def fork_repeatedly():
        assert fs._client.session == 0
        thread, children = threading.Thread(target=call), []
        thread.start()
        while thread.is_alive() and len(children) < 30:
            children.append(start_child(call))
        thread.join()
        return all(os.waitpid(child, 0)[1] == 0 for child in children)

    # The forking thread gets the GIL nearly whenever the calling thread releases it.
    sys.setswitchinterval(1e-6)
    for _ in range(200):
        in_child(fork_repeatedly)


@pytest.mark.parametrize("name", ["info", "read", "mistyped"])
def test_a_child_inherits_no_half_initialized_static(path, name):
    run(fork_during_first_call, path, name)


FIRST_CALLS = """
import sys, cairnfs
top, local = sys.argv[1:]
fs, loaded = cairnfs.CairnFileSystem(), set(sys.modules)
with fs.transaction:
    fs.write_text(f"{top}/d/a", "text")
fs.get(f"{top}/d", local, recursive=True)
fs.put(f"{local}/d/a", f"{top}/b")
fs.copy(f"{top}/b", f"{top}/c")
fs.mv(f"{top}/c", f"{top}/e")
assert len(fs.cat(fs.glob(f"{top}/[be]"))) == 2 and fs.read_text(f"{top}/e") == "text"
assert fs.du(top) == 12 and fs.get_mapper(top)["b"] == b"text" and list(fs.walk(top))
fs.rm(f"{top}/d", recursive=True)
print(sorted(sys.modules.keys() - loaded))
"""


def test_calls_import_no_module_whose_lock_a_child_could_inherit(top, tmp_path):
    assert subprocess.check_output([sys.executable, "-c", FIRST_CALLS, top, tmp_path], text=True) == "[]\n"


def fork_during_lookup(path):
    fs = by_name()
    threading.Thread(target=fs.exists, args=[path], daemon=True).start()
    eventually(Path(os.environ["LOOKUP_MARKER"]).exists)
    in_child(lambda: fs.cat(path) == DATA)


def test_a_fork_during_a_slow_first_lookup(path, tmp_path):
    library, source = tmp_path / "slow.so", Path(__file__).with_name("slow_lookup.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    run(fork_during_lookup, path, LD_PRELOAD=str(library), LOOKUP_MARKER=str(tmp_path / "began"))


def inherit_files(path):
    fs = CairnFileSystem()
    reader, writers = fs.open(path), [fs.open(f"{path}.{mode}", mode) for mode in ("wb", "xb", "ab")]
    assert reader.read(10) + reader.read(10) == DATA[:20]
    assert all(file.write(DATA) for file in writers)
    session = fs._client.session

    def use_and_drop():
        assert pytest.raises(OSError, writers[0].write, b"x").value.errno == errno.EBADF
        pytest.raises(OSError, writers[0].close)
        fs.pipe(f"{path}.child", DATA)
        writers.clear()
        gc.collect()
        return reader.read() == DATA[20:]

    in_child(use_and_drop, leave=sys.exit)
    in_child(lambda: True, leave=sys.exit)
    for file in writers:
        file.write(b"end")
        file.close()
        assert fs.cat(file.path) == DATA + b"end"
    assert reader.read() == DATA[20:]
    assert fs._client.session == session != 0


def test_a_child_that_cleans_up_leaves_the_parent_its_files_and_session(path):
    run(inherit_files, path)


def write_one(fs, path):
    fs.pipe(path, path.encode())
    return fs._client.session


def writing_workers(top):
    fs, paths = CairnFileSystem(), [f"{top}/{index}" for index in range(8)]
    parent = write_one(fs, f"{top}/parent")
    with multiprocessing.get_context("fork").Pool(8, maxtasksperchild=1) as pool:
        assert len({0, parent, *pool.map(partial(write_one, fs), paths, chunksize=1)}) == 10
    assert fs.read_files(paths) == [path.encode() for path in paths]


def test_8_writing_children_have_8_sessions(top, cluster):
    with opens_sessions(cluster, 8 + 1):
        run(writing_workers, top)


def load(reader):
    return reader.read(5) + reader.fs.read_files([reader.path])[0][:5]


def reading_workers(path, method):
    with CairnFileSystem().open(path) as reader, multiprocessing.get_context(method).Pool(2) as pool:
        reader.seek(7)
        assert pool.map(load, [reader] * 4, chunksize=1) == [DATA[7:12] + DATA[:5]] * 4


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_reading_workers_open_no_session(path, cluster, method):
    with opens_sessions(cluster, 0):
        run(reading_workers, path, method)


def writing_threads(top):
    barrier = threading.Barrier(64)

    def write(index):
        barrier.wait()
        return write_one(CairnFileSystem(), f"{top}/{index}")

    with ThreadPoolExecutor(64) as pool:
        assert len(set(pool.map(write, range(64)))) == 1


def test_64_threads_share_one_session(top, cluster):
    with opens_sessions(cluster, 1):
        run(writing_threads, top)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
