"""A path in a cluster, without a mount. It uses only commands that share no code with `dfs sync`."""

import codecs
import hashlib
import json
import os
import stat
from pathlib import PurePosixPath

ACCESS_ACL, DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"
KINDS = {
    "regular file": stat.S_IFREG,
    "directory": stat.S_IFDIR,
    "symbolic link": stat.S_IFLNK,
    "fifo": stat.S_IFIFO,
}


def name_in(entry, key):
    return os.fsdecode(bytes.fromhex(entry[f"{key}_hex"])) if f"{key}_hex" in entry else entry[key]


def unescape(text):
    return codecs.escape_decode(text)[0]


class Stored:
    """Has the methods of `Path` that `trees.write` needs."""

    def __init__(self, cluster, path="/"):
        self.cluster, self.path = cluster, PurePosixPath(path)

    def __str__(self):
        return self.cluster.url(self.path)

    def __truediv__(self, name):
        return Stored(self.cluster, self.path / name)

    @property
    def parent(self):
        return Stored(self.cluster, self.path.parent)

    def mkdir(self, **_):
        self.cluster.dfs("mkdir", "-p", self.path)

    def write_bytes(self, content):
        """Keeps the inode, as `Path` does and `dfs put -f` does not."""
        self.cluster.dfs("truncate", "--size=0", self.path)
        self.cluster.dfs("append", "-", self.path, input=content, text=False)

    def xattrs(self):
        """The extended attributes of the tree by path, without ACLs."""
        found = {}
        for line in filter(None, self.cluster.dfs("getfattr", "-Rd", self.path).splitlines()):
            if line.startswith("# file: "):
                values = found[os.fsdecode(unescape(line.removeprefix("# file: ")))] = {}
            else:
                key, value = line.split("=", 1)
                values[key] = bytes.fromhex(value[2:]) if value.startswith("0x") else unescape(value[1:-1])
        return found

    def acls(self, path):
        for key in (ACCESS_ACL, DEFAULT_ACL):
            if value := self.cluster.dfs(
                "getfattr", "--only-values", "-n", key, path, text=False, check=False
            ):
                yield key, value

    def describe(self):
        """What `trees.describe` returns for the same tree on a mount."""
        listings = (json.loads(self.cluster.dfs("ls", flag, "--json", self.path)) for flag in ("-d", "-R"))
        entries = {PurePosixPath(name_in(it, "path")): it for listing in listings for it in listing}
        tree, first_names, xattrs = {}, {}, self.xattrs()
        for path, it in sorted(entries.items()):
            name, mode = str(path.relative_to(self.path)), KINDS[it["type"]] | int(it["mode"], 8)
            facts = {"mode": oct(mode), "owner": (it["uid"], it["gid"]), "time": it["mtime_ns"]}
            if stat.S_ISLNK(mode):
                facts["target"] = name_in(it, "target")
            else:
                facts["xattrs"] = xattrs.get(str(path), {}) | dict(self.acls(path) if it["acl"] else ())
            if stat.S_ISREG(mode):
                with self.cluster.spawn("cat", path) as cat:
                    facts["content"] = hashlib.file_digest(cat.stdout.buffer, "sha1").hexdigest()
                    assert cat.wait() == 0, cat.stderr.read()
            if not stat.S_ISDIR(mode):
                facts["first name"] = first_names.setdefault(it["inode"], name)
            tree[name] = facts
        return tree
