"""Machines that are namespaces, each with its own address, host name, accounts and directories.

There is no systemd. `systemctl` starts the command lines of the units in deploy/, as their user.
"""

import os
import re
import shlex
import signal
import subprocess
import threading
import time
from pathlib import Path

from cairn_rig import REPOSITORY, eventually, run, start

WORK = Path(os.environ["WORK"])
DFS = Path(os.environ["DFS"])
NAMES = ["node1", "node2", "node3", "client", "stranger"]
ADA, BOB = 4001, 4002
BEGAN = time.monotonic()

# Each machine writes to its own copy of the first directories, and starts with empty second ones.
PREPARE = """
for directory in /etc /usr/local/bin; do
  mkdir -p upper$directory scratch$directory
  mount -t overlay overlay $directory -o lowerdir=$directory,upperdir=upper$directory,workdir=scratch$directory
done
for directory in /var/lib /var/log /home /mnt /srv /run; do
  mkdir -p own$directory
  mount --bind own$directory $directory
done
mknod -m 666 fuse c 10 229 && mount --bind fuse /dev/fuse
rm -rf /etc/cairn /etc/systemd/system/cairn-* /usr/local/bin/dfs && touch /usr/local/bin/dfs
mkdir /etc/cairn /srv/1 /srv/2
"""


def step(text):
    print(f"[{time.monotonic() - BEGAN:4.0f} s] {text}", flush=True)


def recipes(guide, heading=""):
    """The lines of each block of shell commands in a guide, from a heading on, without comments."""
    text = (REPOSITORY / "docs/guide" / guide).read_text()
    blocks = re.findall(r"```sh\n(.*?)```", text[text.index(heading) :], re.DOTALL)
    return [[line.split("  #")[0].strip() for line in it.strip().splitlines()] for it in blocks]


def token_in(output):
    return re.search(r"cairn-join-\w+", output).group()


def prepare(**programs):
    """Creates the switch. Machines hide /home and more, so what they install is put below WORK."""
    run("cp", "-r", REPOSITORY / "deploy", WORK)
    for name, program in {"dfs": DFS, **programs}.items():
        (WORK / name).touch()
        run("mount", "--bind", program, WORK / name)
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "switch", "type", "bridge")
    run("ip", "link", "set", "switch", "up")


class Machine:
    def __init__(self, name):
        self.name, self.directory, self.units = name, WORK / name, {}
        self.address = f"10.83.0.{NAMES.index(name) + 1}"
        self.directory.mkdir()
        self.holder = start("unshare", "--mount", "--net", "--uts", "sleep", "infinity")
        eventually(lambda: Path(f"/proc/{self.holder.pid}/comm").read_text() == "sleep\n")
        run("ip", "link", "add", name, "type", "veth", "peer", "eth0", "netns", self.holder.pid)
        run("ip", "link", "set", name, "master", "switch", "up")
        hosts = "".join(f"10.83.0.{number} {it}\n" for number, it in enumerate(NAMES, 1))
        self.root(f"""
            cd {self.directory}
            {PREPARE}
            hostname {name}
            printf '127.0.0.1 localhost\n{hosts}' >/etc/hosts
            ip address add {self.address}/24 dev eth0 && ip link set eth0 up && ip link set lo up
            useradd -m -u {ADA} ada && useradd -m -u {BOB} bob
            {WORK}/deploy/package/create-user
        """)

    def install(self, program="dfs"):
        """Running processes keep the program that they have, as after an upgrade of the package."""
        self.root(f"mount --bind {WORK / program} /usr/local/bin/dfs")

    def command(self, user, *words):
        enter = ["nsenter", f"--target={self.holder.pid}", "--mount", "--net", "--uts"]
        become = ["setpriv", "--reuid", user, "--regid", user, "--init-groups"]
        home = "/var/lib" if user in ("root", "cairn") else f"/home/{user}"
        variables = [f"HOME={home}", f"USER={user}", "PATH=/usr/local/bin:/usr/bin:/usr/sbin"]
        # In a PID namespace, a mount has no journal by default.
        variables.append(f"CAIRN_JOURNAL={home}")
        return [*enter, *become, "env", "-i", f"--chdir={home}", *variables, *words]

    def shell(self, user, script, **options):
        return run(*self.command(user, "bash", "-eo", "pipefail", "-c", script), **options)

    def root(self, script, **options):
        return self.shell("root", script, **options).stdout

    def ada(self, script, **options):
        return self.shell("ada", script, **options).stdout

    def succeeds(self, script, user="root"):
        return self.shell(user, script, check=False).returncode == 0

    def refuses(self, user, script, cause, **options):
        done = self.shell(user, script, check=False, **options)
        assert done.returncode != 0 and cause in done.stderr, f"{script}\n{done.stdout}\n{done.stderr}"

    def type(self, lines, token=""):
        """Types a guide's commands as the user ada, who may use sudo. Returns their output."""
        output = ""
        for line in lines:
            if match := re.fullmatch(r"sudo systemctl (enable --now|restart) (.*)", line):
                self.restart(*match.group(2).split())
            elif "sudo " in line:
                output += self.root(f'sudo() {{ "$@"; }}; USER=ada; {line}', input=token + "\n")
            else:
                output += self.ada(line)
        return output

    def restart(self, *units):
        for unit in units:
            self.stop(unit)
        is_joined = self.succeeds("test -e /var/lib/cairn-machine/state.toml")
        wanted = ["cairn-agent"] * (is_joined and "cairn-agent" not in self.units)
        for unit in dict.fromkeys([*wanted, *units]):
            text = (REPOSITORY / f"deploy/systemd/{unit}.service").read_text()
            for check in re.findall(r"^ExecStartPre=(.*)", text, re.MULTILINE):
                self.shell("cairn", check)
            line = re.search(r"^ExecStart=(.*)", text, re.MULTILINE).group(1)
            self.units[unit] = start(*self.command("cairn", *shlex.split(line)), log=self.log(unit))

    def stop(self, unit, number=signal.SIGTERM):
        if process := self.units.pop(unit, None):
            process.send_signal(number)
            process.wait(60)

    def power_off(self):
        for unit in list(self.units):
            self.stop(unit, signal.SIGKILL)

    def log(self, unit):
        return self.directory / f"{unit}.log"

    def await_ready(self, *ports):
        for port in ports:
            probe = f"curl -fs http://localhost:{port}/readyz/node"
            eventually(lambda probe=probe: self.succeeds(probe), f"port {port} of {self.name} is ready")

    def drop(self, match):
        """A firewall drops the incoming packets that match."""
        self.root(f"nft 'table ip t {{ chain c {{ type filter hook input priority 0; {match} drop; }}; }}'")

    def drop_nothing(self):
        self.root("nft delete table ip t")


LOAD = """
import os, select, sys
log, count = open("log", "a"), 0
while not select.select([sys.stdin], [], [], 0.05)[0]:
    with open(f"{count}.new", "w") as file:
        file.write(str(count) * 1000)
        file.flush()
        os.fsync(file.fileno())
    os.rename(f"{count}.new", str(count))
    assert open(str(count // 2)).read() == str(count // 2) * 1000
    print(count, file=log, flush=True)
    count += 1
log.close()
print(count)
"""


class Load:
    """Writes, syncs, renames and reads on a mount, and keeps one file open throughout."""

    def __init__(self, machine, user, directory):
        machine.shell(user, f"mkdir {directory}")
        command = machine.command(user, "env", f"--chdir={directory}", "python3", "-c", LOAD)
        self.process = start(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def finish(self, machine, path):
        """Fails if any call has failed. Compares the files through another machine."""
        output, _ = self.process.communicate("\n", timeout=300)
        assert self.process.returncode == 0, "a call on the mount has failed"
        count = int(output)
        assert count > 10
        expected = "".join(f"{it}\n" for it in range(count))
        eventually(lambda: machine.root(f"dfs cat {path}/log") == expected, "the open file is complete")
        assert machine.root(f"dfs cat {path}/{count - 1}") == str(count - 1) * 1000
        return count


class Repeated(threading.Thread):
    """Runs a script again and again, and remembers every failure."""

    def __init__(self, machine, user, script):
        super().__init__(daemon=True)
        self.attempt = lambda: machine.shell(user, script, check=False)
        self.failures, self.stopping = [], threading.Event()
        self.start()

    def run(self):
        while not self.stopping.wait(0.5):
            if (done := self.attempt()).returncode != 0:
                self.failures.append(done.stderr)

    def finish(self):
        self.stopping.set()
        self.join()
        assert not self.failures, self.failures
