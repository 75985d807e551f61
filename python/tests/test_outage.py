"""The cluster stops answering."""

import os
import pickle
import signal
import sys
import threading
import time

import pytest
from cairn_rig import freeze, running
from cairnfs import CairnFileSystem, OutcomeUnknown
from clusters import started


@pytest.fixture
def own(tmp_path):
    with started(tmp_path) as cluster:
        yield cluster


def test_an_outage_is_not_a_missing_file(own):
    fs = CairnFileSystem(own.address, timeout=1)
    fs.mkdir("/d")
    freeze(own.process)
    error = pytest.raises(OutcomeUnknown, fs.rmdir, "/d").value
    assert pickle.loads(pickle.dumps(error)).filename == "/d"
    own.process.kill()
    for query in (fs.exists, fs.isfile, fs.isdir, fs.find, lambda path: list(fs.walk(path))):
        pytest.raises(TimeoutError, query, "/d")
    pytest.raises(TimeoutError, fs.cat, ["/a", "/b"], on_error="omit")
    with pytest.raises(TimeoutError, match=own.address):
        CairnFileSystem(own.address, timeout=0.2).exists("/d")


WAITER = """
import signal, sys, threading, cairnfs
signal.signal(signal.SIGINT, signal.default_int_handler)
fs = cairnfs.CairnFileSystem(sys.argv[1], timeout=10**6)
fs.touch("/f")
input("connected\\n")
threading.Thread(target=fs.exists, args=["/f"], daemon=True).start()
print("waiting", flush=True)
fs.exists("/f")
"""


def test_ctrl_c_ends_a_waiting_interpreter(own):
    with running(sys.executable, "-c", WAITER, own.address) as waiter:
        assert waiter.stdout.readline() == "connected\n"
        freeze(own.process)
        print(file=waiter.stdin, flush=True)
        assert waiter.stdout.readline() == "waiting\n"
        time.sleep(0.3)
        waiter.send_signal(signal.SIGINT)
        assert waiter.wait() == -signal.SIGINT


def test_a_file_with_an_interrupted_write_cannot_be_published(own):
    fs = CairnFileSystem(own.address)
    fs.pipe("/f", b"old")
    file, data = fs.open("/f", "wb"), bytes(32 << 20)
    freeze(own.process)
    signal.signal(signal.SIGUSR1, signal.default_int_handler)
    threading.Timer(1, os.kill, [os.getpid(), signal.SIGUSR1]).start()
    pytest.raises(KeyboardInterrupt, file.write, data)
    own.process.send_signal(signal.SIGCONT)
    with pytest.raises(OSError, match="interrupted"):
        file.close()
    assert fs.cat("/f") == b"old"
    fs.pipe("/f", b"new")
    assert fs.cat("/f") == b"new"
