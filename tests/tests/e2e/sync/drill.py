"""Two secured clusters of real processes, 40 ms apart, lose one site and get it back."""

import os
import shutil
import subprocess
from pathlib import Path

from cairn_rig import eventually, run
from pair import Pair, Side
from rig import WORK, Cluster, assert_same, dfs, start
from trees import MIB, describe, fill, patch, remove, write

LINK = Path(__file__).parents[4] / "bench/load/link.c"
FAR = ["nsenter", "--net=/run/netns/far"]
ONE_WAY_MICROSECONDS = 20_000


def connect():
    """Both sites use loopback addresses. The near one routes the ports of the far one over the link."""
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "netns", "/run/netns")
    run("ip", "netns", "add", "far")
    run("cc", "-O2", "-o", WORK / "link", LINK)
    subprocess.Popen([WORK / "link", "near", "far", str(ONE_WAY_MICROSECONDS)])
    eventually(lambda: "far:" in Path("/proc/net/dev").read_text())
    run("ip", "link", "set", "far", "netns", "far")
    for enter, device, number in [([], "near", 1), (FAR, "far", 2)]:
        run(*enter, "ip", "link", "set", "lo", "up")
        run(*enter, "ip", "address", "add", f"10.98.0.{number}/30", "dev", device)
        run(*enter, "ip", "link", "set", device, "mtu", "65000", "txqueuelen", "5000", "up")
        for setting in ("route_localnet", "accept_local"):
            run(*enter, "sh", "-c", f"echo 1 >/proc/sys/net/ipv4/conf/all/{setting}")
    run("ip", "route", "add", "default", "dev", "near", "src", "10.98.0.1", "table", "98")
    run("ip", "rule", "add", "pref", "1", "ipproto", "tcp", "dport", "9200-9299", "lookup", "98")
    run("ip", "rule", "add", "pref", "2", "lookup", "local")
    run("ip", "rule", "delete", "pref", "0")


def site(name, port, prefix):
    # With its own host name, a site's replicas are not read by short circuit.
    prefix = [*prefix, "unshare", "--uts", "sh", "-c", f'hostname {name} && exec "$@"', "sh"]
    return Cluster(name, "--secure", "--processes", f"--port={port}", nodes=3, prefix=prefix)


class Drill(Pair):
    def test_the_source_is_destroyed_in_mid_round(self):
        connect()
        top = self.pair(site("far", 9200, FAR), site("near", 9100, []), mounted=True)
        far, near = self.source.cluster, self.target.cluster
        fill(top)
        self.round()
        patch(top / "large", MIB, b"mirrored")
        name, mirrored = self.round()["snapshot"], describe(top)

        remove(top / "odd")
        write(top / "lost", b"lost")
        write(top / "slow", os.urandom(40 * MIB))
        process = start(*self.command(), "--bwlimit=100KiB/s")
        eventually(lambda: "lost" in near.dfs("ls", "/data") and "odd" not in near.dfs("ls", "/data"))
        far.mounter.kill()
        far.kill()
        shutil.rmtree(far.directory)
        self.assertIsNone(process.poll())

        self.assertIn("are missing", dfs("mirror", "promote", self.target.url))
        self.assertEqual(self.target.snapshots(), [name])
        assert_same(mirrored, self.target.top)
        process.kill()

        write(self.target.top / "after", b"after the promotion")
        self.source, self.target = self.target, Side(site("far", 9200, FAR), mounted=True)
        dfs("mirror", "init", self.source.url, self.target.url)
        self.round()
        patch(self.source.top / "large", 2 * MIB, b"back")
        self.assertEqual(self.round()["bytes"], 4)
        for side in (self.source, self.target):
            self.assertTrue(side.cluster.dfs("fsck").endswith("healthy\n"))
