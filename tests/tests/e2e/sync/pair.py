"""The two sides of a mirror."""

from cairn_rig import run
from rig import Case, Cluster, assert_same, dfs, summary
from stored import Stored
from trees import describe


class Side:
    def __init__(self, cluster, mounted):
        self.cluster, self.path, self.url = cluster, "/data", cluster.url("/data")
        self.root = cluster.mount() if mounted else Stored(cluster)
        self.top, self.outside = self.root / self.path[1:], self.root / "outside"

    def snapshots(self):
        return self.cluster.snapshots(self.path)

    def flush(self):
        run("sync", "-f", self.root)
        run("sync", self.root)


class Pair(Case):
    def setUp(self):
        super().setUp()
        self.act_as_superuser()

    def pair(self, a=None, b=None, mounted=False):
        self.source, self.target = Side(a or Cluster("a"), mounted), Side(b or Cluster("b"), mounted)
        for path in (self.source.top, self.source.outside, self.target.outside):
            path.mkdir()
        dfs("mirror", "init", self.source.url, self.target.url)
        return self.source.top

    def command(self):
        return ["mirror", "run", self.source.url, self.target.url]

    def swap(self):
        self.source, self.target = self.target, self.source

    def round(self, *flags):
        """Afterwards the target equals the source, and each side has the round's snapshot and no older one."""
        expected = describe(self.source.top)
        done = summary(*self.command(), *flags)
        assert_same(expected, self.target.top / ".snapshot" / done["snapshot"])
        assert_same(expected, self.target.top)
        for side in (self.source, self.target):
            self.assertEqual([it for it in side.snapshots() if it.startswith("mirror-")], [done["snapshot"]])
        return done
