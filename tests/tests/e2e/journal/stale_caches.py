"""One mount acts just after another, while its kernel still has the old names, sizes and pages."""

import ctypes
import errno
import fcntl
import mmap
import os
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import product

from cairn_rig import copy_file_range
from network import NetworkRig

LIBC = ctypes.CDLL(None)
RENAME_EXCHANGE = 2
MIB = 1 << 20
ROUNDS = 8
# In a PID namespace of its own, a mount learns nothing about its callers.
BLIND = "unshare --pid --fork --kill-child"


class Cases(NetworkRig):
    def setUp(self):
        super().setUp()
        self.descriptors = []

    def tearDown(self):
        for descriptor in self.descriptors:
            with suppress(OSError):
                os.close(descriptor)
        super().tearDown()

    def mount_two(self, *flags, prefix=""):
        self.up()
        self.mount(*flags, prefix=prefix)
        self.mount(*flags, at=self.other)

    def open(self, path, flags):
        self.descriptors.append(os.open(path, flags))
        return self.descriptors[-1]

    def catch_up(self):
        """An open waits for the first mount's invalidations."""
        os.close(os.open(self.top / "marker", os.O_RDONLY | os.O_CREAT))

    def stored(self, name):
        self.dfs("get", f"/{name}", self.work / "copy")
        content = (self.work / "copy").read_bytes()
        (self.work / "copy").unlink()
        return content

    def exceed_quota(self, name, flags, before):
        """Opens a file, calls `before`, and writes until that fails."""
        self.dfs("mkdir", f"/{name}")
        self.dfs("touch", f"/{name}/file")
        self.dfs("quota", "set", "--space", "6M", f"/{name}")
        descriptor = self.open(self.top / name / "file", os.O_WRONLY | flags)
        before(f"{name}/file")
        with self.assertRaises(OSError) as failure:
            for offset in range(MIB, 400 * MIB, 4 * MIB):
                os.pwrite(descriptor, mmap.mmap(-1, 4 * MIB), offset)
        self.assertEqual(failure.exception.errno, errno.EDQUOT)
        return descriptor

    def test_a_failed_direct_write_keeps_what_others_wrote(self):
        self.mount_two()
        theirs = os.urandom(MIB)
        for name, flags in ("at", os.O_DIRECT), ("appended", os.O_DIRECT | os.O_APPEND):
            mine = self.exceed_quota(name, flags, lambda it: (self.other / it).write_bytes(theirs))
            self.assertTrue(self.stored(f"{name}/file").startswith(theirs), name)
            os.ftruncate(mine, 9)
            self.assertEqual(self.stored(f"{name}/file"), theirs[:9])
        # Unlike `os.ftruncate`, this does not repeat the call after EINTR.
        log = self.exceed_quota("log", os.O_APPEND, lambda it: None)
        self.assertEqual(LIBC.ftruncate(log, ctypes.c_long(0)), 0)
        self.assertEqual(self.stored("log/file"), b"")

    def test_a_follower_reads_no_zeros_while_the_mode_changes(self):
        self.mount_two()
        self.dfs("touch", "/log")
        log = self.open(self.other / "log", os.O_WRONLY | os.O_APPEND)
        reader, parts = self.open(self.top / "log", os.O_RDONLY), []

        def write():
            for count in range(20 * ROUNDS):
                os.write(log, b"x" * 50)
                os.fchmod(log, 0o644 if count % 2 else 0o664)

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            while not writer.done():
                parts.append(os.read(reader, 65536))
                if len(parts) % 2:
                    os.fstat(reader)
                if not parts[-1]:
                    time.sleep(0.0002)
        writer.result()
        self.assertEqual(set(b"".join(parts)), set(b"x"))

    def test_an_append_by_fcntl_is_not_read_at_the_cached_end(self):
        self.mount_two("-owsync")
        (self.top / "log").write_bytes(b"begin\n")
        theirs = self.open(self.other / "log", os.O_WRONLY | os.O_APPEND)
        mine = self.open(self.top / "log", os.O_RDWR)
        fcntl.fcntl(mine, fcntl.F_SETFL, os.O_APPEND)
        for _ in range(2 * ROUNDS):
            end = os.fstat(mine).st_size
            os.write(theirs, b"your\n")
            self.catch_up()
            # This caches the page, but not the new size.
            os.pread(mine, 1, 0)
            os.write(mine, b"mine\n")
            self.assertEqual(os.pread(mine, 5, end), b"your\n")

    def test_a_rename_that_another_mount_has_made_fails(self):
        self.mount_two("-owsync", prefix=BLIND)
        for index, (make, place, _) in enumerate(
            product((os.mknod, os.mkdir), ("", "taken/"), range(ROUNDS))
        ):
            (self.top / "taken").mkdir(exist_ok=True)
            old, new = str(index), f"{place}{index}.mine"
            make(self.top / old)
            os.rename(self.other / old, self.other / new)
            with self.assertRaises(FileNotFoundError, msg=f"{make.__name__} {new}"):
                os.rename(self.top / old, self.top / new)

    def test_a_new_name_leads_to_the_same_inode_at_once(self):
        self.mount_two("-owsync")

        def enter(path):
            with self.assertRaises(FileExistsError):
                path.mkdir()
            descriptor = self.open(path, os.O_RDONLY)
            return os.fstat(descriptor).st_ino

        uses = (enter, lambda it: it.stat().st_ino)
        for index, (make, use, _) in enumerate(product((os.mknod, os.mkdir), uses, range(ROUNDS // 2))):
            make(self.top / str(index))
            number = (self.top / str(index)).stat().st_ino
            os.rename(self.other / str(index), self.other / f"{index}.new")
            self.assertEqual(use(self.top / f"{index}.new"), number)

    def test_an_open_finds_a_name_that_the_replaced_directory_lacks(self):
        self.mount_two("-owsync", prefix=BLIND)
        for index in range(ROUNDS):
            (self.top / f"{index}/below").mkdir(parents=True)
            (self.other / "next/below").mkdir(parents=True)
            (self.other / "next/below/file").write_text(str(index))
            self.catch_up()
            (self.top / f"{index}/below").stat()
            paths = (bytes(self.other / it) for it in ("next", str(index)))
            self.assertEqual(LIBC.renameat2(0, next(paths), 0, next(paths), RENAME_EXCHANGE), 0)
            self.assertEqual((self.top / f"{index}/below/file").read_text(), str(index))
            (self.top / "next/below/new").mkdir()
            os.rename(self.other / "next", self.other / f"{index}.old")

    def test_a_change_by_path_spares_a_replaced_file_with_another_name(self):
        self.mount_two("-owsync")
        changes = (
            lambda it: os.truncate(it, 1),
            lambda it: os.chmod(it, 0o600),
            lambda it: os.utime(it, (1, 1)),
            lambda it: os.setxattr(it, "user.a", b"b"),
            lambda it: os.link(it, f"{it}.link"),
        )
        for index, (change, _) in enumerate(product(changes, range(ROUNDS // 2))):
            (self.top / str(index)).write_text("old")
            os.link(self.other / str(index), self.other / f"{index}.kept")
            (self.other / "next").write_text("new")
            self.catch_up()
            (self.top / str(index)).stat()
            os.rename(self.other / "next", self.other / str(index))
            change(self.top / str(index))
            # The open makes the attributes current.
            kept = self.open(self.other / f"{index}.kept", os.O_RDONLY)
            found = os.fstat(kept)
            self.assertEqual((found.st_size, found.st_nlink, os.listxattr(kept)), (3, 1, []), index)
            self.assertTrue(found.st_mtime > 1 and found.st_mode & 0o777 != 0o600, index)

    def test_a_new_file_keeps_the_time_zero(self):
        self.mount_two("-ojournal=none")
        (self.top / "new").mkdir()
        with (self.top / "new/file").open("wb", buffering=0) as file:
            file.write(b"data")
            os.utime(file.fileno(), ns=(0, 0))
        self.assertEqual((self.other / "new/file").stat().st_mtime_ns, 0)

    def test_a_file_of_more_extents_than_a_commit_replaces_is_overwritten(self):
        self.mount_two()
        (self.top / "new").mkdir()
        # The larger file is streamed, and the smaller has all its extents in one packet.
        for name, stride in ("large", 150), ("new/small", 2):
            short, long = (self.open(self.top / it, os.O_CREAT | os.O_RDWR) for it in (f"{name}.part", name))
            for offset in range(stride - 1, 2000 * stride, stride):
                os.pwrite(short, b"x", offset)
            # The mount copies a smaller source instead of sharing its extents.
            os.ftruncate(short, MIB)
            size = 2000 * stride
            for index in range(35):
                self.assertEqual(copy_file_range(short, long, size, 0, index * size), size)
            extents = self.dfs("stat", f"/{name}").split("Extents:")[1].split()[0]
            self.assertGreater(int(extents), 65536)
            new = os.urandom(35 * size)
            self.assertEqual(os.pwrite(long, new, 0), len(new))
            os.fsync(long)
            self.assertTrue(self.stored(name) == new, name)


if __name__ == "__main__":
    unittest.main()
