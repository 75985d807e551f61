"""Backups and restores. Usage: cases.py CASE, as root in an empty directory."""

import json
import os
import shlex
import stat
import sys
import urllib.request

from cairn_rig import eventually, run, start
from rig import ARCHIVE, DFS, ISSUER, MANIFEST, RESTIC, TAR, WORK, Cluster, differences, fill

CREATE, EXTRACT = f"{TAR} -cf {ARCHIVE} .", f"{TAR} -xpf {ARCHIVE}"
RESTORE = f"backup restore --manifest {MANIFEST}"


def shell(script):
    return f"sh -fc {shlex.quote(script)}"


def crc32c(data):
    value = 0xFFFFFFFF
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ 0x82F63B78 * (value & 1)
    return value ^ 0xFFFFFFFF


def manifest_of_tar():
    MANIFEST.write_text(run("tar", "-xOf", ARCHIVE, "./.cairn-backup.json").stdout)


def manifest_of_restic():
    MANIFEST.write_text(run(RESTIC, "dump", "latest", "/.cairn-backup.json").stdout)


def load(dfs, path="data"):
    """Copies a local tree into the cluster."""
    fill(WORK / "original", dfs.ids("ada", "bob", group="team"))
    run("rsync", "-aHAXS", "--numeric-ids", f"{WORK}/original/", dfs.top / path)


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


def describe_objects(s3):
    def content(reply):
        return {key: value for key, value in reply.items() if key != "ResponseMetadata"}

    listed = s3.list_objects_v2(Bucket="web")["Contents"]
    found = [s3.list_buckets()["Buckets"], listed, content(s3.get_bucket_cors(Bucket="web"))]
    for key in (it["Key"] for it in listed):
        reply = content(s3.get_object(Bucket="web", Key=key, ChecksumMode="ENABLED"))
        found += [
            reply | {"Body": reply["Body"].read()},
            s3.get_object_tagging(Bucket="web", Key=key)["TagSet"],
        ]
    return found


def read_anonymously(dfs):
    return run(
        "curl", "-s", "--cacert", dfs.env["CAIRN_CA"], f"{dfs.env['AWS_ENDPOINT_URL']}/web/parts"
    ).stdout


def describe_settings(dfs):
    [quota] = [it.split()[1] for it in dfs("quota ls").splitlines()[1:]]
    [schedule] = [it.split()[1:] for it in dfs("snapshot ls").splitlines() if "/odd" in it]
    return dfs("storage ls /data"), dfs("stat -c %r /data/many/001 /data/many/002"), quota, schedule


def survives(store, extract_manifest, extract):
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
    for job, change in [("data", busy), ("buckets", "true")]:
        old(f"backup run {job} /{job} -- {shell(f'{change} && {store}')}")
        extract_manifest()
        for file in (MANIFEST, ARCHIVE):
            if file.exists():
                file.rename(f"{file}.{job}")
    old.destroy()

    new = Cluster("new", secure=True)
    ids = new.ids("eve", "bob", "mallory", group="others")
    done = new.run(f"{RESTORE}.data /data -- {extract('data')}")
    assert "/data/many: its expiry rules are suspended" in done.stderr
    ids |= new.ids("ada", group="team")
    fill(WORK / "expected", ids)
    assert differences(WORK / "expected", new.top / "data") == ""
    assert differences(WORK / "original", new.top / "data") != ""
    assert new("stat -c %U:%G /data/deep/private /data").split() == ["ada:ada", "bob:team"]
    assert json.loads(new("admin binding ls --json")) == [{"user": "ada", "issuer": ISSUER, "subject": "17"}]
    assert describe_settings(new) == settings, (describe_settings(new), settings)
    new.refused("comes from a mirror or a backup", "expire run")
    new("rm /data/deep/private")
    assert "private" not in new("trash ls /")

    done = new.run(f"{RESTORE}.buckets /buckets -- {extract('buckets')}")
    assert "/buckets/web: its bucket policy is not applied" in done.stderr
    assert describe_objects(new.s3) == objects
    assert "AccessDenied" in read_anonymously(new) and sorted(os.listdir(new.top)) == [
        "buckets",
        "data",
        "probe",
    ]
    new("fsck")


def restic_restores_a_busy_tree_into_another_cluster():
    def extract(job):
        return f"{RESTIC} restore latest --path {WORK}/mounts/{job} --sparse --target ."

    run(RESTIC, "init")
    survives(f"{RESTIC} backup .", manifest_of_restic, extract)


def tar_restores_a_busy_tree_into_another_cluster():
    survives(CREATE, manifest_of_tar, lambda job: f"{EXTRACT}.{job}")


def an_unchanged_tree_is_not_read_and_a_lost_chunk_fails_the_run():
    def back_up():
        return json.loads(dfs(f"backup run nightly /data -- {RESTIC} backup --json .").splitlines()[-1])

    dfs = Cluster("cluster")
    load(dfs)
    run(RESTIC, "init")
    back_up()
    file = dfs.top / "data/setuid"
    before = file.stat()
    file.write_bytes(b"unnoticed")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    back_up()
    assert run(RESTIC, "dump", "latest", "/setuid").stdout == "unnoticed"

    dfs(f"umount {dfs.top}")
    for chunk in dfs.directory.rglob("*.data"):
        with chunk.open("r+b") as replica:
            replica.write(b"?" * chunk.stat().st_size)
    summary = back_up()
    # The manifest has changed. With a hard link, restic also stores the mount's device number.
    assert (summary["files_new"], summary["files_changed"]) == (0, 1) and summary["dirs_changed"] <= 1, (
        summary
    )
    good = dfs.jobs()
    careless = shell("ls; cat many/001 >/dev/null; true")
    dfs.refused("/data/many/001: ", f"--timeout 2s backup run nightly /data -- {careless}")
    assert dfs.jobs() == good


def a_run_that_has_not_read_its_snapshot_records_no_success():
    dfs = Cluster("cluster")
    load(dfs)
    dfs.refused("exited with status 1", "backup run nightly /data -- false")
    assert dfs.jobs()["nightly"]["last_backup_ms"] is None and "last backup never" in dfs("status")
    dfs(f"backup run nightly /data -- {CREATE}")
    good, kept = dfs.jobs(), dfs.snapshots("data")
    assert kept == [good["nightly"]["snapshot"]]
    delete = (
        f"{DFS} snapshot rm /data $(ls {dfs.top}/data/.snapshot | tail -1); ls odd || touch {WORK}/failed"
    )
    for cause, program in [
        ("No space left on device", f"{TAR} -cf /dev/full ."),
        ("killed by signal 9", shell("ls; kill -9 $$")),
        ("start missing: No such file", "missing"),
        ("of only 0 of", "ls"),
        ("of only 0 of", f"tar -cf {ARCHIVE} ."),
        ("exclude nothing", f"{TAR} --exclude=007 -cf {ARCHIVE} ."),
        ("was unmounted", shell('ls; umount -l "$PWD"')),
        ("was deleted", shell(f"ls; {delete}")),
        ("already running", shell(f"ls; {DFS} backup run nightly /data -- {CREATE}")),
    ]:
        dfs.refused(cause, f"backup run nightly /data -- {program}")
        assert (dfs.jobs(), dfs.snapshots("data")) == (good, kept), cause
    assert (WORK / "failed").exists()
    dfs.refused("backs up /data", f"backup run nightly / -- {CREATE}")
    dfs.refused("only the superuser", "--user daemon backup ls")
    for name in ["", "../x", "a b", "-", "ü", "x" * 65]:
        dfs.refused("a job's name", f"backup run '{name}' /data -- {CREATE}")

    assert dfs.run(f"backup run nightly /data -- {shell('kill -9 $PPID')}", check=False).returncode == -9
    assert dfs.jobs() == good and len(dfs.snapshots("data")) == 2
    dfs(f"backup run nightly /data -- {CREATE}")
    latest = dfs.jobs()["nightly"]
    assert dfs.snapshots("data") == [latest["snapshot"]] != kept
    series = f'dfs_namenode_cluster_backup_job_timestamp_seconds{{name="nightly"}} {latest["last_backup_ms"] // 1000}'
    eventually(
        lambda: series in urllib.request.urlopen(f"http://127.0.0.1:{dfs.http}/metrics").read().decode()
    )
    dfs("mkdir -p /data/.cairn-backup.json/below")
    assert "is left out" in dfs.run(f"backup run nightly /data -- {CREATE}").stderr
    dfs("chown daemon /data")
    dfs.refused(
        "belongs to the backup job", f"--user daemon snapshot rm /data {dfs.jobs()['nightly']['snapshot']}"
    )
    dfs("backup rm nightly")
    assert dfs.jobs() == {}
    dfs.refused("not snapshottable", "--user daemon snapshot create /data mine")


def a_doubtful_restore_publishes_nothing():
    dfs = Cluster("cluster", secure=True)
    load(dfs)
    dfs(f"admin binding set ada {ISSUER} 17")
    dfs("snapshot allow /data/many")
    dfs(f"backup run nightly /data -- {CREATE}")
    ARCHIVE.rename(WORK / "earlier.tar")
    dfs(f"backup run nightly /data -- {CREATE}")
    manifest_of_tar()
    good = MANIFEST.read_text()
    for cause, text in [
        ("checksum", good.replace('"ada"', '"eve"')),
        ("damaged", good[:-9]),
        ("no manifest", "{}"),
    ]:
        MANIFEST.write_text(text)
        dfs.refused(cause, f"{RESTORE} /new -- {EXTRACT}")
    MANIFEST.write_text(good)
    dfs.refused("no empty directory", f"{RESTORE} /data -- {EXTRACT}")
    dfs(f"admin binding set ada {ISSUER} 18")
    dfs.refused("in the backup ada is subject `17`", f"{RESTORE} /new -- {EXTRACT}")
    assert sorted(os.listdir(dfs.top)) == ["data", "probe"]
    dfs(f"admin binding set ada {ISSUER} 17")

    dfs("mkdir /home")
    dfs("quota set --space 1M /home")
    dfs.refused("quota exceeded", f"{RESTORE} /home/new -- {EXTRACT}")
    dfs.refused("the restore is incomplete", f"{RESTORE} /home/new -- {shell(f'{EXTRACT}; true')}")
    dfs("quota clear /home")
    for cause, program in [
        ("has not restored .cairn-backup.json", "true"),
        ("killed by signal 9", shell(f"{EXTRACT}; kill -9 $$")),
        ("but the manifest is that of", f"{TAR} -xpf {WORK}/earlier.tar"),
        ("files instead of", f"{EXTRACT} --exclude=large"),
        ("attributes `trusted.cairn.*` instead of", f"tar --acls -xpf {ARCHIVE}"),
        ("other owners", f"{EXTRACT} --no-same-owner"),
    ]:
        dfs("rm -r --skip-trash /home/.new.restore")
        dfs.refused(cause, f"{RESTORE} /home/new -- {program}")
        assert os.listdir(dfs.top / "home") == [".new.restore"]
        assert "denied" in run("ls", ".new.restore/tree", cwd=dfs.top / "home", user=1, check=False).stderr
    second = f"{DFS} {RESTORE} --mounts {WORK}/elsewhere /home/twice -- {EXTRACT}"
    dfs.refused("another restore to this target is running", f"{RESTORE} /home/twice -- {second}")
    # This leaves what a kill leaves right after the rename that publishes the tree.
    publish = f"{EXTRACT}; {DFS} rm {{0}}/.cairn-backup.json; {DFS} mv {{0}} /home/early; false"
    dfs.refused(
        "incomplete", f"{RESTORE} /home/early -- {shell(publish.format('/home/.early.restore/tree'))}"
    )
    dfs(f"{RESTORE} /home/early -- false")
    assert "/home/early/many" in dfs("snapshot ls")
    dfs(f"{RESTORE} /home/new -- {EXTRACT}")
    assert differences(WORK / "original", dfs.top / "home/new") == ""

    dfs("admin retire-name bob")
    dfs(f"backup run nightly /data -- {CREATE}")
    manifest_of_tar()
    other = Cluster("other")
    taken = other.ids("eve", "mallory", "trent", group="others")
    other(f"{RESTORE} /data -- {EXTRACT}")
    owner = other("stat -c %u /data").strip()
    assert int(owner) not in [0, *taken.values()]

    manifest = json.loads(MANIFEST.read_text())
    manifest["contents"]["allocated_bytes"] = 1 << 60
    compact = json.dumps(manifest["contents"], sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    manifest["crc32c"] = crc32c(compact.encode())
    MANIFEST.write_text(json.dumps(manifest))
    other.refused("the cluster has space for", f"{RESTORE} /huge -- {EXTRACT}")


def verify_finds_each_kind_of_difference():
    dfs = Cluster("cluster", secure=True)
    put_objects(dfs.s3)
    load(dfs, "buckets/web/tree")
    os.mknod(dfs.top / "buckets/web/tree/socket", stat.S_IFSOCK | 0o600)
    dfs(f"backup run all / -- {CREATE}")
    manifest_of_tar()
    dfs("mkdir /wide")
    dfs("setrep 2 /wide")
    dfs(f"{RESTORE} /wide/all -- {EXTRACT}")
    assert dfs("stat -c %r /wide/all/buckets/web/parts") == dfs("stat -c %r /buckets/web/parts")
    dfs("backup verify all /wide/all")
    dfs("quota set --names 9999 /wide/all/buckets")
    dfs.refused("exemption of ./buckets", "backup verify all /wide/all")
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
    assert "/east is a mirror's target" in dfs.run(f"backup run all / -- {CREATE}").stderr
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
    changed = [
        it
        for it in differences(WORK / "original", place / "data").splitlines()
        if not it.startswith(".d........x")
    ]
    assert changed == [], changed
    assert (place / "data/large").stat().st_ino == (dfs.top / "data/large").stat().st_ino
    assert "trusted.cairn.object" in os.listxattr(place / "wide") and os.listxattr(dfs.top / "wide") == []
    assert "Read-only" in run("touch", place / "new", check=False).stderr
    assert "denied" in run("cat", "deep/private", cwd=place / "data", user=1, check=False).stderr
    dfs(f"umount {place}")
    assert process.wait() == 0


globals()[sys.argv[1]]()
