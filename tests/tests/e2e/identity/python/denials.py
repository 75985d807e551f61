"""Every interface, with every kind of bad credential, against a private file, its snapshot and the trash."""

import json
import re
import unittest
from dataclasses import dataclass, replace
from functools import partial

import hadoop_wire as wire
import rig
from rig import DFS, run

SECRET = "the-secret"
HOME = "/buckets/ada"
FILE, SNAPSHOT, DELETED = (f"{HOME}/{it}" for it in ("file", ".snapshot/s/file", f"deleted-{SECRET}"))


@dataclass
class Credentials:
    token: str = ""
    s3_key: str = ""
    hadoop: dict | None = None
    block: wire.Block | None = None


def new_cluster():
    """The file's mode is open, and so is anonymous S3: only the directory is private."""
    cluster = rig.Cluster(protection=["authentication"], gateway="s3_anonymous_reads = true")
    cluster.home("ada", HOME)
    cluster.dfs("snapshot", "allow", HOME)
    ada = cluster.client({"CAIRN_TOKEN": cluster.dfs("token", "issue", "ada")})
    for path in (FILE, DELETED):
        run(DFS, "put", "-", path, env=ada, input=SECRET)
        run(DFS, "chmod", "666", path, env=ada)
    run(DFS, "snapshot", "create", HOME, "s", env=ada)
    status = cluster.curl(f"/webhdfs/v1{DELETED}?op=GETFILESTATUS&delegation={ada['CAIRN_TOKEN'].strip()}")[1]
    run(DFS, "rm", DELETED, env=ada)
    return cluster, f"/.reserved/.inodes/{json.loads(status)['FileStatus']['fileId']}"


def rpc(cluster, token):
    return wire.Rpc(f"127.0.0.1:{cluster.nodes[0].rpc}", token or {1: b"", 2: b""})


def issue(cluster, user, *options):
    command = partial(cluster.dfs, "token", "issue", user, *options)
    found = Credentials(command().strip(), ":".join(re.findall(r"=(\w+)", command("--s3"))))
    command("--hadoop", cluster.path / "tokens")
    found.hadoop = wire.read_token(cluster.path / "tokens")
    if user == "ada":
        found.block = rpc(cluster, found.hadoop).first_block(FILE)
    return found


def alter(secret):
    if isinstance(secret, bytes):
        return secret[:-1] + bytes([secret[-1] ^ 1])
    return secret[:-1] + ("0" if secret[-1] != "0" else "1")


def attempts(cluster, own, by_inode, block):
    """Returns reads and changes by name. Each returns whether it succeeded."""
    env = cluster.client({"CAIRN_TOKEN": own.token})
    mount = cluster.mount(env)

    def succeeds(*command, shows=""):
        done = run(*command, env=env, check=False, input="changed")
        return shows in done.stdout if shows else done.returncode == 0

    def on_mount(program, path, **options):
        return mount is not None and succeeds(program, f"{mount}{path}", **options)

    def http(method, path, *body, **options):
        header = ["-H", f"Authorization: Bearer {own.token}"] if own.token else []
        return succeeds(
            "curl",
            "-fsL",
            "--cacert",
            cluster.ca,
            "-X",
            method,
            *header,
            *body,
            cluster.http + path,
            **options,
        )

    def s3(method, path, **options):
        signed = [
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "-u",
            own.s3_key,
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ]
        body = ["-d", "changed"] if method == "PUT" else []
        return succeeds(
            "curl",
            "-fs",
            "--cacert",
            cluster.ca,
            "-X",
            method,
            *(signed if own.s3_key else []),
            *body,
            cluster.s3 + path.removeprefix("/buckets"),
            **options,
        )

    def hdfs(method, request):
        try:
            return rpc(cluster, own.hadoop).call(method, request).get(1) != 0
        except wire.Refused:
            return False

    def data_port(operation):
        return (
            block.status(operation, token=own.block.token if own.block else {1: b"", 2: b""}) == wire.SUCCESS
        )

    reads = {
        "dfs trash": partial(succeeds, DFS, "trash", "ls", "/", shows=SECRET),
        "api trash": partial(http, "GET", "/api/v1/trash?path=/", shows=SECRET),
        "data port": partial(data_port, wire.READ_BLOCK),
        "data port checksum": partial(data_port, wire.BLOCK_CHECKSUM),
    }
    changes = {
        "dfs restore": partial(succeeds, DFS, "trash", "restore", DELETED),
        "api restore": partial(http, "POST", f"/api/v1/trash/restore?path={DELETED}"),
        "dfs snapshot": partial(succeeds, DFS, "snapshot", "rm", HOME, "s"),
        "webhdfs snapshot": partial(http, "DELETE", f"/webhdfs/v1{HOME}?op=DELETESNAPSHOT&snapshotname=s"),
        "hdfs snapshot": partial(hdfs, "deleteSnapshot", {1: HOME, 2: "s"}),
        "data port write": partial(data_port, wire.WRITE_BLOCK),
    }
    for place, path in (("file", FILE), ("snapshot", SNAPSHOT), ("deleted inode", by_inode)):
        reads |= {
            f"dfs {place}": partial(succeeds, DFS, "cat", path, shows=SECRET),
            f"mount {place}": partial(on_mount, "cat", path, shows=SECRET),
            f"webhdfs {place}": partial(http, "GET", f"/webhdfs/v1{path}?op=OPEN", shows=SECRET),
            f"api {place}": partial(http, "GET", f"/api/v1/files/details?path={path}"),
            f"s3 {place}": partial(s3, "GET", path, shows=SECRET),
            f"hdfs {place}": partial(hdfs, "getBlockLocations", {1: path, 2: 0, 3: 1}),
        }
        changes |= {
            f"dfs write {place}": partial(succeeds, DFS, "append", "-", path),
            f"mount write {place}": partial(on_mount, "tee", path),
            f"webhdfs write {place}": partial(http, "POST", f"/webhdfs/v1{path}?op=TRUNCATE&newlength=0"),
            f"api write {place}": partial(http, "POST", f"/api/v1/files/append?path={path}", "-d", "changed"),
            f"s3 write {place}": partial(s3, "PUT", path),
            f"hdfs write {place}": partial(hdfs, "append", {1: path, 2: "client"}),
        }
    return reads, changes


class Denials(unittest.TestCase):
    def test_nothing_is_read_or_changed(self):
        (cluster, by_inode), (other, _) = new_cluster(), new_cluster()
        owner, foreign = issue(cluster, "ada"), issue(other, "ada")
        expired, revoked = issue(cluster, "ada", "--lifetime=10s"), issue(cluster, "ada")
        cluster.dfs("token", "revoke", *(it["id"] for it in cluster.tokens()[-3:]))
        altered = replace(issue(cluster, "ada"), token=alter(owner.token), s3_key=alter(owner.s3_key))
        altered.hadoop[2], altered.block.token[1] = alter(altered.hadoop[2]), alter(altered.block.token[1])
        table = {
            "none": Credentials(),
            "another user": issue(cluster, "eve"),
            "revoked": revoked,
            "altered": altered,
            "foreign": foreign,
            "expired": expired,
        }
        rig.eventually(
            lambda: not attempts(cluster, replace(expired, token=""), by_inode, owner.block)[0]["hdfs file"]()
        )

        def state():
            return [
                cluster.dfs(*it)
                for it in (("ls", "-lR", "/"), ("trash", "ls", "--json", "/"), ("cat", FILE, SNAPSHOT))
            ]

        before = state()
        owner_reads, owner_changes = attempts(cluster, owner, by_inode, owner.block)
        self.assertEqual(
            [name for name, read in owner_reads.items() if not read() and "deleted" not in name], []
        )
        for kind, credentials in table.items():
            for group in attempts(cluster, credentials, by_inode, owner.block):
                self.assertEqual([name for name, attempt in group.items() if attempt()], [], kind)
        self.assertEqual(state(), before)
        controls = [it for it in owner_changes if it.endswith("write file")] + ["dfs restore", "dfs snapshot"]
        self.assertEqual([name for name in controls if not owner_changes[name]()], [])
