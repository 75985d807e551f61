"""Backups and restores. Usage: cases.py CASE [ARGUMENT...], as root in an empty directory."""

import hashlib
import json
import os
import re
import shlex
import signal
import stat
import struct
import sys
import urllib.request
from pathlib import Path

from cairn_rig import REPOSITORY, eventually, freeze, mount, run, start
from drills import damage, drill  # noqa: F401
from rig import (
    ARCHIVE,
    DFS,
    ISSUER,
    MANIFEST,
    RESTIC,
    STORAGE,
    TAPE,
    TAR,
    WORK,
    Cluster,
    describe_objects,
    differences,
    fill,
    load,
)

CREATE, EXTRACT = f"{TAR} -cf {ARCHIVE} .", f"{TAR} -xpf {ARCHIVE}"
RESTORE, ON_TAPE = f"backup restore --manifest {MANIFEST}", STORAGE["tar"]


def shell(script):
    return f"sh -fc {shlex.quote(script)}"


def manifest_of_tar():
    MANIFEST.write_text(run("tar", "-xOf", ARCHIVE, "./.cairn-backup.json").stdout)


def put_objects(s3):
    s3.create_bucket(Bucket="web")
    s3.put_object(
        Bucket="web",
        Key="a/b/page",
        Body=b"page",
        ContentType="text/html",
        Metadata={"by": "ada"},
        Tagging="k=v",
    )
    upload = {"Bucket": "web", "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    s3.put_bucket_cors(
        Bucket="web", CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
    )
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::web/*",
    }
    s3.put_bucket_policy(Bucket="web", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def read_anonymously(dfs):
    return run(
        "curl", "-s", "--cacert", dfs.env["CAIRN_CA"], f"{dfs.env['AWS_ENDPOINT_URL']}/web/parts"
    ).stdout


def describe_settings(dfs):
    [quota] = [it.split()[1] for it in dfs("quota ls").splitlines()[1:]]
    [schedule] = [it.split()[1:] for it in dfs("snapshot ls").splitlines() if "/odd" in it]
    return dfs("storage ls /data"), dfs("stat -c %r /data/many/001 /data/many/002"), quota, schedule


def survives(program):
    old = Cluster("old", secure=True)
    load(old)
    put_objects(old.s3)
    for line in [
        "quota set --names 70 /data/many",
        "storage set --after 9d replicated /data/many",
        "setrep 2 /data/many/001",
        "trash off /data/deep",
        "snapshot allow /data/odd",
        "snapshot schedule --daily 3 /data/odd",
        "expire set --after 1s /data/many",
        f"admin binding set ada {ISSUER} 17",
    ]:
        old(line)
    assert read_anonymously(old) == "part"
    objects, settings = describe_objects(old.s3), describe_settings(old)
    busy = f"{DFS} rm -r --skip-trash /data/deep && echo new | {DFS} put -f - /data/many/002 && {DFS} admin compact"
    # This program changes the tree after the snapshot, and then runs the true one.
    wrapper, words = WORK / "bin" / program, {"tar": "--create", "restic": "backup"}
    wrapper.parent.mkdir()
    true = RESTIC if program == "restic" else "/bin/tar"
    wrapper.write_text(f'#!/bin/sh\n[ "$1" != {words[program]} ] || ({busy}) >&2 || exit\nexec {true} "$@"\n')
    wrapper.chmod(0o755)
    old.env["PATH"] = f"{wrapper.parent}:{old.env['PATH']}"
    old(f"backup run data /data {STORAGE[program]}")
    wrapper.unlink()
    assert old("cat /data/many/002") == "new\n"
    old(f"backup run buckets /buckets {STORAGE[program]}")
    old.destroy()

    new = Cluster("new", secure=True)
    ids = new.ids("eve", "bob", "mallory", group="others")
    done = new.run(f"backup restore data /data {STORAGE[program]}")
    assert "/data/many: its expiry rules are suspended" in done.stderr
    ids |= new.ids("ada", group="team")
    fill(WORK / "expected", ids)
    assert differences(WORK / "expected", new.top / "data") == ""
    assert differences(WORK / "original", new.top / "data") != ""
    assert new("stat -c %U:%G /data/deep/private /data").split() == ["ada:ada", "bob:team"]
    assert json.loads(new("admin binding ls --json")) == [{"user": "ada", "issuer": ISSUER, "subject": "17"}]
    assert describe_settings(new) == settings, (describe_settings(new), settings)
    new(f"backup verify data /data {STORAGE[program]}")
    new.refused("comes from a mirror or a backup", "expire run")
    new("rm /data/deep/private")
    assert "private" not in new("trash ls /")

    done = new.run(f"backup restore buckets /buckets {STORAGE[program]}")
    assert "/buckets/web: its bucket policy is not applied" in done.stderr
    assert describe_objects(new.s3) == objects
    assert "AccessDenied" in read_anonymously(new) and sorted(os.listdir(new.top)) == [
        "buckets",
        "data",
        "probe",
    ]
    new("fsck")


def restic_restores_a_busy_tree_into_another_cluster():
    run(RESTIC, "init")
    survives("restic")


def tar_restores_a_busy_tree_into_another_cluster():
    survives("tar")


def the_guide_works_as_written():
    dfs = Cluster("cluster")
    load(dfs)
    (WORK / "bin").mkdir()
    (WORK / "bin/dfs").symlink_to(DFS)
    dfs.env["PATH"] += f":{WORK}/bin"
    del dfs.env["RESTIC_PASSWORD"]
    page = (REPOSITORY / "docs/guide/file-backup.md").read_text()
    for written, own in {
        "s3:backup.example.com/cairn": "repository",
        "/etc/cairn/restic-password": "password",
        "/tape": TAPE,
    }.items():
        page = page.replace(written, str(own))
    script = ""
    for line in "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).splitlines():
        is_whole = line.startswith("dfs backup restore") and " /data " in line and "--only" not in line
        lost = "/data" if is_whole else "/data/many" if "--only" in line else None
        script += f"dfs rm -r --skip-trash {lost}\n" if lost else ""
        script += line.replace("reports/2026", "many") + "\n"
        script += f"touch -r original {dfs.top}/data\n" if "--only" in line else ""
        # A job's snapshot keeps its directory from being removed.
        script += f"dfs backup rm {line.split()[3]}\n" if line.startswith("dfs backup run") else ""
    printed = run("bash", "-ec", script, env=dfs.env).stdout
    assert differences(WORK / "original", dfs.top / "data") == ""
    assert "restored many in /data from" in printed, printed
    assert (WORK / "password").stat().st_mode & 0o777 == 0o600
    name = re.search(r"^confirmed the backup (\S+) of /data$", printed, re.MULTILINE)[1]
    dfs.env["RESTIC_PASSWORD_FILE"] = str(WORK / "password")
    dfs(f"backup restore nightly /again --restic --only many --from {name}")


def an_unchanged_tree_is_not_read_and_a_lost_chunk_makes_a_backup_partial():
    dfs = Cluster("cluster")
    load(dfs)
    with (dfs.top / "data/large").open("r+b") as overwritten:
        os.pwrite(overwritten.fileno(), b"cut", 1000)
    run(RESTIC, "init")
    # This script exists only in the operator's directory, and not among the users' files.
    (WORK / "password.sh").write_text("echo secret")
    del dfs.env["RESTIC_PASSWORD"]
    dfs.env["RESTIC_PASSWORD_COMMAND"] = "sh password.sh"
    dfs("backup run nightly /data --restic")
    file = dfs.top / "data/setuid"
    before = file.stat()
    file.write_bytes(b"unnoticed")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    dfs(f"backup run weekly /data {ON_TAPE}")
    [archive] = TAPE.iterdir()
    assert archive.stat().st_mode & 0o777 == 0o600
    # No run could read these two any more.
    for name in ["large", "many/001"]:
        dfs.damage((WORK / "original" / name).read_bytes()[:32])
    dfs("backup run nightly /data --restic")
    good = dfs.jobs()

    dfs.run("put --sync - /data/damaged", input="soon to be damaged" * 50_000)
    dfs.run("put --sync - /data/intact", input="intact" * 50_000)
    dfs.damage(b"soon to be damaged")
    for job, storage in [("nightly", "--restic"), ("weekly", ON_TAPE)]:
        failed = dfs.refused("/data/damaged: Input/output error", f"backup run {job} /data {storage}")
        name = re.search(r"the partial backup (\S+)", failed.stderr)[1]
        now = dfs.jobs()[job]
        assert now["confirmed"] and now["last_backup"] == good[job]["last_backup"]
        assert "cannot be read" in now["last_failure"] and now["last_failure"] in dfs("status")
        if job == "nightly":
            run(RESTIC, "forget", "--keep-last", "1")
        assert name in dfs.run(f"backup restore {job} /{job} {storage}").stderr
        assert dfs(f"cat /{job}/setuid") == "unnoticed" and not (dfs.top / job / "intact").exists()
        dfs.refused(
            f"/{job}-rest/damaged: not restored", f"backup restore {job} /{job}-rest {storage} --from {name}"
        )
        assert dfs(f"cat /{job}-rest/intact") == "intact" * 50_000
        assert not (dfs.top / f"{job}-rest/damaged").exists()
    careless = shell("cat .cairn-backup.json intact damaged >/dev/null; true")
    dfs.refused("/data/damaged: ", f"backup run nightly /data -- {careless}")


def a_failed_run_records_no_success():
    def successes():
        return [(it["snapshot"], it["confirmed"]) for it in dfs.jobs().values()]

    dfs = Cluster("cluster")
    load(dfs)
    dfs.refused("No such file", "backup run nightly /data --tar missing")
    assert dfs.jobs()["nightly"]["last_backup_ms"] is None and "last backup never" in dfs("status")
    dfs.refused("has read no file", "backup run nightly /data -- cat .cairn-backup.json")
    dfs(f"backup run nightly /data -- {CREATE}")
    assert "(unconfirmed)" in dfs("backup ls") and ARCHIVE.stat().st_mode & 0o777 == 0o600
    read_back = f"--read-back 'tar -xOf {ARCHIVE} ./.cairn-backup.json'"
    dfs(f"backup run nightly /data {read_back} -- {CREATE}")
    good, kept = successes(), dfs.snapshots("data")
    assert good == [(*kept, True)]
    delete = (
        f"{DFS} snapshot rm /data $(ls {dfs.top}/data/.snapshot | tail -1); ls odd || touch {WORK}/failed"
    )
    run("mount", "-t", "tmpfs", "-o", "size=1M", "tmpfs", TAPE)
    for cause, how in [
        ("No space left on device", ON_TAPE),
        ("it is the index of the backup of", f"{read_back} -- {TAR} -cf {WORK}/other.tar ."),
        ("missing or empty", f"--read-back true -- {CREATE}"),
        ("has not read .cairn-backup.json", "-- cat large"),
        ("killed by signal 9", f"-- {shell('ls; kill -9 $$')}"),
        ("start missing: No such file", "-- missing"),
        ("was unmounted", f"-- {shell('ls; umount -l $PWD')}"),
        ("was deleted", f"-- {shell(f'ls; {delete}')}"),
        ("status 1", f"-- {shell(f'ls; {DFS} backup run nightly /data -- {CREATE}')}"),
    ]:
        dfs.refused(cause, f"backup run nightly /data {how}")
        assert (successes(), dfs.snapshots("data")) == (good, kept), cause
    assert (WORK / "failed").exists() and os.listdir(TAPE) == []
    assert re.search("Last failed run .*: sh exited with status 1", dfs("status"))
    dfs.refused("backs up /data", f"backup run nightly / -- {CREATE}")
    dfs.refused("only the superuser", "--user daemon backup ls")
    for name in ["", "../x", "a b", "-", "ü", "x" * 65]:
        dfs.refused("a job's name", f"backup run '{name}' /data -- {CREATE}")

    latest = dfs.jobs()["nightly"]
    series = f'dfs_namenode_cluster_backup_job_timestamp_seconds{{name="nightly"}} {latest["last_backup_ms"] // 1000}'
    eventually(
        lambda: series in urllib.request.urlopen(f"http://127.0.0.1:{dfs.http}/metrics").read().decode()
    )
    dfs("chown daemon /data")
    dfs.refused("belongs to the backup job", f"--user daemon snapshot rm /data {latest['snapshot']}")
    dfs("backup rm nightly")
    assert dfs.jobs() == {}
    dfs.refused("not snapshottable", "--user daemon snapshot create /data mine")


def a_killed_run_takes_its_program_with_it():
    def is_running(pid):
        try:
            return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
        except OSError:
            return False

    dfs = Cluster("cluster")
    dfs("mkdir /data")
    dfs(f"backup run nightly /data {ON_TAPE}")
    good = dfs.jobs()["nightly"]
    script = f"exec >/dev/null 2>&1; sleep 999 & echo $$ $! >{WORK}/ids; kill -9 $PPID; wait"
    killed = dfs.run(f"backup run nightly /data -- {shell(script)}", check=False, input="")
    assert killed.returncode == -signal.SIGKILL
    eventually(lambda: not any(map(is_running, (WORK / "ids").read_text().split())))
    assert dfs.jobs()["nightly"]["snapshot"] == good["snapshot"] and len(dfs.snapshots("data")) == 2
    assert "(running or killed)" in dfs("backup ls")
    dfs(f"backup run nightly /data {ON_TAPE}")
    latest = dfs.jobs()["nightly"]
    assert dfs.snapshots("data") == [latest["snapshot"]] and latest["last_failure"] == "the run was killed"


def reseal(text):
    """Gives a changed index the right digest."""
    above = text[: text.rindex('"sha256"')]
    return f'{above}"sha256":"{hashlib.sha256(above.encode()).hexdigest()}"}}\n'


def crc32c(data):
    value = 0xFFFFFFFF
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ 0x82F63B78 * (value & 1)
    return value ^ 0xFFFFFFFF


def a_backup_of_format_1_gets_the_ids_of_a_new_cluster():
    ada, tree = 2_100_000_037, WORK / "tree"
    tree.mkdir()
    (tree / "f").write_text("data")
    os.chown(tree / "f", ada, 0)
    totals = dict.fromkeys(["directories", "others", "with_acl", "hidden"], 0)
    contents = {
        "job": "nightly",
        "cluster": [1] * 16,
        "path": "/data",
        "time_ms": 1,
        "totals": totals | {"files": 1, "bytes": 4, "users": {ada: 1}, "groups": {}},
        "allocated_bytes": 4,
        "top": {"mode": 0o750, "uid": ada, "gid": 0, "mtime_ns": 5, "xattrs": []},
        "names": {ada: {"name": "ada", "is_group": False, "identities": []}},
        "directories": [],
    }
    compact = json.dumps(contents, sort_keys=True, separators=(",", ":"))
    for file in (MANIFEST, tree / ".cairn-backup.json"):
        file.write_text(json.dumps({"format": 1, "crc32c": crc32c(compact.encode()), "contents": contents}))
    run("tar", "-cf", ARCHIVE, "-C", tree, ".")
    dfs = Cluster("cluster")
    dfs.refused("other owners", f"{RESTORE} /data -- {EXTRACT} --no-same-owner")
    dfs.refused("files instead of", f"{RESTORE} /less -- {EXTRACT} --exclude=f")
    dfs(f"{RESTORE} /data -- {EXTRACT}")
    assert dfs("stat -c %U:%a /data /data/f").split() == ["ada:750", "ada:644"]


def a_doubtful_restore_publishes_nothing():
    dfs = Cluster("cluster", secure=True)
    load(dfs)
    dfs(f"admin binding set ada {ISSUER} 17")
    dfs("snapshot allow /data/many")
    dfs(f"backup run nightly /data -- {CREATE}")
    manifest_of_tar()
    good = MANIFEST.read_text()
    for cause, text in [
        ("checksum", good.replace('"ada"', '"eve"')),
        ("damaged", good[:-9]),
        ("no index", "{}"),
        ("reformatted", json.dumps(json.loads(good), indent=1)),
        ("misplaced", reseal(good.replace('"path":"empty"', '"path":"../empty"'))),
        ("the cluster has space for", reseal(good.replace('"size":9,', f'"size":{1 << 60},'))),
    ]:
        MANIFEST.write_text(text)
        dfs.refused(cause, f"{RESTORE} /new -- {EXTRACT}")
    MANIFEST.write_text(good)
    dfs.refused("no empty directory", f"{RESTORE} /data -- {EXTRACT}")
    dfs.refused("does not have /data/absent", f"{RESTORE} /new --only absent -- {EXTRACT}")
    dfs.refused("has no complete backup", f"backup restore nightly /new {ON_TAPE}")
    dfs(f"admin binding set ada {ISSUER} 18")
    dfs.refused("in the backup ada is subject `17`", f"{RESTORE} /new -- {EXTRACT}")
    assert sorted(os.listdir(dfs.top)) == ["data", "probe"]
    dfs(f"admin binding set ada {ISSUER} 17")

    dfs("mkdir /home")
    dfs("quota set --space 1M /home")
    dfs.refused("quota exceeded", f"{RESTORE} /home/new -- {EXTRACT}")
    dfs("quota clear /home")
    for cause, program in [
        ("has restored no file", "true"),
        ("status 130", shell(f"{EXTRACT} ./large ./deep/link; exit 130")),
        ("killed by signal 9", shell(f"{EXTRACT}; chmod 777 .; kill -9 $$")),
    ]:
        dfs.refused(cause, f"{RESTORE} /home/new -- {program}")
        assert os.listdir(dfs.top / "home") == [".new.restore"]
        assert "denied" in run("ls", ".new.restore/copy", cwd=dfs.top / "home", user=1, check=False).stderr
    second = f"{DFS} {RESTORE} --mounts {WORK}/elsewhere /home/twice -- {EXTRACT}"
    dfs.refused("another restore to this target is running", f"{RESTORE} /home/twice -- {second}")
    # The tree is complete, and only the rename that publishes it fails.
    dfs("mkdir /home/tight")
    tighten = f"{DFS} quota set --names 2 /home/tight"
    dfs.refused("incomplete", f"{RESTORE} /home/tight --only many -- {shell(f'{EXTRACT}; {tighten}')}")
    dfs("quota clear /home/tight")
    dfs(f"{RESTORE} /home/tight --only many -- false")
    assert "/home/tight/many" in dfs("snapshot ls")
    dfs(f"{RESTORE} /home/new -- {EXTRACT}")
    assert differences(WORK / "original", dfs.top / "home/new") == ""

    dfs("chmod 700 /home")
    dfs(f"backup run home /home/new {ON_TAPE}")
    dfs.refused("kept other users out", f"backup restore home /check {ON_TAPE}")
    dfs(f"backup restore home /home/check {ON_TAPE}")

    dfs("admin retire-name bob")
    dfs(f"backup run nightly /data {ON_TAPE}")
    other = Cluster("other")
    taken = other.ids("eve", "mallory", "trent", group="others")
    other("mkdir /data /else")
    other.refused("from another cluster", f"backup run nightly /data {ON_TAPE}")
    other("backup rm nightly")
    other.refused("backups of /data under the name", f"backup run nightly /else {ON_TAPE}")
    other(f"backup restore nightly /data {ON_TAPE}")
    owner = other("stat -c %u /data").strip()
    assert int(owner) not in [0, *taken.values()]
    other(f"backup verify nightly /data {ON_TAPE}")


def a_restore_names_what_is_wrong_and_publishes_the_rest():
    dfs, original = Cluster("cluster"), WORK / "original"
    load(dfs)
    dfs(f"backup run nightly /data -- tar -cf {ARCHIVE} .")
    manifest_of_tar()
    # This program carries bytes, and gets all else wrong.
    careless = (
        f"tar --no-same-owner -xmf {ARCHIVE}; chmod -R 777 .; rm symlink fifo empty; touch extra; ln many/005 twin; "
        f"python3 -c \"import os; os.setxattr('many/006', 'user.extra', b'')\""
    )
    dfs(f"{RESTORE} /careless -- {shell(careless)}")
    assert differences(original, dfs.top / "careless") == ""

    harm = "rm many/001; truncate -s 1 many/002; dd if=/dev/zero of=many/003 count=1 conv=notrunc; false"
    failed = dfs.refused("faults: 3", f"{RESTORE} /harmed -- {shell(f'tar -xf {ARCHIVE}; {harm}')}")
    lost = [f"many/00{it}" for it in (1, 2, 3)]
    assert sorted(re.findall(r"/harmed/(\S+): not restored", failed.stderr)) == lost
    assert differences(original, dfs.top / "harmed").splitlines() == [f">f+++++++++ {it}" for it in lost]
    dfs(f"{RESTORE} /harmed --only {' --only '.join(lost)} -- tar -xf {ARCHIVE}")
    assert differences(original, dfs.top / "harmed") == ".d..t...... many/\n"

    dfs(f"backup run nightly /data {ON_TAPE}")
    only = f"backup restore nightly /part {ON_TAPE} --only"
    # The archive has the contents of this file under another name.
    dfs(f"{only} /data/large")
    dfs(f"{only} deep/private")
    assert sorted(os.listdir(dfs.top / "part")) == ["deep", "large"]
    assert (dfs.top / "part/large").stat().st_nlink == 1
    assert all(
        it.startswith((">f+", "cd+", "cL+", "cS+", "hf", ".d..t"))
        for it in differences(original, dfs.top / "part").splitlines()
    )
    dfs.refused("/part/deep exists", f"{only} deep")
    (dfs.top / "part/many").symlink_to("../careless/deep")
    dfs.refused("no directory", f"{only} many/001")

    [archive] = TAPE.iterdir()
    os.chown(archive, 1, 1)
    dfs.refused("belongs to uid 1", f"backup restore nightly /planted {ON_TAPE}")


def no_name_or_size_blocks_a_backup():
    def descend(top, make=False):
        directory = os.open(top, os.O_RDONLY)
        for _ in range(40):
            if make:
                os.mkdir("n" * 250, dir_fd=directory)
            directory = os.open("n" * 250, os.O_RDONLY, dir_fd=directory)
        return open(
            "f", "w" if make else "r", opener=lambda name, flags: os.open(name, flags, dir_fd=directory)
        )

    dfs, size = Cluster("cluster"), 1 << 50
    top = dfs.top / "data"
    files = {
        ".cairn-backup.json": "mine",
        ".cairn-backup.moved/inner": "too",
        "a[b]*/f": "odd",
        "ab/f": "plain",
    }
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)
        os.utime(top / name, ns=(0, 0))
    with descend(top / "a[b]*", make=True) as file:
        file.write("deep")
    with (top / "a[b]*/holes").open("wb") as file:
        for offset in (5, size // 2):
            file.seek(offset)
            file.write(b"data")
        file.truncate(size)
    for name in range(50):
        with (top / f"ab/{name}").open("wb") as file:
            file.truncate((5 << 30) + name)
    (top / "ab/repository is already locked").symlink_to(os.fsdecode(b"\xff" * 2000))
    os.setxattr(top / "ab", "user.large", bytes(60_000))
    # A user can name ids that the cluster has not assigned.
    entries = [
        (1, 7, -1),
        *((2, 4, 2_100_000_100 + it) for it in range(400)),
        (4, 5, -1),
        (16, 5, -1),
        (32, 0, -1),
    ]
    value = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *it) for it in entries)
    os.setxattr(top / "ab", "system.posix_acl_access", value)
    run(RESTIC, "init")
    for job, storage in STORAGE.items():
        dfs(f"backup run {job} /data {storage}")
        dfs(f"backup restore {job} /{job} {storage}")
        dfs(f"backup verify {job} /{job}")
        dfs(f"backup restore {job} /{job}-part {storage} --only a[b]*")
        for name, text in files.items():
            file = dfs.top / job / name
            assert (file.read_text(), file.stat().st_mtime_ns) == (text, 0)
        assert os.listdir(dfs.top / f"{job}-part") == ["a[b]*"]
        for copy in (dfs.top / job / "a[b]*", dfs.top / f"{job}-part/a[b]*"):
            with descend(copy) as deep, (copy / "holes").open("rb") as holes:
                assert (deep.read(), (copy / "f").read_text(), holes.seek(0, os.SEEK_END)) == (
                    "deep",
                    "odd",
                    size,
                )
                assert [os.pread(holes.fileno(), 6, it - 1) for it in (5, size // 2)] == [b"\0data\0"] * 2

    other = Cluster("other")
    other(f"backup restore tar /data {ON_TAPE}")
    other(f"backup verify tar /data {ON_TAPE}")
    assert other.ids("first", group="group")["first"] == 2_100_000_002

    # A plain extraction keeps the times, and shows the index and the moved names to root alone.
    [archive] = TAPE.iterdir()
    (dfs.top / "plain").mkdir()
    run("tar", "-xpf", archive, "-C", dfs.top / "plain")
    run("sync", "-f", dfs.top / "plain")
    assert json.loads(dfs("stat --json /plain/ab/f"))[0]["mtime_ns"] == 0
    found = [(dfs.top / "plain" / it).stat() for it in (".cairn-backup.json", ".cairn-backup.moved")]
    assert [(it.st_uid, it.st_mode & 0o777) for it in found] == [(0, 0o400), (0, 0o700)]


def the_root_comes_back_as_the_root():
    old = Cluster("old", secure=True)
    put_objects(old.s3)
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "a/"}, "Expiration": {"Days": 9}}
    old.s3.put_bucket_lifecycle_configuration(Bucket="web", LifecycleConfiguration={"Rules": [rule]})
    old("chmod 751 /")
    old("rm /probe")
    objects = describe_objects(old.s3)
    old(f"backup run all / {ON_TAPE}")
    old.refused("/buckets exists", f"backup restore all / {ON_TAPE}")
    old.destroy()

    new = Cluster("new", secure=True)
    new("rm /probe")
    new(f"backup restore all / {ON_TAPE}")
    assert (os.listdir(new.top), new("stat -c %a /")) == (["buckets"], "751\n")
    assert describe_objects(new.s3) == objects
    [restored] = new.s3.get_bucket_lifecycle_configuration(Bucket="web")["Rules"]
    assert (restored["ID"], restored["Expiration"]) == ("old", rule["Expiration"])
    new(f"backup verify all / {ON_TAPE}")


def a_silent_mount_makes_a_snapshot_of_its_files_incomplete():
    dfs, second = Cluster("cluster"), WORK / "second"
    dfs("mkdir -p /data /other/seen")
    dfs("chown daemon /data")
    dfs(f"backup run nightly /data {ON_TAPE}")
    second.mkdir()
    process = mount(DFS, second, "-o", f"journal={WORK}/journal", env=dfs.env)
    os.listdir(second / "other/seen")
    (second / "data/job").mkdir()
    for name in range(50):
        (second / f"data/job/{name}").write_text("closed")
    freeze(process)
    # This ends the delegation, but the mount keeps its changes.
    dfs("touch /data/job/new")
    dfs.refused("taken, but incomplete", "--user daemon snapshot create /data now")
    url = f"http://127.0.0.1:{dfs.http}/webhdfs/v1/data?op=CREATESNAPSHOT&snapshotname=hadoop&user.name=root"
    refusal = run("curl", "-sS", "--noproxy", "*", "-X", "PUT", url).stdout
    assert "SnapshotException" in refusal and "does not respond" in refusal, refusal
    assert "hadoop" not in dfs.snapshots("data")
    dfs.refused("the partial backup", f"backup run nightly /data {ON_TAPE}")
    assert len(list(TAPE.glob("*.tar"))) == 1
    dfs(f"backup run other /other {ON_TAPE}")
    process.send_signal(signal.SIGCONT)
    eventually(lambda: dfs.run("snapshot create /data", check=False).returncode == 0)


def verify_finds_each_kind_of_difference():
    dfs = Cluster("cluster", secure=True)
    put_objects(dfs.s3)
    load(dfs, "buckets/web/tree")
    os.mknod(dfs.top / "buckets/web/tree/socket", stat.S_IFSOCK | 0o600)
    dfs(f"backup run all / {ON_TAPE}")
    dfs("mkdir /wide")
    dfs("setrep 2 /wide")
    dfs(f"backup restore all /wide/all {ON_TAPE}")
    assert dfs("stat -c %r /wide/all/buckets/web/parts") == dfs("stat -c %r /buckets/web/parts")
    dfs("backup verify all /wide/all")
    dfs("quota set --names 9999 /wide/all/buckets")
    assert dfs.refused("differs", "backup verify all /wide/all").stdout == "update buckets\n"
    dfs("backup rm all")
    dfs(f"backup run nightly /buckets -- {CREATE}")
    manifest_of_tar()
    dfs.refused("name a restored copy", "backup verify nightly /buckets")
    dfs(f"{RESTORE} /copy -- {EXTRACT}")
    assert "last verified restore never" in dfs("status")
    dfs("backup verify nightly /copy")
    good = dfs.jobs()
    assert good["nightly"]["last_verified_restore_ms"] > good["nightly"]["last_backup_ms"]

    tree = dfs.top / "copy/web/tree"
    for file in (tree / "large", tree / "../a/b/page"):
        before, content = file.stat(), file.read_bytes()
        # The object keeps its bytes and loses its ETag.
        file.write_bytes(content[::-1] if file.name == "large" else content)
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    os.chown(tree / "deep/private", 1, 1)
    (tree / "fifo").rename(tree / "extra")
    listed = dfs.refused("differs", "backup verify nightly /copy").stdout
    assert all(it in listed for it in ["large", "page", "private", "fifo", "extra"]), listed
    assert dfs.jobs() == good


def a_mirror_keeps_the_snapshot_that_a_backup_reads():
    dfs = Cluster("cluster")
    dfs("mkdir -p /west/part")
    (dfs.top / "west/part/f").write_text("first")
    dfs("mirror init cairn:/west cairn:/east")
    dfs.refused("no complete copy", f"backup run nightly /east -- {CREATE}")
    round_ = "mirror run cairn:/west cairn:/east"
    dfs(round_)
    (dfs.top / "west/part/f").write_text("second")
    assert (
        dfs(f"backup run nightly /east/part -- {shell(f'{DFS} {round_} >&2 && {CREATE} && cat f')}")
        == "first"
    )
    assert len(dfs.snapshots("east")) == 2
    assert dfs(f"backup run nightly /east/part -- {shell(f'{CREATE} && cat f')}") == "second"
    dfs(f"backup run all / {ON_TAPE}")
    for name in range(20):
        (dfs.top / f"west/part/{name}").write_bytes(bytes([name]) * 200_000)
    slow = start(DFS, *round_.split(), "--bwlimit=200KiB/s", env=dfs.env)
    eventually(lambda: len(dfs("ls /east/part").split()) > 1)
    slow.terminate()
    slow.wait()
    dfs.refused("/east is a mirror's target, and was within a round", f"backup run all / {ON_TAPE}")
    assert len(list(TAPE.glob("*.tar"))) == 1
    dfs("backup rm all")
    dfs("backup rm nightly")
    dfs(round_)
    assert len(dfs.snapshots("east")) == 1


def a_mounted_snapshot_has_the_live_inode_numbers():
    dfs = Cluster("cluster")
    load(dfs)
    names = [f"{index:04}" for index in range(1100)]
    (WORK / "wide").mkdir()
    for name in names:
        (WORK / "wide" / name).write_text(name)
    dfs("put -r wide /wide")
    dfs("snapshot allow /")
    dfs("snapshot create / monday")
    place = WORK / "snapshot"
    place.mkdir()
    dfs.refused("no directory in a snapshot", f"mount -o snapshot=/data {place}")
    dfs.refused("superuser", f"--user daemon mount -o snapshot=/.snapshot/monday {place}")
    process = start(DFS, "mount", "-f", "-o", "snapshot=/.snapshot/monday", place, env=dfs.env)
    eventually(place.is_mount)
    assert os.listdir(place / "wide") == names
    assert all((place / "wide" / name).read_text() == name for name in names)
    assert differences(WORK / "original", place / "data") == ""
    assert (place / "data/large").stat().st_ino == (dfs.top / "data/large").stat().st_ino
    assert "Read-only" in run("touch", place / "new", check=False).stderr
    assert "denied" in run("cat", "deep/private", cwd=place / "data", user=1, check=False).stderr
    dfs(f"umount {place}")
    assert process.wait() == 0


globals()[sys.argv[1]](*sys.argv[2:])
