"""What `put`, `get`, `cp` and `sync` keep, and what each does with an existing name."""

import os
import stat

from rig import WORK, Case, Cluster, attempt, dfs
from stored import Stored
from trees import ACCESS_ACL, MIB, acl, describe, write

ATTRIBUTES = {"mode", "time", "acl"}
# A command, what it keeps, and its status and the contents and mode that it leaves if the file exists.
POLICIES = [
    ("put", set(), (1, "old", 0o600)),
    ("put -f", set(), (0, "new", 0o600)),
    ("put -pf", ATTRIBUTES | {"xattr"}, (0, "new", 0o770)),
    ("get", set(), (1, "old", 0o600)),
    ("get -f", set(), (0, "new", 0o750)),
    ("get -pf", ATTRIBUTES | {"xattr"}, (0, "new", 0o770)),
    ("cp -rn", set(), (1, "old", 0o600)),
    ("cp -r", set(), (0, "new", 0o600)),
    ("cp -r --xattrs", {"xattr"}, (0, "new", 0o600)),
    ("cp -rp", ATTRIBUTES, (0, "new", 0o770)),
    ("cp -a", ATTRIBUTES | {"xattr"}, (0, "new", 0o770)),
    ("sync", ATTRIBUTES | {"xattr", "hard link", "pipe"}, (1, "old", 0o600)),
    ("sync --widen-permissions", ATTRIBUTES | {"xattr", "hard link", "pipe"}, (0, "new", 0o770)),
]


class Policies(Case):
    def setUp(self):
        super().setUp()
        os.umask(0o022)
        self.a = Cluster("a")

    def copy(self, command, source, name):
        """The trees exist under the same names in `WORK` and in the cluster."""
        operands = {
            "put": [f"{WORK}/{source}/.", f"/{name}"],
            "get": [f"/{source}/.", WORK / name],
            "cp": [f"/{source}/.", f"/{name}"],
            "sync": [f"file:{WORK}/{source}", f"cairn:/{name}"],
        }
        words = command.split()
        status = attempt(*words, *operands[words[0]], env=self.a.env).returncode
        return status, describe(WORK / name if words[0] == "get" else Stored(self.a, f"/{name}"))

    def test_each_command_keeps_and_replaces_what_its_policy_says(self):
        for name, size in [("small", 3), ("large", MIB + 1)]:
            write(file := WORK / "s/d" / name, bytes(size))
            os.setxattr(file, ACCESS_ACL, acl(7))
            os.setxattr(file, "user.x", b"x")
            os.utime(file, (5, 5))
            os.link(file, WORK / "s" / name)
        os.mkfifo(WORK / "s/pipe")
        (WORK / "s/symlink").symlink_to("d")
        dfs("sync", f"file:{WORK}/s", self.a.url("/s"))
        source = describe(WORK / "s")
        for number, (command, kept, if_existing) in enumerate(POLICIES):
            for name in ("small", "large"):
                write(WORK / f"old{number}/{name}", b"old")
                (WORK / f"old{number}/{name}").chmod(0o600)
            self.a.dfs("put", WORK / f"old{number}", "/")
            status, new = self.copy(command, "s", f"new{number}")
            self.assertEqual((status, new["symlink"]["target"]), (int("pipe" not in kept), "d"), command)
            status, old = self.copy(command, "s/d", f"old{number}")
            for name in ("small", "large"):
                facts = {key: new[name][key] == source[name][key] for key in ("mode", "time", "content")}
                facts |= {"acl": ACCESS_ACL in new[name]["xattrs"], "xattr": "user.x" in new[name]["xattrs"]}
                facts |= {"hard link": new[name]["first name"] != name, "pipe": "pipe" in new}
                self.assertEqual({key for key in facts if facts[key]}, kept | {"content"}, command)
                content = "new" if old[name]["content"] == source[name]["content"] else "old"
                mode = stat.S_IMODE(int(old[name]["mode"], 8))
                self.assertEqual((status, content, mode), if_existing, command)

    def test_no_command_opens_a_directory_that_keeps_another_file(self):
        for name in "other", "same", "unfinished":
            write(WORK / f"s/{name}/d/file", b"new")
        dfs("sync", f"file:{WORK}/s", self.a.url("/s"))
        for number, command in enumerate(["put -p", "get -p", "cp -an", "sync"]):
            old = WORK / f"old{number}"
            for name in "other/d/secret", "same/d/file":
                write(old / name, b"secret")
                (old / name).chmod(0o600 if command == "sync" else 0o644)
            (old / "unfinished/d").mkdir(parents=True)
            for directory in old.glob("*/d"):
                directory.chmod(0o700)
            self.a.dfs("put", "-p", old, "/")
            status, found = self.copy(command, "s", old.name)
            modes = [found[f"{name}/d"]["mode"][-3:] for name in ("other", "same", "unfinished")]
            self.assertEqual((status, modes), (1, ["700", "700", "755"]), command)

    def test_sync_replaces_a_file_only_if_no_reader_is_added(self):
        for old, new, status in [(0o600, 0o640, 1), (0o640, 0o644, 1), (0o604, 0o644, 1), (0o644, 0o775, 0)]:
            name = f"{old:o}-{new:o}"
            for top, content, mode in [("s", b"new", new), ("t", b"older", old)]:
                write(WORK / top / name / "file", content)
                (WORK / top / name / "file").chmod(mode)
            os.link(WORK / "s" / name / "file", WORK / "s" / name / "link")
            os.link(WORK / "t" / name / "file", WORK / "t" / name / "link")
            dfs("sync", f"file:{WORK}/t/{name}", self.a.url(f"/{name}"))
            for _ in range(2):
                result, found = self.copy("sync", f"s/{name}", name)
                modes = {found[it]["mode"][-3:] for it in ("file", "link")}
                self.assertEqual((result, modes), (status, {f"{old if status else new:o}"}), name)

    def test_put_follows_links_as_asked_and_reads_a_file_to_its_end(self):
        write(WORK / "elsewhere/file", b"x")
        (WORK / "s/a").mkdir(parents=True)
        for name, target in [("a/there", "../../elsewhere"), ("a/loop", ".."), ("dangling", "nowhere")]:
            (WORK / "s" / name).symlink_to(target)
        errors = self.a.refused("a/loop: Too many levels", "put", "-L", WORK / "s", "/all").stderr
        self.assertIn("dangling: No such file", errors)
        self.assertEqual(set(describe(Stored(self.a, "/all"))), {".", "a", "a/there", "a/there/file"})
        self.a.dfs("put", WORK / "s/a/there", WORK / "s/dangling", "/proc/version", "/")
        self.a.dfs("put", "-r", WORK / "s/a/there", "/link")
        self.assertEqual(self.a.dfs("readlink", "/dangling", "/link"), "nowhere\n../../elsewhere\n")
        self.assertRegex(self.a.dfs("cat", "/there/file", "/version"), "^xLinux")
        os.mkfifo(WORK / "pipe")
        put = self.a.spawn("put", "--remove-source", WORK / "pipe", "/drained")
        (WORK / "pipe").write_text("once")
        self.assertEqual((put.wait(), self.a.dfs("cat", "/drained")), (0, "once"))
        self.assertTrue((WORK / "pipe").exists())
