"""Extends the token of `dfs login` by running `dfs`, which speaks Kerberos and OpenID Connect."""

import importlib.metadata
import logging
import os
import subprocess
import time
import tomllib
from collections.abc import Sequence
from pathlib import Path

USAGE_STATUS = 2
RETRY_SECONDS = 5
# Longer than `dfs` waits for an issuer: killing it then could lose the refresh token.
TIMEOUT_SECONDS = 300


class StoredLogin:
    def __init__(self, token_file: Path, cluster: Sequence[str], ca: str | None) -> None:
        self._schedule_file = token_file.with_suffix(".toml")
        self._retry_at = 0.0
        self._environment = dict(os.environ)
        self._environment.pop("CAIRN_USER", None)
        if cluster:
            self._environment["CAIRN_CLUSTER"] = ",".join(cluster)
        if ca := ca or os.environ.get("CAIRN_CA"):
            self._environment["CAIRN_CA"] = os.path.abspath(os.path.expanduser(ca))

    def renew_if_due(self) -> None:
        """Any command renews the login. It reports a failure on standard error."""
        if time.monotonic() < self._retry_at or not self._is_due():
            return
        try:
            self._run_dfs()
        except (OSError, subprocess.SubprocessError) as error:
            logging.getLogger("cairnfs").warning("cannot renew the login: %s", error)
        if self._is_due():
            self._retry_at = time.monotonic() + RETRY_SECONDS

    def check_principal(self) -> None:
        """Raises PermissionError if `kinit` has changed the user since a login by Kerberos."""
        try:
            principal = tomllib.loads(self._schedule_file.read_text())["principal"]
            self._run_dfs()
        except subprocess.CalledProcessError as error:
            if error.returncode == USAGE_STATUS:
                raise PermissionError(f"dfs refuses the login of {principal}: run `dfs login`") from error
        except OSError, ValueError, KeyError, subprocess.TimeoutExpired:
            pass  # Another kind of login, or a fault that its renewal reports.

    def _run_dfs(self) -> None:
        # Without close_fds, subprocess needs no pipe, which a concurrent fork would keep open.
        subprocess.run(
            [_dfs(), "token", "whoami"],
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            close_fds=False,
            timeout=TIMEOUT_SECONDS,
            check=True,
        )

    def _is_due(self) -> bool:
        try:
            schedule = tomllib.loads(self._schedule_file.read_text())["schedule"]
            return time.time() * 1000 >= int(schedule["renew_at_ms"])
        except FileNotFoundError:
            return False
        except OSError, ValueError, KeyError, TypeError:
            return True  # `dfs` names what is wrong with the file.


def _dfs() -> str:
    """The program of this wheel, which is not on the PATH unless the environment is activated."""
    for distribution in importlib.metadata.distributions(name="cairnfs"):
        for file in distribution.files or ():
            if file.name == "dfs" and os.path.exists(file.locate()):
                return str(file.locate())
    return "dfs"
