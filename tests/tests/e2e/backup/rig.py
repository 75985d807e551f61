"""A cluster for one case, and a tree with one of everything."""

import json
import os
import random
import re
import shlex
import struct
from pathlib import Path
from subprocess import DEVNULL, PIPE

import boto3
from cairn_rig import await_cluster, eventually, free_port, mount, run, start, stop

DFS, RESTIC, WORK = os.environ["DFS"], os.environ["RESTIC"], Path.cwd()
MANIFEST, ARCHIVE, TAPE = WORK / "manifest.json", WORK / "archive.tar", WORK / "tape"
STORAGE = {"restic": "--restic", "tar": f"--tar {TAPE}"}
# No user logs in, so nothing has to listen there.
ISSUER = "https://127.0.0.1:1"
TAR = "tar --xattrs --xattrs-include=* --acls --numeric-owner --sparse --format=posix"
os.environ.update(
    CAIRN_BACKUP_MOUNTS=str(WORK / "mounts"),
    RESTIC_REPOSITORY=str(WORK / "repository"),
    RESTIC_PASSWORD="secret",
    PATH=f"{Path(RESTIC).parent}:{os.environ['PATH']}",
)
TAPE.mkdir()


class Cluster:
    def __init__(self, name, secure=False):
        """A secure cluster has logins, and allows public buckets."""
        self.directory, self.top = WORK / name, WORK / f"{name}-mount"
        self.http = free_port()
        flags = [
            f"--dir={self.directory}",
            "--port=0",
            f"--http={self.http}",
            "--datanodes=1",
            f"--s3={free_port()}",
        ]
        self.processes = [start(DFS, "up", *flags, *["--secure"] * secure, stdout=PIPE, stderr=DEVNULL)]
        self.env = os.environ | await_cluster(self.processes[0])[1]
        if secure:
            self.reconfigure()
        self.s3 = boto3.client(
            "s3",
            region_name="us-east-1",
            endpoint_url=self.env["AWS_ENDPOINT_URL"],
            verify=self.env.get("AWS_CA_BUNDLE"),
            aws_access_key_id=self.env["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self.env["AWS_SECRET_ACCESS_KEY"],
        )
        self.top.mkdir()
        self.mount = mount(DFS, self.top, "-o", "journal=none", env=self.env)

    def reconfigure(self):
        """Runs the nodes with settings that `dfs up` lacks."""
        self.env |= dict(re.findall(r"(AWS_\w+)=(\S+)", self("token issue root --s3")))
        stop(self.processes.pop())
        config = self.directory / "config/namenode-1.toml"
        text = config.read_text().replace("[gateway]\n", "[gateway]\ns3_anonymous_reads = true\n")
        config.write_text(f'{text}[[security.oidc]]\nissuer = "{ISSUER}"\naudience = "cairn"\n')
        for role in ("namenode", "datanode"):
            self.processes.append(
                start(DFS, role, "--config", config.with_stem(f"{role}-1"), log=WORK / "nodes.log")
            )
        eventually(lambda: self.run("put -f - /probe", input="x", check=False).returncode == 0)

    def run(self, line, **options):
        return run(DFS, *shlex.split(line), env=self.env, errors="replace", **options)

    def __call__(self, line):
        return self.run(line).stdout

    def refused(self, cause, line):
        done = self.run(line, check=False)
        assert done.returncode in (1, 2) and cause in done.stderr, done
        return done

    def jobs(self):
        return {it["job"]: it for it in json.loads(self("backup ls --json"))}

    def snapshots(self, path):
        return sorted(os.listdir(self.top / path / ".snapshot"))

    def ids(self, *users, group):
        """Registers the names in this order."""
        found = {}
        self("touch /probe")
        for name in users:
            self(f"chown --add-names {name} /probe")
            found[name] = json.loads(self("stat --json /probe"))[0]["uid"]
        self(f"chown --add-names :{group} /probe")
        return found | {group: json.loads(self("stat --json /probe"))[0]["gid"]}

    def damage(self, marker):
        """Overwrites these bytes in every replica."""
        count = 0
        for chunk in self.directory.rglob("*.data"):
            if (offset := chunk.read_bytes().find(marker)) >= 0:
                with chunk.open("r+b") as replica:
                    replica.seek(offset)
                    count += replica.write(b"?" * len(marker))
        assert count

    def destroy(self):
        self(f"umount {self.top}")
        for process in self.processes:
            stop(process)
        run("rm", "-r", self.directory)


def acl(user, group):
    entries = [(1, 7, -1), (2, 6, user), (4, 5, -1), (8, 4, group), (16, 7, -1), (32, 0, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def fill(top, ids):
    """The same ids give the same tree, with the same times."""
    rng, ada, bob, team = random.Random(85), ids["ada"], ids["bob"], ids["team"]
    files = {"large": 3 << 20, "empty": 0, "setuid": 9, "deep/private": 10, "sparse": 4}
    files |= {f"many/{index:03}": rng.randrange(9000) for index in range(60)}
    files |= {f"odd/{name}": 5 for name in ["a b\n[*]?", "-n", "ü%20:", os.fsdecode(b"\xff\xfe"), "x" * 255]}
    for name, size in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_bytes(rng.randbytes(size))
    os.truncate(top / "sparse", 5 << 20)
    os.link(top / "large", top / "deep/link")
    (top / "symlink").symlink_to("deep/../missing")
    os.mkfifo(top / "fifo")
    for name, owner in {
        ".": (bob, team),
        "deep/private": (ada, ada),
        "symlink": (bob, 8),
        "setuid": (1234, team),
    }.items():
        os.chown(top / name, *owner, follow_symlinks=False)
    for name, mode in {"deep/private": 0o600, "setuid": 0o6755, ".": 0o751}.items():
        (top / name).chmod(mode)
    os.setxattr(top / "large", "user.origin", b"\0\xff")
    os.setxattr(top, "user.top", b"1")
    os.setxattr(top / "empty", "system.posix_acl_access", acl(bob, team))
    for directory in (top / "deep", top):
        os.setxattr(directory, "system.posix_acl_default", acl(ada, team))
    for path in [top, *top.rglob("*")]:
        os.utime(path, ns=(0, 1_234_567_890_123_456_789), follow_symlinks=False)


def load(dfs, path="data"):
    """Copies a local tree into the cluster."""
    fill(WORK / "original", dfs.ids("ada", "bob", group="team"))
    run("rsync", "-aHAXS", "--numeric-ids", f"{WORK}/original/", dfs.top / path)


def describe_objects(s3):
    def content(reply):
        return {key: value for key, value in reply.items() if key != "ResponseMetadata"}

    listed = s3.list_objects_v2(Bucket="web")["Contents"]
    found = [s3.list_buckets()["Buckets"], listed, content(s3.get_bucket_cors(Bucket="web"))]
    for key in (it["Key"] for it in listed):
        reply = content(s3.get_object(Bucket="web", Key=key, ChecksumMode="ENABLED"))
        found += [
            reply | {"Body": reply["Body"].read()},
            s3.get_object_tagging(Bucket="web", Key=key)["TagSet"],
        ]
    return found


def differences(original, copy):
    flags = ["-aHAXcn", "--numeric-ids", "--delete", "--itemize-changes", "--modify-window=-1"]
    return run("rsync", *flags, f"{original}/", f"{copy}/", errors="replace").stdout
