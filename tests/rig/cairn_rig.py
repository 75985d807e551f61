"""Starts, kills, mounts, waits and keeps logs for all Python tests.

A process from `start` ends with the test, even if the test is killed. This module uses only the
standard library, because each suite has its own Python environment.
"""

import atexit
import ctypes
import os
import re
import signal
import socket
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


def copy_file_range(source, target, count, source_offset, target_offset):
    """The module `os` lacks this call in a Python that was built for an old C library."""
    libc = ctypes.CDLL(None, use_errno=True)
    start, end = (ctypes.byref(ctypes.c_int64(offset)) for offset in (source_offset, target_offset))
    copied = libc.copy_file_range(source, start, target, end, ctypes.c_size_t(count), 0)
    if copied < 0:
        raise OSError(ctypes.get_errno(), "copy_file_range")
    return copied


def eventually(probe, what="the condition holds", seconds=120):
    """Returns the first true result of `probe`, which is called less often as the wait grows."""
    began = time.monotonic()
    while not (result := probe()):
        waited = time.monotonic() - began
        assert waited < seconds, f"timed out waiting until {what}"
        time.sleep(min(0.02 + waited / 20, 3))
    return result


def await_no_difference(compare, what, seconds):
    """Waits for a mount to show another client's changes. A failure reports the last difference."""
    last = None

    def matches():
        nonlocal last
        try:
            last = compare()
        except OSError as error:
            last = error
        return not last

    try:
        eventually(matches, seconds=seconds)
    except AssertionError as error:
        error.add_note(f"{what} differs: {last}")
        raise


def _as_own_machine(options):
    """Permits several mounts of one cluster, each of which stands for a machine."""
    env = options.get("env")
    return {**options, "env": {"CAIRN_NOSHARECACHE": "1", **(os.environ if env is None else env)}}


def run(*command, check=True, **options):
    """Runs a command to its end, and returns its CompletedProcess with the output."""
    options = {"text": True, "timeout": 400, **_as_own_machine(options)}
    done = subprocess.run([*map(str, command)], capture_output=True, check=False, **options)
    assert not check or done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done


def start(*command, log=None, **options):
    """Starts a process, and appends its output to the file `log` if there is one.

    Call this on the main thread: the kernel kills the process when the calling thread ends.
    """
    if log:
        with open(log, "a") as output:
            return start(*command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)
    options = _as_own_machine(options)
    process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *map(str, command)], text=True, **options)
    atexit.register(stop, process)
    return process


def stop(*processes):
    """Kills all before it waits for any, because one may be blocked on another's mount."""
    for process in processes:
        process.kill()
    for process in processes:
        process.wait(60)


@contextmanager
def running(*command):
    """A process with pipes for its input and output, which is killed at the end of the block."""
    with start(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            stop(process)


def freeze(process):
    """Sends SIGSTOP, and waits until every thread has stopped."""
    process.send_signal(signal.SIGSTOP)
    eventually(lambda: os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOHANG), "the process has stopped")


def _free_ports():
    """Reserves ranges as `free_ports` in e2e/program.rs does."""
    reservations = []
    for place in range(1000):
        first = 11_000 + (os.getpid() + place) % 1000 * 20
        try:
            reservations.append(socket.socket(type=socket.SOCK_DGRAM))
            reservations[-1].bind(("127.0.0.1", first))
            for port in range(first, first + 20):
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            reservations.pop().close()
            continue
        yield from range(first + 1, first + 20)


free_port = _free_ports().__next__


def await_port(port, process, log, host="127.0.0.1", seconds=120):
    """Waits until a server listens. Fails with its log if it exits instead."""

    def listens():
        assert process.poll() is None, Path(log).read_text()
        with socket.socket() as probe:
            return probe.connect_ex((host, port)) == 0

    eventually(listens, f"port {port} is open", seconds)


def await_cluster(process):
    """Waits until `dfs up` serves. Returns its output, and the variables of its `export` lines."""
    banner, variables = "", {}
    for line in process.stdout:
        banner += line
        if line.strip().startswith("export "):
            variables.update(re.findall(r"(\w+)=([^\s$]+)", line))
        if line.startswith("Ctrl-C"):
            return banner, variables
    raise AssertionError(f"dfs up ended: {banner}")


def mount(dfs, path, *flags, prefix=(), **options):
    """Returns the process of a new mount, or None if the mount is refused."""
    process = start(*prefix, dfs, "mount", "-f", path, *flags, **options)
    atexit.register(unmount, path)
    eventually(lambda: process.poll() is not None or path.is_mount(), f"{path} is mounted")
    return process if process.poll() is None else None


def is_mounted(path):
    """Sends the mount no request, so it also works while the mount's process is dead or frozen."""
    return f" {path} ".encode() in Path("/proc/self/mounts").read_bytes()


def unmount(path):
    """Detaches the mount at `path`, if there is one."""
    command = ["umount", "-cifl"] if os.geteuid() == 0 else ["fusermount3", "-uz"]
    run(*command, path, check=False)
