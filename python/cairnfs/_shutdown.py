"""Lets PyArrow's threads finish before the interpreter ends.

A scan keeps reading ahead after `head` has returned. A thread that then asks for the GIL during the
shutdown never returns, and Arrow waits for it forever (apache/arrow#43497). Arrow has no call that joins it.
"""

import errno
import os
import sys
import threading
import time

SAMPLE_SECONDS = 0.005
# A thread also looks idle for a moment while it waits for the GIL.
IDLE_SAMPLES = 5
# Limits the wait for threads that are busy outside this package.
BUSY_SECONDS_MAX = 5

_is_draining = False


def refuse_read_ahead() -> None:
    """Ends an abandoned scan at its next call."""
    if _is_draining and threading.current_thread() not in _python_threads():
        raise OSError(errno.ECANCELED, "the interpreter is exiting")


def drain_native_threads() -> None:
    global _is_draining
    if "pyarrow" not in sys.modules:
        return
    _is_draining, idle, deadline = True, 0, time.monotonic() + BUSY_SECONDS_MAX
    try:
        while idle < IDLE_SAMPLES:
            time.sleep(SAMPLE_SECONDS)
            is_busy = _any_in_call() or (time.monotonic() < deadline and _any_running())
            idle = 0 if is_busy else idle + 1
    finally:
        # A later exit handler may start a scan of its own.
        _is_draining = False


def _python_threads() -> list[threading.Thread]:
    return [it for it in threading.enumerate() if not isinstance(it, threading._DummyThread)]


def _any_in_call() -> bool:
    frames = sys._current_frames()
    native = frames.keys() - {threading.get_ident(), *(it.ident for it in _python_threads())}
    return any(frames[it].f_globals.get("__package__") == __package__ for it in native)


def _any_running() -> bool:
    own = {threading.get_native_id(), *(it.native_id for it in _python_threads())}
    return any(_is_running(task) for task in os.listdir("/proc/self/task") if int(task) not in own)


def _is_running(task: str) -> bool:
    try:
        with open(f"/proc/self/task/{task}/stat", "rb") as stat:
            return stat.read().rpartition(b") ")[2].startswith((b"R", b"D"))
    except FileNotFoundError, ProcessLookupError:
        return False
