"""The takeover rig, with a network that a test can cut."""

import socket
from contextlib import contextmanager

from cairn_rig import run
from rig import Rig


class NetworkRig(Rig):
    def setUp(self):
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            assert probe.connect_ex(("127.0.0.1", 9)), "run each test under `unshare --net`"
        run("ip", "link", "set", "lo", "up")
        super().setUp()
        self.journals = self.work / "cairn-journal-0"

    @contextmanager
    def outage(self):
        run("ip", "link", "set", "lo", "down")
        try:
            yield
        finally:
            run("ip", "link", "set", "lo", "up")

    def shell(self, script, **options):
        return run("bash", "-ec", script, cwd=self.work, env=self.env, **options)
