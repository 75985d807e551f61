"""What the Python test programs share: test data, scenario selection and requests to the harness."""

import contextlib
import os
import random
import socket
import sys

BLOCK = 1 << 20


def main(*scenarios):
    """Usage: PROGRAM URL SCENARIO"""
    url, name = sys.argv[1:]
    {scenario.__name__: scenario for scenario in scenarios}[name](url)


def content(seed, length):
    return random.Random(seed).randbytes(length)


def kill_gateway():
    """Has the harness kill the node whose data port this process is connected to."""
    peers = []
    for descriptor in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):
            if os.readlink(f"/proc/self/fd/{descriptor}").startswith("socket:"):
                with socket.socket(fileno=os.dup(int(descriptor))) as connection:
                    if connection.family == socket.AF_INET:
                        peers.append("{}:{}".format(*connection.getpeername()))
    print("request: kill-gateway", *peers, flush=True)
    assert sys.stdin.readline(), "the harness did not answer"
