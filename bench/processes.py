"""Starts processes and waits for them, always with a deadline.

A mount can hang, so the harness never touches one itself: it runs a child that it can abandon.
"""

import contextlib
import ctypes
import os
import select
import shlex
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

Command = Sequence[str | Path]
PIDFD_OPEN = 434


class Failed(Exception):
    """A command or a check failed."""


class TimedOut(Failed):
    """A deadline passed."""


def ended(process: subprocess.Popen[bytes], timeout: float) -> bool:
    """Waits for the process. `Popen.wait` polls when it has a timeout, which would distort short timings."""
    if process.poll() is None:
        # The module `os` lacks this call in a Python that was built for an old C library.
        descriptor = ctypes.CDLL(None).syscall(PIDFD_OPEN, process.pid, 0)
        select.select([descriptor], [], [], timeout)
        os.close(descriptor)
    return process.poll() is not None


def stop(process: subprocess.Popen[bytes], grace: float = 0) -> None:
    """Ends a process and its group: with SIGTERM if it has a grace period, then with SIGKILL."""
    if grace:
        process.terminate()
        ended(process, grace)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    ended(process, 10)


def run(
    command: Command, timeout: float = 60, env: Mapping[str, str] | None = None, shows_errors: bool = False
) -> str:
    """Returns the standard output. Raises Failed with the end of the standard error, or TimedOut."""
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=None if shows_errors else errors,
            env={**os.environ, **(env or {})},
            start_new_session=True,
        )
        try:
            if not ended(process, timeout):
                raise TimedOut(f"no result after {timeout:g} s: {_shown(command)}")
        except BaseException:
            stop(process)
            raise
        if process.returncode != 0:
            errors.seek(0)
            reason = errors.read()[-1000:].decode(errors="replace").strip()
            raise Failed(f"exit status {process.returncode}: {_shown(command)}: {reason}")
        output.seek(0)
        return output.read().decode(errors="replace")


def seconds(command: Command, timeout: float, env: Mapping[str, str] | None = None) -> float:
    """Times a command, and discards its output."""
    began = time.perf_counter()
    run(["sh", "-c", 'exec "$@" >/dev/null', "sh", *command], timeout, env)
    return time.perf_counter() - began


def start(command: Command, log: Path, env: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
    """Starts a server that stays in the foreground, and appends its output to `log`."""
    with log.open("ab") as output:
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env={**os.environ, **(env or {})},
            start_new_session=True,
        )


def wait_until(
    what: str, ready: Callable[[], bool], needed: Sequence[subprocess.Popen[bytes]], timeout: float = 90
) -> None:
    """Polls `ready`, whose errors mean "not yet". Fails at once if one of the `needed` processes ends."""
    deadline = time.monotonic() + timeout
    last_error = ""
    while time.monotonic() < deadline:
        try:
            if ready():
                return
        except (Failed, OSError) as error:
            last_error = f": {error}"
        if any(process.poll() is not None for process in needed):
            raise Failed(f"a process ended while waiting for {what}")
        time.sleep(0.1)
    raise Failed(f"waited {timeout:g} s for {what}{last_error}")


def _shown(command: Command) -> str:
    text = shlex.join(map(str, command)).replace("\n", "; ")
    return text if len(text) <= 240 else f"{text[:60]} ... {text[-160:]}"
