"""Usage: cases.py CASE, as root in an empty directory and in a new network namespace."""

import errno
import fcntl
import io
import json
import os
import random
import re
import select
import signal
import sys
from importlib import resources
from pathlib import Path
from subprocess import PIPE

import interfaces
from botocore.exceptions import ClientError
from cairn_rig import REPOSITORY, eventually, freeze, is_mounted, run, start, stop, unmount
from rig import (
    DFS,
    REFUSAL,
    attempt,
    dfs,
    environment,
    http,
    mount,
    refused,
    s3_client,
    s3_key,
    try_mount,
    up,
    up_with_hdfs,
)

MARKER = "MARKER"
LAKE = "/buckets/lake"
TOP = f"{LAKE}/a/in"
INSIDE = [f"{TOP}/{name}" for name in ("f", "d", "d/f", "new", "to-file", "to-dir", "to-dir/f")]
OUTSIDE = [LAKE, f"{LAKE}/a", f"{LAKE}/a/inx", f"{LAKE}/a/inx/f", f"{LAKE}/a/new", "/buckets/other/f"]
OUTSIDE += [f"{LAKE}/.snapshot/s/a/inx/f", f"{LAKE}/a/link"]


def fails(code, action, *arguments):
    try:
        action(*arguments)
    except OSError as error:
        assert error.errno == code, error
    else:
        raise AssertionError(f"{action} has succeeded")


def denied(action, code="AccessDenied", **arguments):
    try:
        action(**arguments)
    except ClientError as error:
        assert error.response["Error"]["Code"] == code, error
    else:
        raise AssertionError(f"{action} has succeeded")


def plant():
    """Puts the marker into names, contents, attributes, a snapshot, the trash and an upload."""
    for directory in "lake", "lake/a", "lake/a/inx", "other":
        (Path("tree") / directory).mkdir(parents=True)
        for name in "f", f"{MARKER}-name":
            (Path("tree") / directory / name).write_text(MARKER)
        for name in ".", "f":
            os.setxattr(Path("tree") / directory / name, "user.note", MARKER.encode())
    Path("tree/lake/a/link").symlink_to(f"{MARKER}-name")
    dfs("sync file:tree cairn:/buckets")
    dfs(f"snapshot allow {LAKE}")
    for name in "s", MARKER:
        dfs(f"snapshot create {LAKE} {name}")
    dfs(f"touch {LAKE}/a/{MARKER}-deleted")
    dfs(f"rm {LAKE}/a/{MARKER}-deleted")
    dfs(f"token issue root --name {MARKER}")
    s3_client(s3_key("root")).create_multipart_upload(Bucket="lake", Key=f"a/{MARKER}")
    Path("inside/d").mkdir(parents=True)
    for name in "f", "d/f":
        (Path("inside") / name).write_text("inside")
    Path("inside/to-file").symlink_to("../inx/f")
    Path("inside/to-dir").symlink_to("../inx")


def outside(copy):
    """Describes a local copy of everything outside the scope."""
    dfs(f"sync cairn:/buckets file:{copy} --exclude /lake/a/in --exclude /lake/.s3-uploads")
    found = {"snapshots": dfs(f"snapshot ls {LAKE}")}
    for path in Path(copy).rglob("*"):
        status, xattrs = path.lstat(), os.listxattr(path, follow_symlinks=False)
        content = path.read_bytes() if path.is_file() else None
        found[str(path.relative_to(copy))] = status.st_mode, status.st_uid, sorted(xattrs), content
    return found


def no_interface_shows_or_changes_anything_outside():
    up_with_hdfs("--secure", "--s3=9878")
    plant()
    seed = int(os.environ.get("NEW_SEED", "1"))
    rng, before = random.Random(seed), outside("before")

    def reads(requests, paths):
        reading = [it for name, it in requests.items() if name.startswith("read")]
        return (interfaces.tell(request, path) for path in paths for request in reading)

    for interface in interfaces.ALL:
        what = f"{interface.__name__}, seed {seed}"
        interfaces.progress(what)
        dfs(f"sync --delete --widen-permissions file:inside cairn:{TOP}")
        assert any(MARKER in it for it in reads(interface(""), OUTSIDE)), what
        requests = interface(f"--path {TOP}")
        replies = list(reads(requests, [TOP, *INSIDE[:1], *INSIDE[4:], *OUTSIDE]))
        assert any("inside" in it or "d/f" in it or "to-dir" in it for it in replies), (what, replies)
        changes = []
        for name, request in requests.items():
            if name.endswith("2"):
                for _ in range(3):
                    pair = rng.choice(INSIDE[:4]), rng.choice(OUTSIDE + INSIDE[4:])
                    changes += [(request, *pair), (request, *reversed(pair))]
                changes.append((request, f"{LAKE}/a/inx/f", f"{TOP}/{name}"))
            elif not name.startswith("read"):
                changes += [(request, path) for path in [*rng.sample(OUTSIDE, 4), rng.choice(INSIDE[4:])]]
        rng.shuffle(changes)
        replies += [interfaces.tell(*change) for change in changes]
        assert not [it for it in replies if MARKER in it], (what, [it for it in replies if MARKER in it])
        dfs(f"mkdir -p {TOP}")
        dfs(f"sync cairn:{TOP} file:inside-{interface.__name__}")
        files = [it for it in Path(f"inside-{interface.__name__}").rglob("*") if not it.is_symlink()]
        assert not [it for it in files if it.is_file() and MARKER in it.read_text()], what
        assert outside(f"after-{interface.__name__}") == before, what

    token = dfs(f"token issue root --path {TOP}")
    assert dfs(f"ls {LAKE}", token) == "a" and dfs("ls /buckets", token) == "lake"
    for path in f"{LAKE}/a/inx/f", f"{LAKE}/a/missing", f"{LAKE}/a/f/below":
        refused(f"stat {path}", token)
    for line in (
        "trash ls {}/a/inx",
        "du -s {}",
        "get -r {} partial",
        "sync --delete cairn:{} file:before/lake",
    ):
        refused(line.format(LAKE), token, "the token's scope")
    watcher = start(DFS, "watch", "-R", "/", env=environment(token), stdout=PIPE)
    seen = []

    def has_seen_the_inside():
        dfs(f"put -f - {LAKE}/a/{MARKER}-watched", input="")
        dfs(f"put -f - {TOP}/watched", input="")
        seen.append(os.read(watcher.stdout.fileno(), 1 << 20) if readable(watcher.stdout) else b"")
        return b"".join(seen).count(b"in/watched") > 2

    eventually(has_seen_the_inside, "the feed reports a change")
    assert MARKER.encode() not in b"".join(seen), seen
    dfs("fsck")


def readable(file):
    return select.select([file], [], [], 0.2)[0]


def derived_tokens_inherit_the_scope():
    up("--secure", "--s3=9878")
    dfs(f"mkdir -p {TOP}/d")
    dfs(f"put - {LAKE}/secret", input=MARKER)
    dfs("token issue root --name wide")
    token = dfs(f"token issue root --path {TOP}/ --name nightly")
    assert f"scope: {TOP}\ntoken name: nightly" in dfs("whoami", token)
    hadoop = json.loads(http("GET", "/webhdfs/v1/?op=GETDELEGATIONTOKEN", token)[1])["Token"]["urlString"]
    status, text = http("POST", "/api/v1/tokens", token, {"name": "web", "read_only": True})
    issued = json.loads(text)
    assert (status, issued["token"]["paths"]) == (201, [TOP]), text
    for child in dfs("token issue", token), hadoop, issued["secret"]:
        status, text = http("GET", f"/webhdfs/v1{LAKE}/secret?op=OPEN&delegation={child}", None)
        assert status == 403 and REFUSAL in text, text
    denied(s3_client(s3_key("", token)).get_object, Bucket="lake", Key="secret")
    refused(f"ls {TOP}/other", dfs(f"token issue --path {TOP}/d", token))
    for line in (
        f"token issue --path {LAKE}",
        "token revoke 1",
        "admin pause",
        f"quota set --names 5 {TOP}",
        "fsck",
    ):
        refused(line, token)
    for line in "token issue 2001", "token issue --acts-for-others":
        refused(line, token, "only the superuser")
    listed = json.loads(http("GET", "/api/v1/tokens", token)[1])
    assert {it["name"] for it in listed} == {"nightly", "web", ""} and all(it["paths"] for it in listed)
    assert http("DELETE", f"/api/v1/tokens/{issued['token']['id']}", token)[0] == 204
    refused("ls /", issued["secret"], "revoked")
    assert http("POST", "/api/v1/tokens", token, {"paths": ["/"], "path": "/"})[0] == 400
    http("GET", "/webhdfs/v1/?op=GETDELEGATIONTOKEN&renewer=yarn", dfs("token issue 2001"))
    delegated = json.loads(dfs("token list --json"))[-1]["id"]
    refused(f"token revoke {delegated}", dfs("token issue yarn --path /other"))
    dfs("token issue root --read-only")
    sibling = json.loads(dfs("token list --json"))[-1]["id"]
    refused(f"token revoke {sibling}", dfs("token issue root --read-only"))
    dfs(f"expire set --after 1d {TOP}/d", token)
    dfs(f"rm -r -skipTrash {TOP}/d", token)
    dfs(f"mkdir {TOP}/d", token)
    dfs(f"expire clear {TOP}/d", token)
    for path in "lake", f"{LAKE}/*", f"{TOP}/../x":
        refused(f"token issue --path {path}", None, "a path of a scope")


def a_read_only_token_changes_nothing():
    up("--secure", "--s3=9878")
    dfs(f"mkdir -p {LAKE}")
    dfs(f"put - {LAKE}/f", input="old")
    dfs(f"snapshot allow {LAKE}")
    token = dfs("token issue root --read-only --acts-for-others")
    assert dfs(f"cat {LAKE}/f", token) == "old"
    for line in (
        "put -f - {}/f",
        "rm {}/f",
        "setrep 1 {}/f",
        "snapshot create {} s",
        "expire set --after 1d {}",
    ):
        refused(line.format(LAKE), token, input="new")
    refused(f"storage set rs-6-3 {LAKE}", token)
    lock = {"path": f"{LAKE}/f"}
    assert http("POST", "/api/v1/locks", token, lock | {"mode": "write"})[0] == 403
    assert http("POST", "/api/v1/locks", token, lock | {"mode": "read"})[0] == 201
    s3 = s3_client(s3_key("", token))
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    denied(s3.put_bucket_lifecycle_configuration, Bucket="lake", LifecycleConfiguration={"Rules": [rule]})
    grant = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::lake/*"}
    denied(s3.put_bucket_policy, Bucket="lake", Policy=json.dumps({"Statement": [grant]}))
    denied(s3.create_multipart_upload, Bucket="lake", Key="k")
    top, _ = mount("mnt", f"cairn:{LAKE}", token)
    fails(errno.EROFS, (top / "f").write_text, "new")
    with open(top / "f") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        fails(errno.EACCES, fcntl.flock, file, fcntl.LOCK_EX)
        assert file.read() == "old"
    unmount(top)


def a_key_for_one_prefix_serves_real_clients():
    import duckdb
    import pyarrow.dataset
    import pyarrow.fs
    from deltalake import DeltaTable, write_deltalake

    up("--secure", "--s3=9878")
    dfs(f"mkdir -p -m 777 {LAKE}")
    key = s3_key(f"2001 --path {TOP}")
    s3, content = s3_client(key), random.Random(1).randbytes(9 << 20)
    s3.upload_fileobj(io.BytesIO(content), "lake", "a/in/large")
    assert s3.get_object(Bucket="lake", Key="a/in/large")["Body"].read() == content
    assert s3.head_object(Bucket="lake", Key="a/in/large")["ETag"].endswith('-2"')
    s3.delete_object(Bucket="lake", Key="a/in/large")
    assert dfs(f"ls {LAKE}/a") == ""
    for prefix in "b", "a/inx", "a/b/":
        denied(s3.list_objects_v2, Bucket="lake", Prefix=prefix)
    denied(s3.put_object, Bucket="lake", Key="a/inx")

    os.environ.update(key, SSL_CERT_FILE=os.environ["CAIRN_CA"])
    url = "s3://lake/a/in/delta"
    for mode in "error", "append":
        write_deltalake(url, pyarrow.table({"id": range(10)}), mode=mode)
    assert DeltaTable(url).to_pyarrow_dataset().scanner(use_threads=False).count_rows() == 20

    arrow = pyarrow.fs.S3FileSystem(
        endpoint_override="127.0.0.1:9878", tls_ca_file_path=os.environ["CAIRN_CA"]
    )
    pyarrow.dataset.write_dataset(
        pyarrow.table({"id": [1]}), "lake/a/in/arrow", format="parquet", filesystem=arrow
    )

    db = duckdb.connect(config={"autoinstall_known_extensions": False})
    [extension] = Path(str(resources.files("duckdb_extension_httpfs"))).rglob("httpfs.duckdb_extension")
    db.load_extension(str(extension))
    db.execute(f"""SET ca_cert_file = '{os.environ["CAIRN_CA"]}';
        CREATE SECRET (TYPE s3, ENDPOINT '127.0.0.1:9878', URL_STYLE 'path',
            KEY_ID '{key["AWS_ACCESS_KEY_ID"]}', SECRET '{key["AWS_SECRET_ACCESS_KEY"]}');
        COPY (SELECT range AS id, range % 3 AS part FROM range(1000))
            TO 's3://lake/a/in/duck' (FORMAT parquet, PARTITION_BY part)""")
    assert db.execute("SELECT sum(id) FROM 's3://lake/a/in/duck/*/*.parquet'").fetchone() == (499_500,)
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket="lake", PaginationConfig={"PageSize": 1})
    keys = [it["Key"] for page in pages for it in page.get("Contents", []) if it["Key"][-1] != "/"]
    assert keys == sorted(it.removeprefix(f"{LAKE}/") for it in dfs(f"find {TOP} -type f").split())
    dfs("fsck")


def users_of_one_bucket_upload_in_parts_side_by_side():
    up("--secure", "--s3=9878")
    dfs(f"mkdir -p {LAKE}/guest")
    dfs(f"chown -R 2001 {LAKE}")
    dfs(f"setfacl -m u:2002:rwx {LAKE}/guest")
    dfs(f"setfacl -m d:u:2002:rwx,d:o::--- {LAKE}")
    guest, owner = s3_client(s3_key("2002")), s3_client(s3_key("2001"))
    narrow = s3_client(s3_key(f"2001 --path {LAKE}/narrow"))
    denied(guest.create_multipart_upload, Bucket="lake", Key="own")
    uploads = {}
    for client, key in (guest, "guest/k"), (owner, "own"), (narrow, "narrow/k"):
        place = {"Bucket": "lake", "Key": key}
        uploads[key] = place | {"UploadId": client.create_multipart_upload(**place)["UploadId"]}
    for client, keys in (guest, ["guest/k"]), (narrow, ["narrow/k"]), (owner, ["narrow/k", "own"]):
        assert [it["Key"] for it in client.list_multipart_uploads(Bucket="lake")["Uploads"]] == keys
    for client in guest, narrow:
        denied(client.abort_multipart_upload, "NoSuchUpload", **uploads["own"])
    refused(f"put - {LAKE}/.s3-uploads/mine", dfs("token issue 2002"), "Permission denied", input="")
    narrow.abort_multipart_upload(**uploads["narrow/k"])
    dfs(f"quota set --each-child --space 1000 {LAKE}")
    owner.upload_part(**uploads["own"], PartNumber=2, Body=bytes(2000))
    extra = {"Bucket": "lake", "Key": "guest/extra"}
    extra["UploadId"] = guest.create_multipart_upload(**extra)["UploadId"]
    guest.upload_part(**extra, PartNumber=1, Body=bytes(600))
    denied(guest.upload_part, "QuotaExceeded", **extra, PartNumber=2, Body=bytes(600))
    guest.abort_multipart_upload(**extra)
    denied(guest.abort_multipart_upload, "NoSuchUpload", **extra)
    for client, key in (guest, "guest/k"), (owner, "own"):
        part = {"PartNumber": 1, "ETag": client.upload_part(**uploads[key], PartNumber=1, Body=key)["ETag"]}
        client.complete_multipart_upload(**uploads[key], MultipartUpload={"Parts": [part]})
        assert dfs(f"cat {LAKE}/{key}") == key
    dfs("fsck")


def a_mount_of_one_directory_survives_a_takeover_a_replay_and_a_rename():
    up("--secure")
    dfs("mkdir -p /site/home/ada /site/other")
    dfs("quota set --space 10G /site/home")
    token = dfs("token issue root --acts-for-others --path /site/home")
    alone = {"CAIRN_NOSHARECACHE": "0"}
    top, process = mount("mnt", "cairn:/site/home", token, **alone)
    assert os.listdir(top) == ["ada"] and top.stat().st_ino == int(dfs("stat --format %i /site/home"))
    space = os.statvfs(top)
    assert space.f_blocks * space.f_frsize <= 10 << 30
    for source in "cairn:/", "cairn:/site", "cairn:/site/home/ada":
        assert try_mount("second", source, None, **alone)[1] is None, source
        assert "already mounted" in Path("second.log").read_text()
    second, _ = mount("second", "cairn:/site/other", None, **alone)
    (second / "f").touch()
    refused(f"sync file:{top}/ada cairn:/site/home", None, "overlap")
    dfs(f"umount {second}")
    dfs("touch /site/home/theirs")
    eventually((top / "theirs").exists, "the mount shows the new file")

    with open(top / "ada/open", "w") as file:
        file.write("before ")
        file.flush()
        refused(f"mount --takeover cairn:/site/other {top}", token, "cannot change")
        predecessor, (_, process) = process, mount("mnt", "cairn:/site/home", token, "--takeover")
        assert predecessor.wait(120) == 0
        file.write("after")
    assert dfs("cat /site/home/ada/open") == "before after"

    (top / "job").mkdir()
    for number in range(200):
        (top / f"job/{number}").write_text(str(number))
    stop(process)
    unmount(top)
    for scope in "--path /site/other", "--read-only":
        wrong = dfs(f"token issue root --acts-for-others {scope}")
        attempt(f"mount --replay -o journal={Path.cwd()}/journal", wrong)
    assert not list(Path("journal").rglob("*.recovered"))
    another = dfs("token issue root --acts-for-others --path /site/home")
    top, process = mount("mnt", "cairn:/site/home", another)
    assert [(top / f"job/{it}").read_text() for it in range(200)] == [str(it) for it in range(200)]

    assert {it["user"] for it in json.loads(dfs("client ls --json"))} == {"root"}

    dfs("mv /site/home /moved")
    (top / "later").mkdir()
    for number in range(50):
        (top / f"later/{number}").write_text("later")
    # A replay would be refused outside the scope, so nothing may wait in the journal.
    freeze(process)
    assert dfs("cat /moved/later/49") == "later"
    process.send_signal(signal.SIGCONT)
    dfs("rm -r /moved")

    def is_stale():
        try:
            os.listdir(top)
        except OSError as error:
            return error.errno == errno.ESTALE

    eventually(is_stale, "the mount fails")
    assert "the mounted directory was deleted" in Path("mnt.log").read_text()
    dfs(f"umount {top}")
    assert not is_mounted(top)


def each_child_has_a_quota_and_a_gauge():
    up("--secure")
    dfs("mkdir -p /home/old /home/own")
    dfs("put - /home/file", input="x" * 2000)
    dfs("quota set --each-child --space 1000 --names 10 /home")
    dfs("quota set --space 5000 /home/own")
    dfs('mkdir /home/n"ew')
    for name in "old", 'n"ew':
        dfs(f"put - /home/{name}/f", input="x" * 950)
        refused(f"put - /home/{name}/g", None, "each directory in /home is 1000", input="x" * 51)
    dfs("put - /home/own/f", input="x" * 2000)
    refused("mv /home/own/f /home/old/g", None, "quota")
    [own] = json.loads(dfs("quota ls --json /home/own"))
    assert (own["space_quota_bytes"], own["name_quota"]) == (5000, 10)
    assert "/home/*" in dfs("quota ls")

    lines = http("GET", "/metrics", dfs("token issue root --read-only"))[1].splitlines()
    assert 'dfs_quota_space_used_bytes{path="/home/n%22ew"} 950' in lines
    assert 'dfs_quota_space_limit_bytes{path="/home/own"} 5000' in lines
    assert lines.index("# EOF") == len(lines) - 1
    for token in None, "expired", dfs("token issue 2001"), dfs("token issue root --path /other"):
        status, text = http("GET", "/metrics", token)
        assert status == 200 and "/home" not in text and "dfs_namenode_" in text
        assert ("dfs_quota_readable 0" in text) == bool(token)

    dfs("mkdir /large")
    dfs("put - /large/f", input="x" * 1001)
    refused("mv /large /home/large", None, "each directory in /home is 1000")
    top, _ = mount("mnt", "cairn:/home", None)
    for number in range(5):
        (top / f"user-{number}").mkdir()
        fails(errno.EDQUOT, (top / f"user-{number}/f").write_bytes, bytes(1001))
    dfs(f"umount {top}")

    dfs("mv /home/old /left")
    dfs("put - /left/g", input="x" * 2000)
    dfs("quota clear --each-child /home")
    dfs('put - /home/n"ew/g', input="x" * 2000)
    dfs("fsck")


def the_recipes_of_the_guide_work():
    up("--secure", "--s3=9878")
    s3_client(s3_key("root")).create_bucket(Bucket="lake")
    blocks = re.findall(r"```sh\n(.*?)```", (REPOSITORY / "docs/guide/scopes.md").read_text(), re.DOTALL)
    # `make three-machines` has a cluster that machines can join.
    lines = [it for block in blocks[:2] for it in block.splitlines() if "join-token" not in it]
    said = [dfs(line.removeprefix("sudo dfs ")) for line in lines]
    s3 = s3_client(dict(word.split("=") for word in said[0].split()[1:]))
    s3.upload_fileobj(io.BytesIO(bytes(9 << 20)), "lake", "incoming/large")
    assert [it["Key"] for it in s3.list_objects_v2(Bucket="lake", Prefix="incoming/l")["Contents"]]
    denied(s3.put_object, Bucket="lake", Key="incoming-old/small")
    s3.head_bucket(Bucket="lake")
    s3.put_object(Bucket="lake", Key="incoming/")
    denied(s3.put_object, Bucket="lake", Key="incoming-old/")
    dfs("mkdir /home/ada")
    assert json.loads(dfs("quota ls --json /home/ada"))[0]["space_quota_bytes"] == 100 << 30


def an_open_cluster_refuses_a_scope():
    up()
    refused("token issue --path /a", None, 'scopes require auth = "tokens"')


run("ip", "link", "set", "lo", "up")
globals()[sys.argv[1]]()
