"""Runs real programs on a mount under random faults, and keeps its own record of what succeeded.

SEED chooses the faults, their delays and the data. The processes' own timing still varies.
"""

import os
import re
import shutil
import signal
import threading
import time
import unittest
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random

from cairn_rig import eventually, run, stop
from jobs import GIT, Job
from network import NetworkRig
from rig import DFS

SEED = os.environ.get("SEED", "64")
SESSION_SECONDS = 5
FAULTS = ("kill", "cut", "kill_in_replay", "revoke", "intrude_on_dead", "intrude_on_frozen")
KINDS = ("mv", "tar", "rsync", "git", "save")


class Cases(NetworkRig):
    def prepare(self, *flags):
        self.random, self.numbers, self.seen = Random(SEED), count(), Counter()
        # By path: what a job was promised; what the second client created; what it removed.
        self.promised, self.theirs, self.consumed = {}, set(), set()
        self.jobs, self.appended, self.problems = {}, [], []
        self.replays, self.ending = True, threading.Event()
        self.up("--secure")
        self.dfs("admin", "settings", f"session_ttl={SESSION_SECONDS}s")
        self.dfs("mkdir", "-m", "777", "/drill")
        self.hold()
        self.issue_token()
        self.flags = (self.holder_flag, f"--token-file={self.token}", *flags)
        self.mount("-owsync", at=self.other)
        self.restart()
        self.shell("touch top/drill/lock top/drill/log; sync top")

    def issue_token(self):
        self.token = self.work / "token"
        self.token.touch(0o600)
        self.token.write_text(self.dfs("token", "issue", 4321))

    def restart(self):
        secret = self.token.read_bytes().strip()
        self.assertFalse(any(secret in it.read_bytes() for it in self.journals.glob("*/*.log")))
        self.seen["restarts with pending changes"] += "waiting" in self.dfs("mount", "--pending")
        if not self.replays:
            shutil.rmtree(self.journals)
        self.process = self.mount(*self.flags)

    def pause(self, most):
        time.sleep(self.random.uniform(0.1, 1) * most)

    def crash_in_outage(self):
        with self.outage():
            self.pause(0.6)
            stop(self.process)
        self.ending.set()

    def kill(self):
        stop(self.process)
        self.restart()

    def cut(self):
        with self.outage():
            self.pause(2)

    def kill_in_replay(self):
        self.crash_in_outage()
        successor = self.spawn(DFS, "mount", self.top, "-f", "--takeover", *self.flags)
        for _ in range(1000):
            if f" {successor.pid} " in Path("/proc/locks").read_text():
                break
            time.sleep(0.001)
        self.pause(0.03)
        stop(successor)
        self.restart()

    def revoke(self):
        self.dfs("token", "revoke", "--user", 4321)
        self.pause(0.5)
        self.ending.set()
        stop(self.process)
        self.issue_token()
        self.restart()

    def intrude_on_dead(self):
        self.crash_in_outage()
        self.intrude()
        self.restart()

    def intrude_on_frozen(self):
        with self.outage():
            self.pause(0.6)
            self.process.send_signal(signal.SIGSTOP)
        self.ending.set()
        self.intrude()
        self.process.send_signal(signal.SIGCONT)

    def intrude(self):
        """Reads the newest files. It takes some names that are free, and consumes some files."""
        for path, content in list(self.promised.items())[-40:]:
            if path in self.consumed or path in self.theirs or "/git" in path:
                continue
            found, acts = self.read(path), self.random.random() < 0.3
            if found == content and acts:
                (self.other / path).unlink()
                self.consumed.add(path)
            elif found is None and acts:
                taken = path if (self.other / path).parent.exists() else str(Path(path).parent)
                with suppress(FileExistsError, FileNotFoundError, NotADirectoryError):
                    with (self.other / taken).open("xb") as file:
                        file.write(b"theirs")
                    self.theirs.add(taken)

    def read(self, path):
        """Reads a closed file through the second mount. A saved one may have an earlier version."""
        try:
            found = (self.other / path).read_bytes()
        except FileNotFoundError, NotADirectoryError:
            return None
        self.seen["reads"] += 1
        versions = self.jobs[str(Path(path).parent)].files.values() if path.endswith("saved") else []
        if found not in (self.promised[path], *versions):
            self.problems.append(f"a reader saw {len(found)} bytes of {path}")
        return found

    def repeat(self, kind, directory):
        while not self.ending.is_set():
            name = f"{directory}/{kind}{next(self.numbers)}"
            job = self.jobs[name] = Job(Random(SEED + name), self.work / "local" / name, self.top / name)
            promised = getattr(job, kind)()
            self.promised.update({f"{name}/{file}": content for file, content in promised.items()})
            self.seen[kind] += bool(promised)
            time.sleep(0.02)

    def append_under_lock(self, mount):
        """Marks the lock as held on the local disk, and leaves `overlap` there if it already is."""
        while not self.ending.is_set():
            number = next(self.numbers)
            inside = "mkdir held || touch overlap; sleep 0.2; rm -rf held"
            append = f"echo {number} | dd of={mount}/drill/log oflag=append conv=notrunc"
            if (
                self.shell(
                    f"flock -w 1 {mount}/drill/lock sh -c '{inside}; {append}'", check=False
                ).returncode
                == 0
            ):
                self.appended.append(str(number))

    def run_round(self, index, fault):
        directory = f"drill/{index}"
        self.shell(f"mkdir top/{directory}; touch top/{directory}/first; sync top/{directory}/first")
        self.ending.clear()
        with ThreadPoolExecutor(7) as pool:
            work = [pool.submit(self.repeat, kind, directory) for kind in KINDS]
            work += [pool.submit(self.append_under_lock, mount) for mount in ("top", "other")]
            self.pause(0.6)
            began = time.monotonic()
            try:
                getattr(self, fault)()
            except BaseException:
                self.tearDown()
                raise
            finally:
                self.ending.set()
            may_have_expired = time.monotonic() - began > SESSION_SECONDS / 2
            for it in work:
                it.result()
        if (self.work / "overlap").exists() and not may_have_expired:
            self.problems.append(f"two programs held the lock in round {index}")
        (self.work / "overlap").unlink(missing_ok=True)
        self.shell("rm -rf local; sync top || sync top")
        self.seen[fault] += 1

    def verify(self):
        """Compares the record with a copy that no mount has seen."""
        copy = self.work / "copy"
        copy.mkdir()
        self.dfs("get", "/drill", copy)
        reports = "".join(it.read_text() for it in self.journals.glob("*/report.txt"))
        if "<inode " in reports:
            # A report has a directory's number if the cluster did not give its path in time.
            listing = self.shell(r"find other/drill -type d -printf '%i /drill/%P\n'").stdout
            paths = dict(line.split(" ", 1) for line in listing.splitlines())
            reports = re.sub(r"<inode (\d+)>", lambda it: paths.get(it[1], it[0]), reports)
        for path, content in self.promised.items():
            file = copy / path
            renamed = [*file.parent.glob(f"{file.name}.recovered-*")]
            renamed += file.parents[1].glob(f"{file.parent.name}.recovered-*/{file.name}")
            found = [it for it in (file, *renamed) if it.is_file() and it.read_bytes() == content]
            if not found and f'to "/{path}"' in reports:
                # The file has kept its temporary name.
                found = [it for it in file.parent.glob("*") if it.read_bytes() == content][:1]
            if len(found) != (path not in self.consumed):
                self.problems.append(f"{path} exists {len(found)} times")
            for name in (part for it in found for part in it.parts if ".recovered-" in part):
                self.seen["recovery names"] += 1
                self.assertIn(name, reports)
        self.problems += [
            f"{it} was overwritten" for it in self.theirs if (copy / it).read_bytes() != b"theirs"
        ]
        for name, job in self.jobs.items():
            if "/git" in name and f"{name}/f0" in self.promised and not re.search(rf"/{name}\b", reports):
                script = f'cd "$0" && {GIT} fsck --strict && {GIT} diff --exit-code HEAD'
                if run("sh", "-c", script, copy / name, check=False).returncode:
                    self.problems.append(f"{name} is damaged")
            if (copy / name / "_SUCCESS").exists() and f"{name}/f0" not in self.promised:
                self.assertEqual({it: (copy / name / it).read_bytes() for it in job.files}, job.files)
        lines = Counter((copy / "drill/log").read_text().split())
        self.problems += [
            f"line {it} exists {lines[it]} times" for it in {*self.appended, *lines} if lines[it] != 1
        ]
        print(f"seed {SEED}: {len(self.promised)} files, {len(self.appended)} lines, {dict(self.seen)}")
        shutil.rmtree(copy)
        return self.problems

    def drill(self, rounds, *flags):
        self.prepare(*flags)
        faults = (FAULTS * rounds)[:rounds]
        for index, fault in enumerate(self.random.sample(faults, rounds)):
            self.run_round(index, fault)
        self.assertEqual(self.verify(), [])
        self.assertTrue(self.promised)

    def test_twelve_faults_with_a_journal(self):
        self.drill(12)

    def test_six_faults_without_a_journal(self):
        self.drill(6, "-ojournal=none")

    def test_two_hundred_faults(self):
        self.drill(200)
        self.assertTrue(all(self.seen[it] for it in (*KINDS, "reads", "recovery names")))

    def lose_journal(self):
        self.crash_in_outage()
        self.restart()

    def test_the_drill_fails_without_the_replay(self):
        self.prepare()
        self.replays, rounds = False, count()

        def finds_a_loss():
            self.run_round(next(rounds), "lose_journal")
            return any("exists 0 times" in it for it in self.verify())

        eventually(finds_a_loss, "a loss is found", seconds=600)


if __name__ == "__main__":
    unittest.main()
