"""Shares one client among the threads of a process, and keeps its credentials current."""

import atexit
import logging
import os
import threading
import time
from typing import NamedTuple

from . import _native
from ._login import StoredLogin
from ._shutdown import drain_native_threads, refuse_read_ahead

RELOAD_SECONDS = 1
# After this long a thread connects by itself, so that in an outage the threads' timeouts do not add up.
SHARED_CONNECT_SECONDS = 2


class Options(NamedTuple):
    """What selects a client. `None` leaves a setting to the environment and to cluster.toml."""

    cluster: tuple[str, ...]
    ca: str | None
    token_file: str | None
    certificate: str | None
    key: str | None
    timeout: float


class Connection:
    def __init__(self, options: Options) -> None:
        self.settings = _native.Settings(*options)
        token_file = self.settings.login_file
        self.login = StoredLogin(token_file, options.cluster, options.ca) if token_file else None
        if self.login:
            self.login.renew_if_due()
        self.client = self.settings.connect()
        if self.login:
            self.login.check_principal()

    def maintain(self) -> None:
        """Runs as long as the process. Open writers keep the client with which they began."""
        last_error = None
        while True:
            time.sleep(RELOAD_SECONDS)
            try:
                if self.login:
                    self.login.renew_if_due()
                if newer := self.settings.reload():
                    self.client, self.settings = newer.connect(), newer
                last_error = None
            except (OSError, ValueError) as error:
                if str(error) != last_error:
                    logging.getLogger("cairnfs").warning("the old credentials stay in use: %s", error)
                last_error = str(error)


# Keys begin with the process id, so a forked child uses no connection or lock of its parent.
_connections: dict[tuple[int, Options], Connection] = {}
_locks: dict[tuple[int, Options], threading.Lock] = {}
os.register_at_fork(before=_native.pause_lookups, after_in_parent=_native.resume_lookups)


def shared_client(options: Options) -> _native.Client:
    refuse_read_ahead()
    key = (os.getpid(), options)
    if connection := _connections.get(key):
        return connection.client
    lock = _locks.setdefault(key, threading.Lock())
    is_locked = lock.acquire(timeout=SHARED_CONNECT_SECONDS)
    try:
        if key not in _connections:
            new = Connection(options)
            if _connections.setdefault(key, new) is new and new.settings.is_secured:
                _start_maintenance(new)
        return _connections[key].client
    finally:
        if is_locked:
            lock.release()


def _start_maintenance(connection: Connection) -> None:
    try:
        threading.Thread(target=connection.maintain, name="cairnfs-credentials", daemon=True).start()
    except RuntimeError:
        # An exit handler cannot start a thread. It needs none either.
        if threading.main_thread().is_alive():
            raise


@atexit.register
def _end_sessions() -> None:
    if _connections:
        drain_native_threads()
    for key in list(_connections):
        if key[0] == os.getpid():
            _connections.pop(key).client.close()
