"""The takeover rig, with a network that a test can cut."""

import socket
from contextlib import contextmanager

from cairn_rig import eventually, run, unmount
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

    @contextmanager
    def pending_file(self, directory, fault=None):
        """Moves DIRECTORY/file onto the mount during a fault, which lasts for the block."""
        for _ in range(10):
            prepare = f"d=top/{directory}; rm -rf $d; mkdir -p $d; touch $d/first; sync $d; echo data >file"
            eventually(lambda prepare=prepare: self.shell(prepare, check=False).returncode == 0)
            with (fault or self.outage)():
                # A slow `mv` is not acknowledged early.
                if self.shell(f"timeout 5 mv file top/{directory}/", check=False).returncode == 0:
                    yield
                    return
        self.fail("the mount acknowledges nothing early")

    def tmpfs(self, name, size):
        self.shell(f"mkdir {name}; mount -t tmpfs -o size={size} none {name}")
        self.addCleanup(unmount, self.work / name)
