"""Seeded drills: runs that fail in many ways, and random damage to what is stored. DFS_SEED varies them."""

import os
import random
import re
import shutil
import time
from collections import Counter
from pathlib import Path
from subprocess import DEVNULL

from cairn_rig import eventually, run, start
from rig import DFS, RESTIC, STORAGE, TAPE, WORK, Cluster, describe_objects, differences, load

SEED = int(os.environ.get("DFS_SEED", "98"))
REPOSITORY = WORK / "repository"


def children(pid):
    found = []
    for task in Path(f"/proc/{pid}/task").glob("*/children"):
        try:
            found += map(int, task.read_text().split())
        except OSError:
            continue
    return found


def find_program(pid, name):
    for child in children(pid):
        try:
            if Path(f"/proc/{child}/comm").read_text().strip() == name:
                return child
        except OSError:
            continue
    return None


class Drill:
    def __init__(self, program):
        self.program, self.storage, self.rng = program, STORAGE[program], random.Random(SEED)
        self.dfs, self.local = Cluster("source"), WORK / "local"
        self.target = {"tar": TAPE, "restic": REPOSITORY}[program]
        self.target.mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "-o", "size=1G", "tmpfs", self.target)
        if program == "restic":
            run(RESTIC, "init")
        self.local.mkdir()
        self.dfs.s3.create_bucket(Bucket="web")
        cors = {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
        self.dfs.s3.put_bucket_cors(Bucket="web", CORSConfiguration=cors)
        # How long an undisturbed run takes. It only spreads the kills over a run.
        self.seconds = 1

    def change(self):
        """Changes the local tree, copies it into the cluster, and puts an object."""
        rng = self.rng
        for _ in range(6):
            file = self.local / f"d{rng.randrange(4)}/f{rng.randrange(8)}"
            file.parent.mkdir(exist_ok=True)
            match rng.randrange(6) if file.exists() else 0:
                case 0 | 1:
                    file.write_bytes(rng.randbytes(rng.choice([0, 90, 5000, 400_000])))
                case 2:
                    file.unlink()
                case 3:
                    os.chown(file, rng.randrange(1000, 1004), rng.randrange(1000, 1004))
                    file.chmod(rng.choice([0o600, 0o644, 0o4755]))
                case 4:
                    os.setxattr(file, "user.mark", rng.randbytes(4))
                case 5:
                    os.link(file, self.local / f"link{rng.randrange(1 << 30)}")
        flags = ["-aHAXc", "--numeric-ids", "--delete", "--modify-window=-1"]
        run("rsync", *flags, f"{self.local}/", self.dfs.top / "data")
        key, mark = f"k{rng.randrange(3)}/o{rng.randrange(2)}", str(rng.random())
        self.dfs.s3.put_object(Bucket="web", Key=key, Body=mark.encode(), Metadata={"m": mark}, Tagging="k=v")

    def back_up(self, fault):
        dfs, line = self.dfs, f"backup run all / {self.storage}"
        if fault == "none":
            began = time.monotonic()
            dfs(line)
            self.seconds = time.monotonic() - began
        elif fault == "fill":
            free = shutil.disk_usage(self.target).free - self.rng.choice([0, 8192, 200_000])
            run("fallocate", "-l", free, self.target / "filler")
            dfs.run(line, check=False)
            (self.target / "filler").unlink()
        elif fault == "damage":
            marker = self.rng.randbytes(16).hex()
            dfs.run("put --sync - /damaged", input=marker * 9000)
            dfs.damage(marker.encode())
            dfs.refused("/damaged: Input/output error", line)
            dfs("rm --skip-trash /damaged")
        else:
            command = start(DFS, *line.split(), env=dfs.env, stdin=DEVNULL, stdout=DEVNULL, stderr=DEVNULL)
            time.sleep(self.rng.random() * self.seconds)
            if fault == "kill the command":
                command.kill()
            while command.poll() is None and not (victim := find_program(command.pid, self.program)):
                time.sleep(0.001)
            if fault == "kill the program" and command.poll() is None:
                run("kill", "-9", victim, check=False)
            command.wait()
        if self.program == "restic":
            # A killed restic leaves its lock.
            eventually(
                lambda: (
                    run(RESTIC, "unlock")
                    and run(RESTIC, "forget", "--keep-last=2", check=False).returncode == 0
                )
            )

    def check(self, name, tree, objects):
        empty = Cluster("empty")
        empty(f"backup restore all / {self.storage} --from {name}")
        assert differences(tree, empty.top / "data") == ""
        assert describe_objects(empty.s3) == objects
        empty.destroy()
        empty.top.rmdir()


def drill(program, count):
    """After every run, the newest confirmed backup is restored into an empty cluster."""
    site, faults = Drill(program), ["none", "kill the command", "kill the program", "fill", "damage"]
    # By the name of each run: a local copy of its tree, and its objects.
    instants, outcomes = {}, Counter()
    for number in range(int(count)):
        fault = faults[number] if number < len(faults) else site.rng.choice(faults)
        site.change()
        run("cp", "-a", site.local, WORK / f"instant{number}")
        instants[time.time()] = WORK / f"instant{number}", describe_objects(site.dfs.s3)
        site.back_up(fault)
        job = site.dfs.jobs()["all"]
        assert job["confirmed"]
        began = max(it for it in instants if it * 1000 <= job["last_backup_ms"] + 1)
        outcomes[fault, "newest" if began == max(instants) else "earlier"] += 1
        site.check(job["last_backup"], *instants[began])
        for old in sorted(TAPE.glob("*.tar*"))[:-2]:
            if job["last_backup"] not in old.name:
                old.unlink()
    print(f"seed {SEED}: {sorted(outcomes.items())}")
    assert outcomes["damage", "newest"] == 0 and outcomes["none", "earlier"] == 0


def harm(rng, data):
    """Returns the bytes with a flipped bit, a zeroed or a random block, or without their end."""
    at, kind = rng.randrange(len(data)), rng.randrange(7)
    if kind == 0:
        return data[:at]
    length = len(data[at : at + rng.choice([1, 512, 4096])])
    block = [bytes([data[at] ^ 1 << rng.randrange(8)]), bytes(length), rng.randbytes(length)][kind % 3]
    return data[:at] + block + data[at + len(block) :]


def damage(program, count):
    """Each difference between the original and a restored tree is a name that the restore has reported."""
    dfs, rng, outcomes = Cluster("cluster"), random.Random(SEED), Counter()
    load(dfs)
    for tree in (WORK / "original", dfs.top / "data"):
        # A large file would take nearly all of the damage.
        os.truncate(tree / "large", 50_000)
        os.utime(tree / "large", ns=(0, 0))
    dfs.env["RESTIC_CACHE_DIR"] = str(WORK / "cache")
    if program == "restic":
        run(RESTIC, "init")
    dfs(f"backup run job /data {STORAGE[program]}")
    stored = sorted(it for it in {"tar": TAPE, "restic": REPOSITORY}[program].rglob("*") if it.is_file())
    for number in range(int(count)):
        [file] = rng.choices(stored, [it.stat().st_size ** 0.5 for it in stored])
        intact = file.read_bytes()
        file.write_bytes(harm(rng, intact))
        shutil.rmtree(WORK / "cache", ignore_errors=True)
        done = dfs.run(f"backup restore job /r{number} {STORAGE[program]}", check=False)
        file.write_bytes(intact)
        if not (dfs.top / f"r{number}").exists():
            assert done.returncode == 1 and re.search(
                "the index|restic exited|no complete backup|no file", done.stderr
            ), done
            outcomes["refused"] += 1
            continue
        changes = differences(WORK / "original", dfs.top / f"r{number}").splitlines()
        assert all(it[1:11] == "f+++++++++" for it in changes), changes
        named = re.findall(rf"/r{number}/(.*): not restored", done.stderr)
        assert (len(named), done.returncode) == (len(changes), int(bool(changes))), (done, changes)
        assert all(it[12:].split(" => ")[0] in named for it in changes if "odd/" not in it), (named, changes)
        outcomes["named" if changes else "harmless"] += 1
    print(f"seed {SEED}: {sorted(outcomes.items())}")
    assert outcomes["named"] > 0
