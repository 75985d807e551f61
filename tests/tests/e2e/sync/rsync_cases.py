"""`dfs sync` with the options of rsync, which is the reference."""

import os
import pty
import random

from cairn_rig import run
from rig import WORK, Case, dfs, refused, start
from trees import describe, patch_unnoticed, remove, write

NAMES = ["a", "b", "ab", "a1", "é", "{a}", "a b", "[a]", "a\\b"]
PARTS = [*NAMES, "*", "*", "**", "?", "??", "[!a]", "[a-b]", "[]a]", "[[:digit:]]", "\\[a]"]


def pattern(rng):
    names = ["".join(rng.choices(PARTS, k=rng.choice([1, 1, 2]))) for _ in range(rng.choice([1, 1, 2, 3]))]
    start = rng.choice(["", "", "+ ", "- "]) + rng.choice(["", "", "/"])
    return start + "/".join(names) + rng.choice(["", "", "", "/", "/***"])


def grow(rng, top, depth):
    top.mkdir()
    for name in rng.sample(NAMES, 4):
        if depth and (NAMES.index(name) + depth) % 2:
            grow(rng, top / name, depth - 1)
        else:
            (top / name).touch()


class Rsync(Case):
    def setUp(self):
        super().setUp()
        os.chdir(WORK)
        self.command = ["sync", "--delete", "file:s", "file:t"]

    def test_patterns_copy_and_protect_what_they_do_in_rsync(self):
        for seed in range(int(os.environ.get("SEEDS", "60"))):
            rng = random.Random(seed)
            for name in ("s", "t"):
                grow(rng, WORK / name, 3)
            run("cp", "-a", "t", "expected")
            lines = ["# comment", "", *(pattern(rng) for _ in range(4))]
            write(WORK / "list", rng.choice(["\n", "\r\n", "\r"]).join(lines).encode())
            flags = ["--exclude-from=list", f"--include={rng.choice(PARTS)}", "--exclude=?1", "-aHAX"]
            rng.shuffle(flags)
            run("rsync", "--delete", *flags, "s/", "expected")
            dfs(*self.command, "--allow-empty", *flags)
            self.assertEqual(set(describe(WORK / "t")), set(describe(WORK / "expected")), (flags, lines))
            for name in ("s", "t", "expected"):
                remove(WORK / name)

    def test_a_list_is_read_rightly_or_refused(self):
        write(WORK / "s/file", b"new")
        write(WORK / "t/keep", b"")
        write(WORK / "wide", "keep".encode("utf-16"))
        refused("UTF-16", *self.command, "--exclude-from=wide")
        refused("No such file", *self.command, "--exclude-from=missing")
        refused("line 2", *self.command, "--exclude-from=-", input="a\n[b")
        listed = dfs(*self.command, "--progress", "--exclude-from=-", input="\ufeffkeep\r\n")
        self.assertIn("create file", listed)
        patch_unnoticed(WORK / "t/file", b"bad")
        dfs(*self.command, "--exclude=- keep", "--ignore-times")
        self.assertEqual(run("cat", "t/keep", "t/file").stdout, "new")

    def test_a_terminal_is_asked_before_most_is_deleted(self):
        for name in ("s/a", "s/b", "t/a", "t/b"):
            write(WORK / name, b"")
        for extra, flags, answer, status in [
            ("x", [], "n", 0),
            ("x/y/z", [], "n", 1),
            ("x/y/z", [], "y", 0),
            ("x/y/z", ["--yes"], "n", 0),
        ]:
            write(WORK / "t" / extra, b"")
            keyboard, terminal = pty.openpty()
            os.write(keyboard, f"{answer}\n".encode())
            process = start(*self.command, *flags, stdin=terminal, stderr=terminal)
            self.assertEqual((process.wait(), (WORK / "t/x").exists()), (status, status == 1))

    def test_one_file_system_neither_copies_nor_deletes_a_mount(self):
        for name in ("s/mounted", "t/gone/mounted"):
            (WORK / name).mkdir(parents=True)
            run("mount", "-t", "tmpfs", "none", name)
            write(WORK / name / "file", b"")
        write(WORK / "t/gone/file", b"")
        dfs(*self.command, "-x")
        self.assertEqual(
            set(describe(WORK / "t")), {".", "mounted", "gone", "gone/mounted", "gone/mounted/file"}
        )
        write(WORK / "s/gone/mounted/new", b"")
        dfs(*self.command, "-x")
        self.assertEqual(sorted(os.listdir("t/gone/mounted")), ["file", "new"])
        run("mount", "--bind", "s/gone", "t/mounted")
        refused("overlap", *self.command, "-x")
