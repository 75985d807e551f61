"""An open cluster of the last release is upgraded, and then secured as docs/guide/security.md says."""

import os
import re
from pathlib import Path

from cairn_rig import REPOSITORY, eventually, run
from rig import NAMES, Load, Machine, Repeated, prepare, recipes, step, token_in

RELEASED = Path(os.environ["RELEASED"])
NODE_UNITS = ["cairn-namenode", "cairn-datanode"]
NAMENODES = 'namenodes = ["node1:9000", "node2:9000", "node3:9000"]'

prepare(released=RELEASED)
*nodes, client, stranger = machines = [Machine(it) for it in NAMES]
node1, node2, node3 = nodes


def reload_mounts():
    client.root("dfs mount --takeover --log /var/log/mount.log /mnt")
    # After the upgrade, the next keep-alive of a session names its user.
    eventually(lambda: client.succeeds("dfs mount --takeover --log mount.log cairn", "ada"), seconds=30)


def open_finding():
    return node1.root("dfs status", check=False)


step("the last release, with the settings that its package had")
for machine in machines:
    machine.install("released")
    for role in "cluster", "namenode", "datanode":
        text = run(
            "git", "-C", REPOSITORY, "show", f"{RELEASED.parent.name}:deploy/config/{role}.toml"
        ).stdout
        text = re.sub("(?m)^namenodes = .*", NAMENODES, text)
        text = re.sub("(?m)^# advertise = .*", f'advertise = "{machine.name}:9000"', text)
        machine.root(f"cat >/etc/cairn/{role}.toml", input=text)
for node in nodes:
    node.restart(*NODE_UNITS)
eventually(lambda: node1.succeeds("dfs namenode found node1:9000"), "the cluster is founded")
for node in nodes:
    node.await_ready(9870, 9864)
node1.root("dfs mkdir -m 1777 /tmp")
client.root("dfs mount --log /var/log/mount.log /mnt")
client.ada("mkdir cairn && dfs mount --log mount.log cairn")
loads = {
    "shared": Load(client, "bob", "/mnt/tmp/shared"),
    "own": Load(client, "ada", "/home/ada/cairn/tmp/own"),
}
commands = Repeated(node3, "ada", "echo $$ | dfs put - /tmp/ada-$$ && test $(dfs cat /tmp/ada-$$) = $$")

step("a mount dies with closed files in its journal")
node2.root("""
    dfs mount -f /mnt 2>/var/log/mount.log &
    until test -d /mnt/tmp; do sleep 0.1; done
    echo first >/mnt/tmp/first && sync /mnt/tmp/first && mkdir /mnt/tmp/out
    for index in $(seq 200); do echo $index >/mnt/tmp/out/$index; done
    kill -KILL $!; wait $! || umount -l /mnt
""")
assert "/mnt" in node2.root("dfs mount --pending 2>&1", check=False)

step("the upgrade")
for machine in machines:
    machine.install()
for node in nodes:
    node.restart(*NODE_UNITS)
    node.await_ready(9870, 9864)
reload_mounts()
node1.refuses("root", "dfs admin secure", "dfs admin upgrade")
eventually(lambda: node1.succeeds("dfs admin upgrade"), "the level is raised")
assert "The cluster is open" in open_finding()
stranger.root("dfs touch /tmp/stranger")

step("the namenodes join")
begin, on_nodes, on_clients, finish = recipes("security.md", "## Secure an open cluster")[:4]
stranger.refuses("root", "dfs admin secure", "the machine of a namenode")
token = token_in(node1.type(begin))
node1.await_ready(9870, 9864)
client.refuses("root", "dfs join node1 --client", "the namenodes join first", input=token)
for node in node2, node3:
    node.type(on_nodes, token)
    node.await_ready(9870, 9864)
eventually(lambda: node1.succeeds("dfs admin join-token --client"), "the namenodes have stored the CA")

step("a connection without TLS still works, and obtains no secret")
stranger.root("dfs touch /tmp/stranger")
stranger.refuses("root", "dfs token issue root", "require auth")
stranger.refuses("root", "dfs admin join-token --namenode", "root on a namenode's machine")
stranger.refuses("root", "dfs namenode backup /var/lib/backups", "root on a namenode's machine")
assert f"client at {client.address}" in open_finding()
node1.refuses("root", "dfs admin secure --finish", client.address)

step("the client joins, and its mounts change their credentials in place")
client.type(on_clients[:2], token)
reload_mounts()
eventually(lambda: "--finish" in open_finding(), "no peer lacks TLS")
node1.type(finish)
assert "The cluster is open" not in open_finding()
stranger.refuses("root", "dfs touch /tmp/stranger", "dfs join")

step("no call has failed, and the journal from before is replayed")
for name, load in loads.items():
    load.finish(node1, f"/tmp/{name}")
commands.finish()
node2.root("dfs mount --replay")
assert sorted(map(int, node1.root("dfs cat '/tmp/out/*'").split())) == list(range(1, 201))
client.root("dfs umount /mnt")
client.ada("dfs umount cairn")

step("open settings no longer start a node")
for role in "namenode", "datanode":
    node3.root(f"""
        sed -i 's/^auth = "tokens"/auth = "simple"/; /^machine = /d' /etc/cairn/{role}.toml
    """)
    node3.refuses("cairn", f"dfs {role} --config /etc/cairn/{role}.toml --check", "has run with auth")
