"""Disks that are image files, and a cluster whose nodes each have one."""

import json
import mmap
import os
import shlex
from pathlib import Path

import boto3
from cairn_rig import await_port, eventually, free_port, mount, run, start, stop

DFS, WORK = os.environ["DFS"], Path.cwd()
SECRET = "the-secret-of-s3"
(WORK / "secret").write_text(SECRET)
(WORK / "secret").chmod(0o600)
(WORK / "fscrypt.conf").write_text(
    json.dumps(
        {
            "source": "raw_key",
            "options": {
                "padding": "32",
                "contents": "AES_256_XTS",
                "filenames": "AES_256_CTS",
                "policy_version": "2",
            },
        }
    )
)
os.environ["FSCRYPT_CONF"] = str(WORK / "fscrypt.conf")


class Disk:
    """An ext4 image with one directory, which has a key of its own if it is encrypted."""

    def __init__(self, name, encrypted=True):
        self.image, self.key, self.top = WORK / f"{name}.img", WORK / f"{name}.key", WORK / name
        self.directory = self.top / "cairn"
        self.top.mkdir()
        run("mkfs.ext4", "-q", "-b4096", "-O", "encrypt,^has_journal", self.image, "400M")
        run("mount", "-o", "loop", self.image, self.top)
        self.directory.mkdir(0o700)
        if encrypted:
            self.key.write_bytes(os.urandom(32))
            run("fscrypt", "setup", "--quiet", self.top)
            run("fscrypt", "encrypt", "--quiet", f"--name={name}", f"--key={self.key}", self.directory)

    def lock(self):
        """Files that are open stay readable, and the command then fails."""
        run("fscrypt", "lock", self.directory, check=False)

    def unlock(self):
        run("fscrypt", "unlock", "--quiet", f"--key={self.key}", self.directory)

    def files(self):
        return {path: path.stat().st_size for path in self.directory.rglob("*")}

    def found(self, markers):
        """The markers that a thief would find."""
        run("sync", "-f", self.top)
        with self.image.open("r+b") as file, mmap.mmap(file.fileno(), 0) as image:
            return {it for it in markers if image.find(it.encode()) >= 0}


class Node:
    def __init__(self, role, settings):
        self.role, self.port = role, free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.config, self.log = WORK / f"{self.port}.toml", WORK / f"{self.port}.log"
        self.settings = {"listen": self.address, "http": "", "reserve": "64 MiB", **settings}

    def spawn(self, *flags):
        self.config.write_text(
            "".join(f"{k} = {json.dumps(v, default=str)}\n" for k, v in self.settings.items())
        )
        self.log.write_text("")
        self.process = start(DFS, self.role, "--config", self.config, *flags, log=self.log)
        return self

    def start(self):
        await_port(self.port, self.spawn().process, self.log)
        return self

    def kill(self):
        stop(self.process)

    def exits_with(self, cause):
        assert self.process.wait(120) != 0 and cause in self.log.read_text(), self.log.read_text()


class Cluster:
    def __init__(self, directory, replication=1):
        self.http, self.hdfs, s3 = (f"127.0.0.1:{free_port()}" for _ in range(3))
        gateway = {"auth": "simple", "s3": s3, "s3_secret_file": WORK / "secret", "hdfs_rpc": self.hdfs}
        settings = {f"gateway.{key}": value for key, value in gateway.items()} | {
            "gateway.hdfs_data": f"127.0.0.1:{free_port()}",
            "cluster.replication": replication,
            "cluster.chunk_size": "1 MiB",
            "cluster.reclaim_grace": "1s",
            "cluster.datanode_dead_after": "5s",
            "cluster.session_ttl": "8s",
        }
        self.namenode = Node("namenode", {"directory": directory, "http": self.http, **settings}).start()
        self.env = os.environ | {"CAIRN_CLUSTER": self.namenode.address}
        self(f"namenode found {self.namenode.address}")
        keys = {"aws_access_key_id": "root", "aws_secret_access_key": SECRET}
        self.s3 = boto3.client("s3", region_name="us-east-1", endpoint_url=f"http://{s3}", **keys)

    def datanode(self, *volumes, **settings):
        """Starts a datanode on a host of its own, and waits until it has registered."""
        node = Node("datanode", {"namenodes": [self.namenode.address], "volumes": volumes, **settings})
        node.settings |= {"host": f"host-{node.port}", "heartbeat_interval": "200ms"}
        node.start()
        eventually(lambda: self.kinds().get(str(volumes[0])), "the datanode has reported")
        return node

    def run(self, line, **options):
        return run(DFS, *shlex.split(line), env=self.env, **options)

    def __call__(self, line, **options):
        return self.run(line, **options).stdout

    def refused(self, cause, line, **options):
        done = self.run(line, check=False, **options)
        assert done.returncode == 1 and cause in done.stderr, done

    def status(self):
        return json.loads(self("admin encryption status --json", check=False))

    def kinds(self):
        return {it["path"]: it["encryption"] for it in self.status()["directories"]}

    def mount(self, name, options):
        """Returns the mount point and the file with its messages."""
        top, log = WORK / name, WORK / f"{name}.log"
        top.mkdir()
        self.mount_process = mount(DFS, top, "-o", options, env=self.env, log=log)
        assert self.mount_process, log.read_text()
        return top, log
