"""docs/guide/deploy.md on three nodes and a client, with certificates and tokens that last for seconds."""

import json
import os
import re
import subprocess
import sys
import zipfile

from cairn_rig import REPOSITORY, eventually, run, start
from rig import DFS, NAMES, WORK, Load, Machine, prepare, recipes, step, token_in

LIFETIME = "12s"
NODE_UNITS = ["cairn-namenode", "cairn-datanode"]

prepare()
*nodes, client, stranger = machines = [Machine(it) for it in NAMES]
node1, node2, node3 = nodes


def status():
    return json.loads(client.shell("ada", "dfs status --json", check=False).stdout or "{}")


def await_all_nodes():
    def are_there():
        found = status()
        voters = [it for it in found.get("namenodes", []) if it["reachable"] and it["role"] != "learner"]
        return len(voters) == 3 == sum(it["alive"] for it in found.get("datanodes", []))

    eventually(are_there, "all nodes are there")


def leader():
    found = (it for it in status().get("namenodes", []) if it["role"] == "leader")
    return next((nodes[NAMES.index(it["address"].split(":")[0])] for it in found), None)


def certificate(machine):
    return (machine.directory / "own/var/lib/cairn-machine/machine.pem").read_text()


def has_expired(machine):
    return run("openssl", "x509", "-checkend", "0", input=certificate(machine), check=False).returncode != 0


def follow_the_guide():
    step("the guide, with at most two commands on each machine")
    for machine in machines:
        machine.install()
        machine.root(f"cp {WORK}/deploy/config/*.toml /etc/cairn")
    node1.refuses("cairn", "dfs namenode --config /etc/cairn/namenode.toml --check", "dfs setup")
    first, others, of_client, checks = recipes("deploy.md")[:4]
    assert max(map(len, [first, others, of_client])) == 2
    printed = node1.type([f"{first[0]} --certificate-lifetime {LIFETIME}", *first[1:]])
    assert "sudo dfs join node1:9000 --namenode --volume DIR" in printed, printed
    token = token_in(printed)
    for node in node2, node3:
        node.type(others, token)
    client.type(of_client, token)
    await_all_nodes()
    node1.ada("mkdir Documents && echo mine >Documents/note")
    assert "All data is safe" in node1.type(checks)
    assert client.ada("dfs cat Documents/note") == "mine\n"
    return token


def users_need_no_token():
    step("an ordinary user stores a file, mounts, and runs Python")
    run(REPOSITORY / "scripts/wheel", DFS.parent, WORK / "wheel")
    zipfile.ZipFile(next((WORK / "wheel").glob("*.whl"))).extractall(WORK / "python")
    fsspec = run(os.environ["PYTHON_TOOLS"], "-c", "import fsspec; print(*fsspec.__path__)").stdout.strip()
    run("cp", "-r", fsspec, WORK / "python")
    client.ada("dfs mkdir -m 700 private && echo secret | dfs put - private/secret")
    client.ada("mkdir cairn && dfs mount --log mount.log cairn")
    assert client.ada("cat cairn/user/ada/private/secret") == "secret\n"
    program = "import cairnfs; print(cairnfs.CairnFileSystem().cat('/user/ada/private/secret'))"
    python = os.path.realpath(sys.executable)
    assert client.ada(f'PYTHONPATH={WORK}/python {python} -c "{program}"') == "b'secret\\n'\n"

    step("a token of the superuser's issue outlasts that user's own")
    node1.root("dfs token issue ada --lifetime 720h --out /var/lib/ada.token; dfs token revoke --user root")
    assert "uid 4001" in node1.root("dfs --token-file /var/lib/ada.token token whoami")

    step("the console's link signs its user in once")
    url, code = client.ada("dfs console").strip().split("#code=")
    curl = "curl -sSf --cacert /var/lib/cairn-machine/ca.pem"
    sign_in = f"{curl} --json '{json.dumps({'link_code': code})}' {url}api/v1/login"
    assert json.loads(client.ada(sign_in))["user"] == "ada"
    client.refuses("ada", sign_in, "401")


def others_get_nothing(token):
    step("another user, the client's root and a fifth machine get nothing")
    read = "cat /user/ada/private/secret"
    client.refuses("bob", f"dfs {read}", "Permission denied")
    client.refuses("bob", f"dfs --user root {read}", "the token determines the user")
    client.refuses("bob", "cat /var/lib/cairn-machine/machine.key", "Permission denied")
    client.refuses("root", f"dfs {read}", "Permission denied")
    client.refuses("root", "dfs mount /mnt", "--superuser")
    client.refuses("root", "dfs admin join-token --namenode", "root on a namenode's machine")
    node1.refuses("root", "dfs setup", "belongs to a cluster already")

    stranger.refuses("root", f"dfs --cluster node1 {read}", "dfs join")
    (WORK / "ca.pem").write_text(client.root("cat /var/lib/cairn-machine/ca.pem"))
    stranger.refuses("root", f"dfs --cluster node1 --ca {WORK}/ca.pem {read}", "requires a token")
    for scheme, code in ("http", "400"), ("https", "401"):
        address = f"{scheme}://node1:9870/webhdfs/v1/user/ada?op=LISTSTATUS&user.name=root"
        stranger.refuses("root", f"curl -sSfk '{address}'", code)

    def changed(index):
        return token[:index] + "01"[token[index] == "0"] + token[index + 1 :]

    join = "dfs join node1 --client"
    stranger.refuses("root", join, "mistyped", input=changed(len(token) - 1))
    stranger.refuses("root", join, "not the one that the join token names", input=changed(20))
    assert "join refused" in node1.log("cairn-namenode").read_text()
    of_clients = node1.root("dfs admin join-token --client")
    for role in "--namenode", "--datanode", "--client --superuser":
        stranger.refuses("root", f"dfs join node1 {role}", "does not permit", input=of_clients)

    step("a clone gets a key of its own, and a machine that joins with fewer roles loses the others")
    stranger.root(f"cp -a {client.directory}/own/var/lib/cairn-machine /var/lib")
    stranger.type([f"sudo {join} --superuser", "sudo systemctl enable --now cairn-agent"], token)
    assert {"client", "stranger"} <= {it.split()[1] for it in node1.root("dfs admin machine ls").splitlines()}
    stranger.root(f"dfs {read}; dfs token issue root --out /var/lib/root.token")
    stranger.root(join, input=of_clients)
    stranger.refuses("root", f"dfs {read}", "Permission denied")
    stranger.refuses("root", f"dfs --token-file /var/lib/root.token {read}", "revoked")

    step("the users of a machine have the scope of its join token")
    node1.root("dfs mkdir -m 777 /datasets && echo public | dfs put - /datasets/f")
    stranger.ada("dfs token issue --out wide.token")
    issue, join_as_reader = (lines[0] for lines in recipes("scopes.md", "A machine that may only read")[:2])
    stranger.type([join_as_reader], node1.type([issue]).strip())
    assert "/datasets, read-only" in node1.root("dfs admin machine ls")
    stranger.refuses("ada", f"dfs --token-file wide.token {read}", "revoked")
    for user in "root", "ada":
        assert stranger.shell(user, "dfs cat /datasets/f").stdout == "public\n"
        for line in read, "touch /datasets/g":
            stranger.refuses(user, f"dfs {line}", "scope is /datasets, read-only")
    stranger.root(join, input=of_clients)

    step("a machine that is removed loses its access")
    assert stranger.ada(f"dfs {read}") == "secret\n"
    node2.root("dfs admin machine rm stranger")
    stranger.refuses("ada", f"dfs {read}", "removed")
    stranger.power_off()
    stranger.refuses("ada", f"dfs {read}", "systemctl status cairn-agent")

    step("a node with data does not join another cluster")
    stranger.root("rm -r /var/lib/cairn-machine")
    foreign = token_in(stranger.type(["sudo dfs setup", "sudo systemctl enable --now cairn-namenode"]))
    node3.refuses("root", "dfs join stranger", "another cluster", input=foreign)
    stranger.power_off()
    node2.refuses("root", "dfs admin machine rm node3", "dfs namenode remove")


def credentials_renew_themselves():
    step("a busy mount outlasts its leader and a change of the CA")
    load = Load(client, "ada", "/home/ada/cairn/user/ada/busy")
    renewed_before = client.log("cairn-agent").read_text().count("certificate renewed")
    old_authority = client.root("cat /var/lib/cairn-machine/ca.pem")
    dead = eventually(leader)
    dead.power_off()
    survivor = next(it for it in nodes if it is not dead)
    survivor.root("dfs admin rotate-ca")
    eventually(
        lambda: old_authority not in client.root("cat /var/lib/cairn-machine/ca.pem"), "the old CA goes"
    )

    step("that node has been off beyond its certificate's life, and returns with its data")
    assert has_expired(dead)
    dead.restart(*NODE_UNITS)
    await_all_nodes()
    dead.await_ready(9870, 9864)
    assert [it["id"] for it in status()["datanodes"]] == [1, 2, 3]

    def renewals():
        return client.log("cairn-agent").read_text().count("certificate renewed") - renewed_before

    eventually(lambda: renewals() >= 20, "the certificate has been renewed 20 times", seconds=300)
    step(f"{load.finish(node1, '/user/ada/busy')} rounds of calls through {renewals()} renewals")
    client.ada("dfs umount cairn")


def the_network_fails():
    step("a tree is stored by the client, and given back")
    run("cp", "-r", REPOSITORY / "docs", WORK / "docs")
    client.ada(f"head -c 200M /dev/urandom >large; dfs put large {WORK}/docs /tmp; dfs get /tmp/docs back")
    client.ada(f"diff -r {WORK}/docs back")

    step("the switch loses node1; the others go on")
    run("ip", "link", "set", "node1", "down")
    client.ada("dfs touch /tmp/without-node1; dfs cat /tmp/large | cmp - large; dfs put large /tmp/large-2")
    assert not node1.succeeds("dfs --timeout 3s touch /tmp/alone")
    run("ip", "link", "set", "node1", "up")
    await_all_nodes()

    step("a firewall closes the data port of node3; status names it")
    node3.drop("tcp dport 9866")
    client.ada(f"dfs put {WORK}/docs /tmp/docs-2")
    eventually(lambda: re.search("Datanode .* is unreachable", client.ada("dfs status", check=False)))
    node3.drop_nothing()
    await_all_nodes()

    step("the leader loses its peers, but not the datanodes")
    isolated = eventually(leader)
    followers = [it for it in nodes if it is not isolated]
    for node in followers:
        node.drop(f"ip saddr {isolated.address} tcp dport 9000")
    eventually(lambda: leader() in followers, "another leader is elected")
    client.ada(f"dfs put {WORK}/docs /tmp/docs-3")
    for node in followers:
        node.drop_nothing()
    await_all_nodes()


def the_power_fails():
    step("node2 loses power while the client writes; it comes back")
    writer = start(*client.command("ada", "dfs", "put", "-", "/tmp/large-3"), stdin=subprocess.PIPE)
    content = (client.directory / "own/home/ada/large").read_bytes()
    writer.stdin.buffer.write(content[: 50 << 20])
    node2.power_off()
    writer.stdin.buffer.write(content[50 << 20 :])
    writer.stdin.close()
    assert writer.wait(300) == 0
    node2.restart(*NODE_UNITS)
    await_all_nodes()

    step("all machines are off until every certificate has expired; they come back")
    for machine in machines:
        machine.power_off()
    eventually(lambda: all(map(has_expired, [*nodes, client])), "all certificates have expired")
    for node in nodes:
        node.restart(*NODE_UNITS)
    client.restart("cairn-agent")
    await_all_nodes()
    client.ada("for copy in large large-2 large-3; do dfs cat /tmp/$copy | cmp - large; done")
    eventually(lambda: "All data is safe" in client.ada("dfs status", check=False), "all data is safe again")
    node1.root("dfs fsck")


def a_lost_machine_founds_nothing(token):
    step("node3 loses its system disk; it cannot found a second cluster, and a backup has the CA")
    node1.root("dfs namenode backup /var/lib/backups")
    of_clients = node1.root("dfs admin join-token --client")
    node3.power_off()
    node3.root(f"""
        rm -rf /var/lib/cairn/* /var/lib/cairn-machine /srv/1/* /srv/2/*
        cp {WORK}/deploy/config/*.toml /etc/cairn
    """)
    node3.refuses("root", "dfs setup", "a cluster seems to exist")
    node3.refuses("root", "dfs join node1 --namenode", "not the one that the join token names", input=token)
    for node in node1, node2:
        node.power_off()
    node3.root(f"""
        cp -r {node1.directory}/own/var/lib/backups /var/lib/cairn && chown -R cairn: /var/lib/cairn
        sed -i 's/^# advertise = .*/advertise = "node3:9000"/' /etc/cairn/namenode.toml
    """)
    node3.shell("cairn", "dfs namenode recover /var/lib/cairn/backups --config /etc/cairn/namenode.toml")
    node3.type(["sudo dfs setup --recovered", "sudo systemctl enable --now cairn-namenode"])
    # The recovery has ended the token that the agent may still hold for ada.
    eventually(lambda: "secret" in client.ada("dfs ls private", check=False), "ada has a new token")
    client.refuses("root", "dfs join node3 --client", "not issued by", input=of_clients)
    fresh = eventually(lambda: node3.root("dfs admin join-token --client", check=False), "node3 is recorded")
    client.root("dfs join node3 --client", input=fresh)


join_token = follow_the_guide()
users_need_no_token()
others_get_nothing(join_token)
credentials_renew_themselves()
the_network_fails()
the_power_fails()
a_lost_machine_founds_nothing(join_token)
