"""Puts mounts on another host: a network namespace with its own host name, behind a link with a delay.

The namespace reaches all addresses of the servers, loopback included. Its own loopback device stays down.
"""

from pathlib import Path

import processes
from processes import Command, run
from settings import BENCH

_NAMESPACE = "client"
_ENTER = ["nsenter", f"--net=/run/netns/{_NAMESPACE}"]
_ONE_WAY_MICROSECONDS = 250


def connect(scratch: Path) -> None:
    """Creates the namespace and the link. Both end with the namespaces of bench/run."""
    Path("/run/netns").mkdir(exist_ok=True)
    run(["mount", "-t", "tmpfs", "netns", "/run/netns"])
    run(["ip", "netns", "add", _NAMESPACE])
    program = scratch / "link"
    run(["cc", "-O2", "-Wall", "-Wextra", "-Werror", "-o", program, BENCH / "load/link.c"])
    # A real link does not wait for a CPU.
    command: Command = ["nice", "-n", "-15", program, "near", "far", str(_ONE_WAY_MICROSECONDS)]
    link = processes.start(command, scratch / "link.log")
    processes.wait_until("the link", lambda: bool(run(["ip", "link", "show", "far"])), [link])
    run(["ip", "link", "set", "far", "netns", _NAMESPACE])
    _configure([], "near", "10.98.0.1")
    _configure(_ENTER, "far", "10.98.0.2")
    run([*_ENTER, "ip", "route", "add", "default", "dev", "far"])
    run([*_ENTER, "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind"])


def on_client(command: Command) -> Command:
    """Runs the command on the other host, where no replica can be read by short circuit."""
    return [*_ENTER, "unshare", "--uts", "sh", "-c", 'hostname client && exec "$@"', "sh", *command]


def _configure(enter: list[str], device: str, address: str) -> None:
    run([*enter, "ip", "address", "add", f"{address}/30", "dev", device])
    run([*enter, "ip", "link", "set", device, "mtu", "65000", "txqueuelen", "5000", "up"])
    run([*enter, "sh", "-c", "echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet"])
