"""Builds, changes and describes trees. No check relies on `dfs sync`."""

import hashlib
import os
import shutil
import stat
import struct

from stored import ACCESS_ACL, DEFAULT_ACL, Stored

MIB = 1 << 20


def acl(user):
    """An ACL that lets one more user read and write."""
    entries = [(1, 7, -1), (2, 6, user), (4, 5, -1), (16, 7, -1), (32, 0, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def walk(top):
    for path in sorted(top.iterdir()):
        yield path
        if stat.S_ISDIR(path.lstat().st_mode):
            yield from walk(path)


def describe(top):
    """All that a copy must keep, by path."""
    if isinstance(top, Stored):
        return top.describe()
    tree, first_names = {}, {}
    for path in [top, *walk(top)]:
        name, it = str(path.relative_to(top)), path.lstat()
        facts = {"mode": oct(it.st_mode), "owner": (it.st_uid, it.st_gid), "time": it.st_mtime_ns}
        if stat.S_ISLNK(it.st_mode):
            facts["target"] = os.readlink(path)
        else:
            facts["xattrs"] = {key: os.getxattr(path, key) for key in os.listxattr(path)}
        if stat.S_ISREG(it.st_mode):
            with path.open("rb") as file:
                facts["content"] = hashlib.file_digest(file, "sha1").hexdigest()
        if not stat.S_ISDIR(it.st_mode):
            facts["first name"] = first_names.setdefault(it.st_ino, name)
        tree[name] = facts
    return tree


def differences(a, b):
    return {name: (a.get(name), b.get(name)) for name in a.keys() | b.keys() if a.get(name) != b.get(name)}


def write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


def patch(path, offset, content):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(content)


def patch_unnoticed(path, content):
    """Keeps the size and the time."""
    before = path.stat()
    patch(path, 0, content)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def fill(top):
    """One of everything."""
    write(top / "deep/er/small", b"small")
    write(top / "large", os.urandom(9 * MIB + 1))
    write(top / "empty", b"")
    for name in ["a b\n[*]?", "-n", "ü%20:", os.fsdecode(b"\xff\xfe"), "x" * 255, ".hidden"]:
        write(top / "odd" / name, os.fsencode(name))
    write(top / "sparse", b"head")
    patch(top / "sparse", 20 * MIB, b"tail")
    os.truncate(top / "sparse", 30 * MIB)
    write(top / "read-only/file", b"locked")
    (top / "read-only/file").chmod(0o400)
    (top / "read-only").chmod(0o555)
    os.link(top / "deep/er/small", top / "link")
    os.link(top / "large", top / "deep/large")
    (top / "symlink").symlink_to("deep/../missing")
    os.mkfifo(top / "fifo")
    write(top / "setuid", b"#!/bin/sh")
    if os.geteuid() == 0:
        os.chown(top / "symlink", 7, 8, follow_symlinks=False)
        os.chown(top / "setuid", 1234, 5678)
    (top / "setuid").chmod(0o6755)
    os.setxattr(top / "large", "user.origin", b"\0\xff")
    os.setxattr(top / "deep", "user.empty", b"")
    os.setxattr(top / "empty", ACCESS_ACL, acl(4321))
    os.setxattr(top / "deep", DEFAULT_ACL, acl(99))
    os.utime(top / "deep/er", ns=(0, 1_234_567_890_123_456_789))


def remove(path):
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def mutate(rng, top, outside):
    """Makes one random change. `outside` is a directory beside the tree, for moves and hard links."""
    paths = list(walk(top))
    real = [path for path in paths if not path.is_symlink()]
    files = [path for path in [*real, *outside.iterdir()] if path.is_file()]
    directory = rng.choice([top, *(path for path in real if path.is_dir())])
    place = directory / rng.choice("abcde")
    action = rng.choice(
        ["file", "file", "file", "directory", "directory", "symlink"] * (len(paths) < 20)
        + ["remove", "move", "move", "move", "swap", "swap", "owner"] * bool(paths)
        + ["patch", "patch", "unnoticed", "truncate", "link", "link", "export", "xattr", "acl"] * bool(files)
    )
    path, other, file = (rng.choice(it or [top]) for it in (paths, paths, files))

    def are_apart(a, b):
        return not a.is_relative_to(b) and not b.is_relative_to(a)

    if action in ("file", "directory", "symlink"):
        remove(place)
    match action:
        case "file":
            place.write_bytes(rng.randbytes(rng.choice([0, 100, 5000, 200_000])))
        case "directory":
            place.mkdir()
        case "symlink":
            place.symlink_to(rng.choice(["..", "a", "missing"]))
        case "remove":
            remove(path)
        case "move" if are_apart(path, place):
            remove(place)
            path.rename(place)
        case "swap" if are_apart(path, other):
            path.rename(top / "swap")
            other.rename(path)
            (top / "swap").rename(other)
        case "owner":
            os.chown(path, rng.randrange(3), rng.randrange(3), follow_symlinks=False)
        case "patch":
            patch(file, rng.randrange(250_000), rng.randbytes(3000))
        case "unnoticed":
            patch_unnoticed(file, rng.randbytes(min(file.stat().st_size, 50)))
        case "truncate":
            os.truncate(file, rng.randrange(250_000))
        case "link" if are_apart(file, place):
            remove(place)
            os.link(file, place)
        case "export" if file.parent != outside:
            (outside / place.name).unlink(missing_ok=True)
            os.link(file, outside / place.name)
        case "xattr":
            os.setxattr(rng.choice([file, directory]), "user.note", rng.randbytes(3))
        case "acl":
            owner, key = rng.choice([(file, ACCESS_ACL), (directory, DEFAULT_ACL)])
            os.setxattr(owner, key, acl(rng.randrange(1, 9)))
