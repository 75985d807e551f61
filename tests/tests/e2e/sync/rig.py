"""Clusters and mounts for the tests of `dfs sync` and `dfs mirror`. DFS names the program.

Where the machine allows it, a test is process 1 of its own mount, network and PID namespaces.
"""

import ctypes
import json
import os
import re
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import cairn_rig
from cairn_rig import await_cluster, await_no_difference, run
from trees import describe, differences

MNT_DETACH = 2
WORK = Path(os.environ["WORK"])
DFS = WORK / "dfs"
ENV = {"PATH": os.environ["PATH"], "HOME": str(WORK), "XDG_CONFIG_HOME": str(WORK / "config")}


def start(*arguments, env=None, prefix=(), **options):
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "errors": "replace"}
    return cairn_rig.start(*prefix, DFS, *arguments, env=ENV | (env or {}), **pipes | options)


def finish(process):
    out, err = process.communicate(timeout=180)
    return subprocess.CompletedProcess(process.args, process.returncode, out, err)


def attempt(*arguments, env=None, prefix=(), check=False, text=True, **options):
    options |= {"text": text, "errors": "replace" if text else None}
    return run(*prefix, DFS, *arguments, env=ENV | (env or {}), check=check, timeout=180, **options)


def dfs(*arguments, check=True, **options):
    return attempt(*arguments, check=check, **options).stdout


def refused(reason, *arguments, **options):
    done = attempt(*arguments, **options)
    assert done.returncode in (1, 2) and reason in done.stderr, done
    return done


def summary(*arguments, **options):
    return json.loads(dfs(*arguments, "--json", **options).splitlines()[-1])


def changes(counts):
    return {
        key: counts[key] for key in ("created", "replaced", "updated", "linked", "deleted") if counts[key]
    }


def until_step(step, sent, *arguments):
    """Starts a command that gets a signal after its `step`-th message. Returns when it has, or has ended."""
    library = WORK / "step.so"
    if not library.exists():
        run("cc", "-shared", "-fPIC", "-Wall", "-Werror", "-o", library, Path(__file__).with_name("step.c"))
    env = {"LD_PRELOAD": str(library), "STEP": str(step), "STEP_SIGNAL": str(int(sent))}
    process = start(*arguments, env=env)
    event = os.waitid(os.P_PID, process.pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)
    return process, event.si_code != os.CLD_EXITED


def resume(process):
    process.send_signal(signal.SIGCONT)
    return finish(process)


def assert_same(expected, top):
    await_no_difference(lambda: differences(expected, describe(top)), top, seconds=20)


class Cluster:
    """A cluster that commands reach as cairn://NAME. `prefix` puts its processes into a namespace."""

    def __init__(self, name, *flags, nodes=1, prefix=()):
        self.name, self.directory, self.prefix = name, WORK / f"cluster-{name}", prefix
        self.flags = ["--port=0", "--http=0", "--s3=0", f"--namenodes={nodes}", f"--datanodes={nodes}"]
        for flag in flags:
            self.flags = [*(it for it in self.flags if it.split("=")[0] != flag.split("=")[0]), flag]
        self.start()

    def start(self):
        arguments = ["up", "--dir", self.directory, *self.flags]
        self.process = start(*arguments, prefix=self.prefix, stderr=None, process_group=0)
        _, self.env = await_cluster(self.process)
        settings = f"namenodes = {json.dumps(self.env['CAIRN_CLUSTER'].split(','))}\n"
        if "--secure" in self.flags:
            files = {"ca": "ca.pem", "certificate": "operator.pem", "key": "operator.key"}
            settings += '[security]\nauth = "tokens"\n'
            settings += "".join(f'{key} = "{self.directory}/security/{it}"\n' for key, it in files.items())
        self.settings = WORK / f"config/cairn/clusters/{self.name}.toml"
        self.settings.parent.mkdir(parents=True, exist_ok=True)
        self.settings.write_text(settings)

    def kill(self):
        roles = [int(path.read_text()) for path in self.directory.glob("pids/*")]
        for pid in [self.process.pid, *roles]:
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                pass
        self.process.wait()

    def url(self, path):
        return f"cairn://{self.name}{path}"

    def dfs(self, *arguments, **options):
        return dfs(*arguments, env=self.env, prefix=self.prefix, **options)

    def spawn(self, *arguments):
        return start(*arguments, env=self.env, prefix=self.prefix)

    def refused(self, reason, *arguments):
        return refused(reason, *arguments, env=self.env, prefix=self.prefix)

    def mount(self, *flags):
        top = Path(tempfile.mkdtemp(prefix=f"mount-{self.name}-", dir=WORK))
        self.mounter = cairn_rig.mount(DFS, top, *flags, env=ENV | self.env, prefix=self.prefix)
        assert self.mounter, "the mount was refused"
        return top

    def snapshots(self, path):
        """Oldest first."""
        return [it["name"] for it in json.loads(self.dfs("snapshot", "ls", "--json", path))]


def detach_inherited_mounts():
    """This namespace's copies would keep the mount processes of other tests from ending."""
    for line in reversed(Path("/proc/self/mounts").read_bytes().splitlines()):
        _, path, kind, *_ = line.split(b" ")
        if kind == b"fuse.cairn":
            path = re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), path)
            ctypes.CDLL(None).umount2(path, MNT_DETACH)


class Case(unittest.TestCase):
    def setUp(self):
        if os.getpid() != 1:
            DFS.symlink_to(os.environ["DFS"])
            # Only root could remove the read-only directories otherwise.
            self.addCleanup(run, "chmod", "-R", "u+rwX", WORK, check=False)
            return
        detach_inherited_mounts()
        run("ip", "link", "set", "lo", "up")
        # Other users must reach the program.
        WORK.chmod(0o755)
        DFS.touch()
        run("mount", "--bind", os.environ["DFS"], DFS)

    def act_as_superuser(self):
        if os.geteuid() != 0:
            self.enterContext(mock.patch.dict(ENV, CAIRN_USER="0"))
