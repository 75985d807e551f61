"""A cluster with default settings and a mount. Each machine has an ext4 image of its own."""

import fcntl
import os
import signal
import struct
from contextlib import suppress
from pathlib import Path

from cairn_rig import eventually, is_mounted, run, start, stop, unmount

DFS = os.environ["DFS"]
NAMENODES = "127.0.0.1:9000,127.0.0.1:9001,127.0.0.1:9002"
EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
GATEWAY = '[gateway]\nauth = "simple"\nhdfs_rpc = "127.0.0.1:8020"\nhdfs_data = "127.0.0.1:9867"\n'


def dfs(*arguments, **options):
    return run(DFS, *arguments, **options)


def freeze_tree(pid):
    """Stops a process and its descendants, and returns their ids."""
    pids = []
    with suppress(ProcessLookupError, FileNotFoundError):
        os.kill(pid, signal.SIGSTOP)
        pids.append(pid)
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            pids += freeze_tree(int(child))
    return pids


def kill_trees(processes):
    for pid in [pid for it in processes if it.poll() is None for pid in freeze_tree(it.pid)]:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


class Machine:
    def __init__(self, directory, *command):
        self.directory, self.image = directory, directory.with_suffix(".img")
        self.command, self.process = command, None
        directory.mkdir()
        run("truncate", "-s", "20G", self.image)
        run("mkfs.ext4", "-q", self.image)

    def power_on(self):
        if not self.process:
            run("mount", "-o", "loop,noinit_itable", self.image, self.directory)
            self.process = start(*self.command, log=self.directory.with_suffix(".log"))

    def drop_writes(self):
        """Shuts down the file system of the image, and no other, without flushing its log."""
        descriptor = os.open(self.directory, os.O_RDONLY)
        device = os.fstat(descriptor).st_dev
        backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
        assert self.image.samefile(backing.read_text().strip())
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        os.close(descriptor)

    def power_off(self):
        stop(self.process)
        self.process = None
        eventually(lambda: run("umount", self.directory, check=False).returncode == 0, "the image is free")


class Room:
    def __init__(self, work, datanode_prefix=()):
        os.environ.update(CAIRN_CLUSTER=NAMENODES, HOME=str(work))
        self.work, self.mount, self.nodes = work, work / "m", []
        self.mount.mkdir(parents=True)
        (work / "gateway.toml").write_text(f'directory = "{work}/namenode-0/state"\n{GATEWAY}')
        for index in range(3):
            peers = f"--namenodes={NAMENODES}"
            gateway = ["--http="] if index else ["--http=127.0.0.1:9870", f"--config={work}/gateway.toml"]
            disk, listen = work / f"namenode-{index}", f"--listen=127.0.0.1:{9000 + index}"
            self.nodes.append(Machine(disk, DFS, "namenode", f"--dir={disk}/state", listen, peers, *gateway))
            disk, listen = work / f"datanode-{index}", f"--listen=127.0.0.1:{9100 + index}"
            command = [DFS, "datanode", f"--volume={disk}/volume", listen, peers, "--http="]
            # On the client's host, short-circuit reads would keep the image in use.
            command = ["env", f"CAIRN_DATANODE_HOST={disk.name}", *command]
            self.nodes.append(Machine(disk, *datanode_prefix, *command))
        disk = work / "client"
        self.client = Machine(disk, DFS, "mount", "-f", "-o", f"allow_other,journal={disk}", self.mount)
        for node in self.nodes:
            node.power_on()
        eventually(lambda: dfs("namenode", "found", "127.0.0.1:9000", check=False).returncode == 0)
        self.power_on()
        self.await_safety()

    def power_on(self):
        for machine in [*self.nodes, self.client]:
            machine.power_on()
        eventually(lambda: is_mounted(self.mount), "the mount is back")

    def await_safety(self):
        eventually(lambda: dfs("status", check=False).stdout.startswith("All data is safe"), "all is safe")

    def cut(self, programs=None):
        """Cuts the power of the nodes. With `programs`, also that of the client, on which they run."""
        machines = self.nodes if programs is None else [*self.nodes, self.client]
        for machine in machines:
            assert machine.process.poll() is None, f"{machine.directory.name} has ended by itself"
            machine.process.send_signal(signal.SIGSTOP)
        for machine in machines:
            machine.drop_writes()
        kill_trees(programs or [])
        for machine in machines:
            machine.power_off()
        if programs is not None:
            unmount(self.mount)
