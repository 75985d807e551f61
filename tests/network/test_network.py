"""Machines that answer but do no work: three with a namenode and a datanode each, and clients.

The nodes keep their default listeners. Machine N has the addresses 10.9.0.N and fd00::N.
"""

import json
import os
import re
import resource
import socket
import subprocess
import unittest
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from cairn_rig import eventually, is_mounted, run, running, start, stop, unmount

DFS, WORK = os.environ["DFS"], Path(os.environ["WORK"])
# The third machine advertises only IPv6.
HOSTS = {1: "10.9.0.1", 2: "10.9.0.2", 3: "[fd00::3]"}
NAMENODES = [f"{host}:9000" for host in HOSTS.values()]
CLIENT = 7
# The leader sees the address of its own family.
AT_CLIENT = r"at (10\.9\.0\.7|\[?fd00::7\]?)\)"
nodes = {}


def dfs(*arguments, **options):
    return run(DFS, *arguments, **options)


def verdict():
    return re.sub(r" The cluster is open[^.]*\.", "", dfs("status", check=False).stdout.partition("\n")[0])


def await_safety():
    eventually(
        lambda: (it := verdict()).startswith("All data is safe") and it.count(". ") == 0, "all is safe"
    )


def get(path):
    return build_opener(ProxyHandler({})).open(f"http://10.9.0.1:9870{path}").read().decode()


def on(machine):
    return ["nsenter", f"--net={WORK}/net{machine}"]


def add_machine(number):
    (WORK / f"net{number}").touch()
    run("unshare", f"--net={WORK}/net{number}", "true")
    run(*on(number), "ip", "link", "add", "eth0", "type", "veth", "peer", f"v{number}", "netns", os.getpid())
    run("ip", "link", "set", f"v{number}", "master", "hub", "up")
    configure(on(number), "eth0", number)


def configure(prefix, link, number):
    commands = f"""link set lo up
        link set {link} up
        address add 10.9.0.{number}/24 dev {link}
        address add fd00::{number}/64 dev {link} nodad
    """
    run(*prefix, "ip", "-batch", "-", input=commands)


@contextmanager
def firewall(machine, hook, match):
    chain = f"chain c {{ type filter hook {hook} priority 0; {match} drop; }}"
    run(*on(machine), "nft", f"table inet t {{ {chain}; }}")
    try:
        yield
    finally:
        run(*on(machine), "nft", "delete table inet t")


def start_node(role, number, *prefix):
    command = [*on(number), *prefix, DFS, role, "--config", WORK / f"{role}{number}.toml"]
    nodes[role, number] = start(*command, log=WORK / f"{role}{number}.log")


def setUpModule():
    os.environ.update(CAIRN_CLUSTER=",".join(NAMENODES), HOME=str(WORK))
    run("ip", "link", "add", "hub", "address", "02:00:00:00:00:01", "type", "bridge")
    configure([], "hub", 100)
    add_machine(CLIENT)
    for number, host in HOSTS.items():
        add_machine(number)
        common = f'namenodes = {json.dumps(NAMENODES)}\nhost = "node{number}"\n'
        (WORK / f"namenode{number}.toml").write_text(
            f'{common}advertise = "{host}:9000"\ndirectory = "{WORK}/n{number}"\n'
            '[gateway]\nauth = "simple"\n[cluster]\nsession_ttl = "6s"\ndatanode_dead_after = "1h"\n'
            '[security]\nauth = "simple"\n'
        )
        (WORK / f"datanode{number}.toml").write_text(
            f'{common}advertise = "{host}:9866"\nvolumes = ["{WORK}/d{number}"]\n[security]\nauth = "simple"\n'
        )
        start_node("namenode", number)
        start_node("datanode", number)
    eventually(lambda: dfs("namenode", "found", NAMENODES[0], check=False).returncode == 0)


class Network(unittest.TestCase):
    def setUp(self):
        await_safety()
        self.name = self.id().rpartition(".")[2]

    def mount(self, program=DFS):
        path = WORK / self.name
        path.mkdir()
        command = [*on(CLIENT), program, "mount", "-f", path, "-o", f"journal={path}.journal"]
        self.addCleanup(stop, start(*command, log=f"{path}.log"))
        self.addCleanup(unmount, path)
        eventually(lambda: is_mounted(path), "the mount is up")
        return path

    def clients(self, *flags):
        listed = json.loads(dfs(*flags, "client", "ls", "--json").stdout)
        return [it for it in listed if it["mount_point"] == str(WORK / self.name)]

    def hold(self, program=DFS):
        """Returns a mounted directory that is delegated to its mount."""
        held = self.mount(program) / self.name
        held.mkdir()
        for name in "abcd":
            (held / name).write_text("old")
        run("sync", held)
        return held

    def test_a_mount_without_datanodes_blocks_nobody_and_is_named(self):
        held = self.hold()
        eventually(lambda: any(it["delegations"] for it in self.clients()), "it holds a directory")
        with firewall(CLIENT, "output", "tcp dport 9866"):
            (held / "stuck").write_text("stuck")
            self.assertEqual(dfs("cat", f"/{self.name}/a").stdout, "old")
            dfs("mv", f"/{self.name}/b", f"/{self.name}/moved")
            self.assertEqual(sorted(os.listdir(held)), ["a", "c", "d", "moved", "stuck"])
            self.assertEqual((held / "stuck").read_text(), "stuck")
            eventually(lambda: re.search(f"{AT_CLIENT} cannot commit", verdict()), "the status names it")
            self.assertNotIn("nreachable", verdict())
            (client,) = self.clients()
            self.assertEqual((client["state"], client["user"]), ("stalled", "root"))
            self.assertEqual(self.clients("--user", "nobody"), [])
            self.assertIn(self.name, get("/api/v1/clients?user.name=root"))
            series = f'cluster_client_stalled_seconds{{client="{client["id"]}: '
            eventually(lambda: series in get("/metrics"), "a metric names it")
        eventually(lambda: dfs("cat", f"/{self.name}/stuck", check=False).stdout == "stuck", "it is stored")

    def test_a_released_mount_notices_that_it_was_revoked(self):
        held = self.hold(os.environ["RELEASED"])
        with firewall(CLIENT, "output", "tcp dport 9866"):
            (held / "stuck").write_text("stuck")
            failed = dfs("--timeout", "3s", "stat", f"/{self.name}/a", check=False)
            dfs("put", "-", f"/{self.name}/new", input="new")
            # It may wait or fail, but must neither miss the new file nor replace it.
            script = 'test -e "$1" || (set -C; echo mine >"$1" && echo replaced)'
            late = start("sh", "-c", script, "sh", held / "new", stdout=subprocess.PIPE)
            stat = start("stat", held / "new", stderr=subprocess.PIPE, stdout=subprocess.DEVNULL)
            eventually(lambda: "cannot commit" in verdict(), "the status names it")
        self.assertEqual(late.communicate()[0], "")
        self.assertNotIn("No such file", stat.communicate()[1])
        if failed.returncode:
            self.assertRegex(failed.stderr, f'{AT_CLIENT} to return its delegation of "/{self.name}"')
        eventually(lambda: dfs("cat", f"/{self.name}/stuck", check=False).stdout == "stuck", "it is stored")
        self.assertEqual((held / "new").read_text(), "new")

    def test_an_evicted_client_loses_its_lock_and_cannot_write(self):
        file = self.mount() / self.name
        holder = "import fcntl, os, sys; f = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT); fcntl.flock(f, 2)"
        holder += "; print(flush=True); input(); os.write(f, b'late'); os.fsync(f)"
        with running("python3", "-c", holder, file) as process:
            process.stdout.readline()
            (client,) = self.clients()
            self.assertEqual(client["locks"], 1)
            self.assertIn(
                "superuser", dfs("--user=nobody", "client", "evict", client["id"], check=False).stderr
            )
            self.assertIn("no client has", dfs("client", "evict", 99999, check=False).stderr)
            self.assertIn("1 lock", dfs("client", "evict", client["id"]).stdout)
            self.assertEqual(json.loads(dfs("locks", "--json", f"/{self.name}").stdout), [])
            process.communicate("\n")
            self.assertNotEqual(process.returncode, 0)
        self.assertEqual(dfs("cat", f"/{self.name}").stdout, "")
        file.with_suffix(".again").write_text("a new session")

    def test_a_datanode_that_drops_large_packets_is_named_and_returns(self):
        content = "large" * 800_000
        with firewall(2, "input", "tcp dport 9866 meta length > 1400"):
            self.assertIn("writes", dfs("datanode", "ok-to-stop", "10.9.0.1:9866", check=False).stderr)
            dfs("put", "-", f"/{self.name}", input=content)
            eventually(lambda: "Datanode 10.9.0.2:9866 is unreachable" in verdict(), "the status names it")
            states = {it["host"]: it["state"] for it in json.loads(dfs("datanode", "list", "--json").stdout)}
            self.assertEqual(states, {"node1": "in service", "node2": "UNREACHABLE", "node3": "in service"})
            eventually(lambda: "cluster_datanodes_unreachable 1" in get("/metrics"), "a metric counts it")
            self.assertTrue(dfs("cat", f"/{self.name}").stdout == content)
        await_safety()

    def test_an_idle_cluster_notices_that_all_data_ports_are_closed(self):
        with ExitStack() as firewalls:
            for machine in HOSTS:
                firewalls.enter_context(firewall(machine, "input", "tcp dport 9866"))
            eventually(lambda: "Most datanodes fail probes" in verdict(), "the status names it")
            self.assertNotIn("All data is safe", verdict())
        await_safety()

    def test_a_leader_that_drops_large_packets_hands_over(self):
        def leader():
            namenodes = json.loads(dfs("status", "--json", check=False).stdout or "{}").get("namenodes", [])
            return [NAMENODES.index(it["address"]) + 1 for it in namenodes if it["role"] == "leader"]

        (sick,) = leader()
        with firewall(sick, "input", "tcp dport != 9866 tcp sport != 9866 iifname eth0 meta length > 1400"):
            eventually(lambda: leader() not in ([], [sick]), "another namenode leads")
            other = next(it for it in HOSTS if it != sick)
            self.assertIn("quorum", dfs("datanode", "ok-to-stop", f"--host=node{other}", check=False).stderr)
            dfs("setfattr", "-n", "user.large", "-v", "x" * 5000, "/")

    def test_a_host_may_stop_only_if_a_majority_of_the_namenodes_stays(self):
        dfs("put", "-", f"/{self.name}", input="data")
        await_safety()
        self.assertIn("namenode 10.9.0.2:9000 may stop", dfs("datanode", "ok-to-stop", "--host=node2").stdout)
        self.assertIn("no datanode has", dfs("datanode", "ok-to-stop", "--host=10.9.0.2", check=False).stderr)
        stop(nodes["namenode", 3])
        self.addCleanup(start_node, "namenode", 3)
        self.assertIn("quorum", dfs("datanode", "ok-to-stop", "--host=node2", check=False).stderr)
        # An address names only the datanode's process.
        eventually(lambda: dfs("datanode", "ok-to-stop", "10.9.0.2:9866", check=False).returncode == 0)

        def margin():
            return json.loads(dfs("status", "--json", check=False).stdout)["background"]["margin"]

        eventually(lambda: margin() == {"datanodes": 2, "hosts": 0, "racks": 0}, "the margin counts it")

    def test_idle_connections_to_its_gateway_leave_a_datanode_its_descriptors(self):
        stop(nodes["datanode", 1])
        start_node("datanode", 1, "prlimit", "--nofile=512")
        eventually(lambda: run("bash", "-c", ": </dev/tcp/10.9.0.1/9864", check=False).returncode == 0)
        resource.setrlimit(resource.RLIMIT_NOFILE, (2048, 2048))
        idle = []
        for number in range(600):
            if number < 4:
                run("ip", "address", "add", f"10.9.0.{101 + number}/24", "dev", "hub")
            idle.append(connection := socket.socket())
            connection.bind((f"10.9.0.{101 + number % 4}", 0))
            connection.setblocking(False)
            connection.connect_ex(("10.9.0.1", 9864))
        dfs("put", "-", f"/{self.name}", input="large" * 2_000_000)
        await_safety()
        self.assertNotIn("Too many open files", (WORK / "datanode1.log").read_text())


if __name__ == "__main__":
    unittest.main(failfast=True)
