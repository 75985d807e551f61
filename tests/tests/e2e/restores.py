"""Restores what was removed among the work of real programs. Runs in the root of a mount.

Arguments: the function to run, then the command line of dfs. DFS_SEED chooses another seed.
"""

import json
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path

from cairn_rig import await_no_difference

SEED = int(os.environ.get("DFS_SEED", "1"))
dice = random.Random(SEED)

SQL = """
import sqlite3, sys
db = sqlite3.connect(sys.argv[1] + ".db", isolation_level=None)
db.execute("pragma journal_mode = " + sys.argv[1])
db.execute("create table if not exists t(a)")
assert db.execute("select count(*) from t").fetchone() == (int(sys.argv[2]),)
assert db.execute("pragma integrity_check").fetchone() == ("ok",)
db.execute("insert into t values (randomblob(3000))")
db.close()
"""

EDITOR = """
import os, pathlib, sys
name, text = sys.argv[1:]
pathlib.Path(name + ".swp").write_text(text)
pathlib.Path(name + ".new").write_text(text)
os.rename(name + ".new", name)
os.remove(name + ".swp")
"""


def run(*command, status=0, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == status, (f"seed {SEED}", command, done.stdout, done.stderr)
    return done.stderr if status else done.stdout


def dfs(*arguments, **options):
    return run(*sys.argv[2:], *arguments, **options)


def copy_of(top):
    paths = [top, *top.rglob("*")] if top.exists() else []
    return {
        (str(p.relative_to(top)), p.stat().st_mode, p.is_file() and (p.stat().st_mtime_ns, p.read_bytes()))
        for p in paths
    }


def expect(top, copy, what):
    """The mount learns of a restore from the change feed, a moment later."""

    def differing():
        return sorted(name for name, _, _ in copy_of(top) ^ copy)

    await_no_difference(differing, f"seed {SEED}: {what}", seconds=10)


class Project:
    def __init__(self, name):
        self.top = Path(name, "project")
        (self.top / "data").mkdir(parents=True)
        (self.top / "text").mkdir()
        self.rows = {"delete": 0, "wal": 0}
        self.git("init", "--template=")

    def git(self, *arguments):
        run("git", "-c", "user.name=test", "-c", "user.email=test@localhost", *arguments, cwd=self.top)

    def work(self):
        for program in dice.sample(["git", "delete", "wal", "editor", "editor"], 5):
            if program == "git":
                self.git("add", "text")
                self.git("commit", "--allow-empty", "-m", "work")
                self.git("status")
            elif program == "editor":
                run(
                    sys.executable,
                    "-c",
                    EDITOR,
                    dice.choice("abc"),
                    str(dice.random()),
                    cwd=self.top / "text",
                )
            else:
                run(sys.executable, "-c", SQL, program, str(self.rows[program]), cwd=self.top / "data")
                self.rows[program] += 1

    def remove_something(self):
        trees = [self.top / name for name in ["", "data", "text", ".git"]]
        files = sorted([*self.top.glob("data/*"), *self.top.glob("text/*"), self.top / ".git/HEAD"])
        victim = dice.choice(dice.choice([trees, trees, files]))
        how = dice.choice(["rm", "rm", "find", "dfs"])
        if how == "rm":
            run("rm", "-rf", victim)
        elif how == "find":
            run("find", victim, "-delete")
        else:
            dfs("rm", "-r", f"/{victim}")
        expect(victim, set(), how)
        return victim


def from_the_trash():
    project = Project("t")
    ways = ["path", "parent", "since", "deleted-by", "id", "to", "mount", "pattern"]
    for way in dice.sample(ways, len(ways)):
        project.work()
        copy = copy_of(project.top)
        victim = project.remove_something()
        path = f"/{victim}"
        entries = json.loads(dfs("trash", "ls", "--json", path))
        arguments = {
            "path": [path],
            "parent": ["/t"],
            "since": ["--since", "2h", "/t"],
            "deleted-by": ["--deleted-by", str(os.getuid()), "/t"],
            "id": ["--id", str(max(it["id"] for it in entries if it["path"] == path)), path],
            "to": ["--to", "/elsewhere", path],
            "mount": [victim.absolute()],
            "pattern": [path[:-1] + "?"],
        }[way]
        planned = dfs("trash", "restore", "--dry-run", *arguments)
        dfs("stat", path, status=1)
        restored = dfs("trash", "restore", "-v", *arguments)
        assert planned.replace("would restore", "restored").replace("would be ", "") == restored
        assert dfs("trash", "restore", *arguments).startswith("0 entries restored, "), way
        if way == "to":
            dfs("mv", "/elsewhere", path)
        expect(project.top, copy, (way, victim))
    project.work()
    project.git("fsck", "--strict")


def from_a_snapshot():
    project = Project("s")
    dfs("--user", "0", "snapshot", "allow", "/s")
    for way in dice.sample(["all", "path", "delete", "to"], 4):
        project.work()
        copy, rows = copy_of(project.top), dict(project.rows)
        dfs("snapshot", "create", "/s", way)
        if way == "delete":
            project.work()
            project.rows = rows
        victim = project.remove_something()
        below = victim.relative_to("s")
        arguments = {
            "all": [],
            "path": [below],
            "delete": ["--delete"],
            "to": [below, "--to", "/elsewhere"],
        }[way]
        dfs("snapshot", "restore", "--dry-run", "/s", way, *arguments)
        dfs("stat", f"/{victim}", status=1)
        for _ in range(2):
            dfs("snapshot", "restore", "/s", way, *arguments)
        if way == "to":
            dfs("mv", "/elsewhere", f"/{victim}")
        expect(project.top, copy, (way, victim))
    project.work()
    project.git("fsck", "--strict")


def known_paths():
    dfs("mkdir", "/data")
    dfs("ln", "-s", "/data", "/link")
    dfs("put", "-", "/data/a.txt", input="text")
    for known in [Path("data/a.txt").absolute(), "data/a.txt", "/link/a.txt", "/link", "/link/*.{txt,csv}"]:
        dfs("rm", "/data/a.txt")
        assert "/data/a.txt" in dfs("trash", "ls", known)
        assert "such as /data/a.txt" in dfs("trash", "purge", known, status=1)
        assert dfs("trash", "restore", "-v", known).startswith("restored /data/a.txt\n1 entry restored")
    dfs("rm", "/data/a.txt")
    dfs("mv", "/data", "/renamed")
    assert "as /renamed/a.txt" in dfs("trash", "restore", "/data/a.txt", status=1)
    assert "none has that time" in dfs("trash", "restore", "--deleted-by", "4242", "/renamed", status=1)
    assert "/renamed/a.txt" in dfs("trash", "ls", "--name", "A.T")


def mount_details():
    top = Path("own")
    top.mkdir()
    for name in "abc":
        (top / name).write_text(name)
    shutil.rmtree(top)
    assert "removed themselves" in dfs("trash", "restore", "/", status=1)
    dfs("trash", "restore", "/own")
    assert dfs("cat", "/own/*") == "abc"
    if os.getuid() == 0:
        run("sh", "-c", "mkdir -m 777 team && touch team/a team/b team/c")
        run("mv", "-f", "team/a", "team/b", user=4001)
        run("rm", "-f", "team/c", user=4001)
        entries = json.loads(dfs("trash", "ls", "--json", "--deleted-by", "4001", "/team"))
        assert [it["path"] for it in entries] == ["/team/b", "/team/c"]
        dfs("--user", "4001", "trash", "restore", "/team/c")


globals()[sys.argv[1]]()
