"""Usage: cases.py CASE, as root in an empty directory and in a new network namespace."""

import json
import os
import sys
from pathlib import Path
from subprocess import DEVNULL, PIPE

from cairn_rig import await_cluster, await_port, eventually, run, start, stop

DFS = os.environ["DFS"]
# Through a descriptor, another user can run the program wherever it is.
PROGRAM = os.open(DFS, os.O_RDONLY)
OTHER = ["setpriv", "--reuid=2002", "--regid=2002", "--clear-groups"]
WORK = Path.cwd()


def up(*flags):
    process = start(DFS, "up", "--dir=cluster", *flags, stdout=PIPE, stderr=DEVNULL)
    os.environ.update(await_cluster(process)[1])


def dfs(line, **options):
    return run(DFS, *line.split(), **options).stdout


def other(line, **options):
    return run(*OTHER, f"/proc/self/fd/{PROGRAM}", *line.split(), pass_fds=[PROGRAM], **options)


def refused(cause, done):
    assert done.returncode != 0 and cause in done.stderr, done


def curl(*arguments, prefix=()):
    return run(*prefix, "curl", "-s", *arguments, check=False).stdout


def status_of(*arguments, **options):
    return curl("-o/dev/null", "-w%{http_code}", *arguments, **options)


def namenode(name, *lines, address="127.0.0.1:9000"):
    settings = [f"directory = '{WORK / name}'", f"listen = '{address}'", "reserve = '64 MiB'", *lines]
    Path(f"{name}.toml").write_text("\n".join(settings))
    return ["namenode", "--config", f"{name}.toml"]


def certificates(days=3650):
    dfs(f"admin ca init --dir ca --days {days}")
    dfs("admin ca issue node --role namenode --role operator --host 127.0.0.1 --dir ca")
    files = {"ca": "ca/ca.pem", "certificate": "ca/node.pem", "key": "ca/node.key"}
    os.environ.update({f"CAIRN_{key.upper()}": str(WORK / path) for key, path in files.items()})
    return ["[security]", *(f"{key} = '{WORK / path}'" for key, path in files.items())]


def found(command):
    process = start(DFS, *command, log="namenode.log")
    await_port(9000, process, "namenode.log")
    dfs("namenode found")
    return process


def another_local_user_acts_only_as_that_user():
    WORK.chmod(0o755)
    up("--datanodes=3", "--hdfs=8020")
    dfs("mkdir -m 700 /private")
    dfs("put - /private/secret", input="secret")
    large = "0123456789" * 2_000_000
    other("put - /own", input=large)
    assert other("cat /own").stdout == large and dfs("stat --format %u /own") == "2002\n"
    refused("Permission denied", other("cat /private/secret", check=False))
    for line in "cat /private/secret", "rm -r /private", "admin pause", "namenode backup /nonexistent":
        refused("2002", other(f"--user root {line}", check=False))

    web = "http://127.0.0.1:9870"
    assert curl("-L", f"{web}/webhdfs/v1/own?op=OPEN&length=3&user.name=2002", prefix=OTHER) == "012"
    for page in "webhdfs/v1/private/secret?op=OPEN&", "api/v1/files?path=/private&":
        assert status_of("-L", f"{web}/{page}user.name=root") == "200"
        assert status_of("-L", f"{web}/{page}user.name=root", prefix=OTHER) in ("401", "403")

    # The import needs root's files; the connections belong to the uid that follows it.
    hadoop = (
        "import hdfs_native, os, sys; os.setuid(int(sys.argv[1]));"
        "print(hdfs_native.Client('hdfs://127.0.0.1:8020').read('/private/secret').read())"
    )
    as_root = {"env": os.environ | {"HADOOP_USER_NAME": "root"}, "check": False}
    assert "secret" in run(sys.executable, "-c", hadoop, 0, **as_root).stdout
    refused("you are not `root`", run(sys.executable, "-c", hadoop, 2002, **as_root))

    Path("foreign").mkdir()
    os.chown("foreign", 2002, 2002)
    settings = f"volumes = ['{WORK}/foreign']\nnamenodes = ['127.0.0.1:9000']\nlisten = '127.0.0.1:9100'\n"
    Path("foreign.toml").write_text(f"{settings}http = ''\nreserve = '64 MiB'")
    command = [*OTHER, f"/proc/self/fd/{PROGRAM}", "datanode", "--config", "foreign.toml"]
    start(*command, pass_fds=[PROGRAM], log="foreign.log")
    eventually(lambda: "Not authenticated" in Path("foreign.log").read_text(), "the datanode is refused")
    assert len(json.loads(dfs("status --json"))["datanodes"]) == 3


def a_node_is_open_only_if_its_settings_say_so():
    def check(*lines, **options):
        return run(DFS, *namenode("node", *lines, **options), "--check", check=False)

    assert check("http = ''").returncode == 0
    everywhere = {"address": "0.0.0.0:9000"}
    refused("dfs setup", check("http = ''", "advertise = '127.0.0.1:9000'", **everywhere))
    assert (
        check("advertise = '127.0.0.1:9000'", "[security]", "auth = 'simple'", **everywhere).returncode == 0
    )
    security = certificates()
    for auth in "", "auth = 'simple'":
        refused("auth", check("http = ''", *security, auth))
    stop(found(namenode("node", "http = ''", *security, "auth = 'tokens'")))
    for auth in "", "auth = 'simple'":
        refused("has run with auth", check("http = ''", "[security]", auth))
    del os.environ["CAIRN_CA"]
    refused("no CA", run(DFS, "ls", "/", check=False))


def a_secured_cluster_shows_no_path_and_no_lasting_token():
    up("--secure")
    web, trusting = "https://127.0.0.1:9870", ["--cacert", os.environ["CAIRN_CA"]]
    dfs("mkdir -p -m 700 /board/takeover")
    for command in "init", "run":
        dfs(f"mirror {command} cairn:/board/takeover cairn:/board/hidden")
    eventually(lambda: "inode" in curl(*trusting, f"{web}/metrics").partition("mirror_")[2])
    assert "/board/hidden" in dfs("status --json")
    for page in "api/v1/status", "api/v1/overview", "metrics", "jmx":
        assert "/board" not in curl(*trusting, f"{web}/{page}"), page

    dfs("put - /public", input="data")
    token = dfs("token issue ada --lifetime 720h --renewable 720h").strip()
    request = [*trusting, "-H", f"Authorization: Bearer {token}", f"{web}/webhdfs/v1/public?op=OPEN"]
    location = curl("-w%{redirect_url}", *request)
    assert token not in location and curl(*trusting, location) == "data"
    for changed in ("/public", "/board"), ("op=OPEN", "op=GETDELEGATIONTOKEN"):
        assert status_of(*trusting, location.replace(*changed)) == "401", changed

    for scheme in "http", "https":
        for method in "GET", "OPTIONS":
            probe = ["--http1.0", "-HHost:", f"-X{method}", f"{scheme}://127.0.0.1:9870/readyz"]
            assert status_of(*trusting, *probe) == "200", probe
    assert status_of("http://127.0.0.1:9870/metrics") == "400"


def a_number_joins_no_group_by_coincidence():
    Path("group").write_text(Path("/etc/group").read_text() + "payroll:x:4321:\n")
    run("mount", "--bind", "group", "/etc/group")
    up()
    dfs("put - /salaries", input="secret")
    dfs("chgrp payroll /salaries")
    dfs("chmod 640 /salaries")
    refused("unrelated group", run(DFS, "--user=4321", "cat", "/salaries", check=False))
    assert "unrelated group" in curl("-L", "http://127.0.0.1:9870/webhdfs/v1/salaries?op=OPEN&user.name=4321")


def a_node_reports_the_authority_that_issued_its_certificate():
    security = certificates(days=5)
    dfs("admin ca init --dir new")
    Path("ca/ca.pem").write_text(Path("new/ca.pem").read_text() + Path("ca/ca.pem").read_text())
    found(namenode("node", "http = ''", *security, "auth = 'tokens'"))
    eventually(lambda: "certificate-expiring" in dfs("status --json", check=False))


def http_shows_the_certificate_of_the_site():
    dfs("admin ca init --dir site")
    dfs("admin ca issue web --role datanode --host 127.0.0.1 --dir site")
    gateway = ["[gateway]", f"certificate = '{WORK}/site/web.pem'", f"key = '{WORK}/site/web.key'"]
    found(namenode("node", "http = '127.0.0.1:9870'", *gateway, *certificates(), "auth = 'tokens'"))
    eventually(lambda: status_of("--cacert", "site/ca.pem", "https://127.0.0.1:9870/readyz") == "200")


def a_namenode_reports_that_all_addresses_have_changed():
    def start_all(network):
        addresses = [f"{network}.{number}:9000" for number in (1, 2, 3)]
        os.environ["CAIRN_CLUSTER"] = ",".join(addresses)
        settings = ["http = ''", f"namenodes = {addresses}"]
        return [
            start(DFS, *namenode(f"n{index}", *settings, address=address), log=f"n{index}.log")
            for index, address in enumerate(addresses)
        ]

    processes = start_all("127.0.1")
    dfs("namenode found 127.0.1.1:9000")
    dfs("mkdir /kept")
    for address in os.environ["CAIRN_CLUSTER"].split(","):
        dfs(f"--cluster {address} test -d /kept")
    stop(*processes)
    start_all("127.0.2")
    eventually(lambda: any("namenode recover" in it.read_text() for it in WORK.glob("n?.log")))


run("ip", "link", "set", "lo", "up")
globals()[sys.argv[1]]()
