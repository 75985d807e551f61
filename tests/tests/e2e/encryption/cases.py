"""Encryption at rest. Usage: cases.py CASE, as root in an empty directory."""

import json
import os
import re
import sys

import hdfs_native
from botocore.exceptions import ClientError
from cairn_rig import eventually, run, stop
from rig import WORK, Cluster, Disk, Node

INTERFACES = ["command", "mount", "webhdfs", "s3", "hdfs"]
CONTENTS = {it: f"CONTENT-OF-{it}" for it in INTERFACES}
NAMES = {it: f"NAME-OF-{it}" for it in INTERFACES}
METADATA = ["VALUE-OF-xattr", "TARGET-OF-link", "VALUE-OF-s3"]
MARKERS = {*CONTENTS.values(), *NAMES.values(), *METADATA}


def write_markers(encrypted):
    """Uses every interface, converts, compacts, backs up and kills. Returns the markers on each disk."""
    disks = {it: Disk(it, encrypted) for it in ["namenode", "one", "two", "three", "client", "backup"]}
    dfs = Cluster(disks["namenode"].directory, replication=3)
    datanodes = [dfs.datanode(disks[it].directory) for it in ["one", "two", "three"]]
    if encrypted:
        dfs("admin encryption require")
        assert dfs.status()["verified"] and set(dfs.kinds().values()) == {"fscrypt"}
    client = disks["client"].directory
    top, log = dfs.mount("top", f"journal={client},cache_dir={client}")
    body = {name: marker * 20_000 for name, marker in CONTENTS.items()}
    path = {name: f"/buckets/data/{marker}" for name, marker in NAMES.items()}
    dfs("mkdir -p /buckets/data")
    dfs(f"put - {path['command']}", input=body["command"])
    url = f"http://{dfs.http}/webhdfs/v1{path['webhdfs']}?op=CREATE&user.name=root&data=true"
    run("curl", "-sfL", "-T", "-", url, input=body["webhdfs"])
    dfs.s3.put_object(Bucket="data", Key=NAMES["s3"], Body=body["s3"], Metadata={"note": METADATA[2]})
    with hdfs_native.Client(f"hdfs://{dfs.hdfs}").create(path["hdfs"]) as file:
        file.write(body["hdfs"].encode())
    (top / path["mount"][1:]).write_text(body["mount"])
    os.setxattr(top / path["mount"][1:], "user.note", METADATA[0].encode())
    (top / "link").symlink_to(METADATA[1])
    (top / "garbage").write_text(body["mount"] * 8)
    run("sync", top)
    dfs("rm --skip-trash /garbage")
    dfs("storage set --after 0s rs-2-1 /buckets")
    dfs("admin compact")
    dfs("storage status --wait /buckets")
    for name in INTERFACES:
        assert (top / path[name][1:]).read_text() == body[name]
    # Each disk has a policy of its own, which no rename or hard link can leave.
    dfs(f"namenode backup {disks['backup'].directory}")
    recover = f"namenode recover {disks['backup'].directory} --advertise 127.0.0.1:1 --dir"
    dfs(f"{recover} {client}/recovered")
    if encrypted:
        plain = Disk("plain", encrypted=False).directory / "new"
        for line in [f"namenode backup {plain}", f"{recover} {plain}"]:
            dfs.refused("is not known to be encrypted", line)
            assert not plain.exists()
        dfs(f"namenode backup --declare-encrypted {plain}")
        assert "encrypt" not in log.read_text()
    (top / "late").mkdir()
    (top / "late" / NAMES["mount"]).write_text(CONTENTS["mount"])
    stop(dfs.mount_process, *(it.process for it in [dfs.namenode, *datanodes]))
    return {name: disk.found(MARKERS) for name, disk in disks.items()}


def encrypted_images_show_no_marker():
    found = write_markers(encrypted=True)
    assert not any(found.values()), found


def plain_images_show_every_marker():
    found = write_markers(encrypted=False)
    assert found["namenode"] >= {*NAMES.values(), *METADATA}, found
    assert all(found[it] >= {*CONTENTS.values()} for it in ["one", "two", "three", "client"]), found
    assert found["backup"], found


def plain_nodes_block_the_requirement_and_get_no_data():
    safe, plain = Disk("safe").directory, Disk("plain", encrypted=False)
    dfs = Cluster(safe / "namenode")
    dead = dfs.datanode(plain.directory / "dead")
    dead.kill()
    dfs.namenode.kill()
    dfs.namenode.start()
    assert dfs.kinds()[str(plain.directory / "dead")] == "none"
    dfs.refused("dead is not encrypted", "admin encryption require")
    dfs.refused("only the superuser", "--user daemon admin encryption lift")
    dead.settings["declare_encrypted"] = True
    dead.start()
    eventually(lambda: dfs.kinds()[str(plain.directory / "dead")] == "declared")
    dfs("admin encryption require")
    assert not dfs.status()["verified"] and "not verified" in dfs("admin encryption status")
    dead.kill()

    # The second volume is encrypted at its top, but keeps its chunks on the plain disk.
    (safe / "linked").mkdir()
    (plain.directory / "chunks").mkdir()
    mixed = dfs.datanode(safe / "volume", safe / "linked", plain.directory / "volume")
    mixed.kill()
    run("rm", "-r", safe / "linked/chunks")
    (safe / "linked/chunks").symlink_to(plain.directory / "chunks")
    mixed.start()
    eventually(lambda: dfs.kinds()[str(safe / "linked")] == "none")
    dfs.refused("2 directories are not known to be encrypted", "admin encryption status")
    for index in range(6):
        dfs(f"put - /{index}", input="NEW-CONTENT" * 100_000)
    assert "not encrypted, which the cluster requires" in dfs("status", check=False)
    second = Node("namenode", {"directory": plain.directory / "namenode"}).start()
    dfs.refused("namenode is not encrypted", f"namenode add {second.address}")
    assert not plain.found(["NEW-CONTENT"])

    # A cluster without one encrypted volume is not full, so its trash stays.
    dfs("rm /0")
    mixed.kill()
    dead.settings["declare_encrypted"] = False
    dead.start()
    eventually(
        lambda: "NO NEW DATA" in (text := dfs("status", check=False)) and "Encryption is required" in text
    )
    refusal = dfs.run("--timeout 2s put - /refused", input="x", check=False)
    assert (
        refusal.returncode == 1 and "full" not in refusal.stderr + dfs("status", check=False).splitlines()[0]
    )
    assert "/0" in dfs("trash ls /")
    mixed.start()

    dfs("admin encryption lift")
    eventually(lambda: dfs("put -f - /later", input="LATER" * 500_000) or plain.found(["LATERLATER"]))
    dfs(f"namenode add {second.address}")
    dfs.refused(f"the namenode at {second.address}", "admin encryption require")


def s3_error(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def mounts_mirrors_and_s3_follow_the_requirement():
    safe, plain = Disk("safe").directory, Disk("plain", encrypted=False)
    dfs, other = Cluster(safe / "namenode"), Cluster(safe / "other")
    dfs.datanode(safe / "volume")
    s3, key = dfs.s3, {"Bucket": "data", "Key": "key"}
    dfs("mkdir -p /buckets/data /mirrored")
    named = WORK / ".config/cairn/clusters/other.toml"
    named.parent.mkdir(parents=True)
    named.write_text(f'namenodes = ["{other.namenode.address}"]')
    mirror = "cairn:/mirrored cairn://other/copy"
    dfs(f"mirror init {mirror}")
    options = f"journal={plain.directory},cache_dir={plain.directory}"
    early, log = dfs.mount("early", options)

    def use(top, marker):
        (top / marker).mkdir()
        (top / marker / "file").write_text(marker)
        dfs(f"put - /large-{marker}", input=marker * 100_000)
        assert (top / f"large-{marker}").read_text() == marker * 100_000

    def rules(algorithm):
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm}}
        return {"Bucket": "data", "ServerSideEncryptionConfiguration": {"Rules": [rule]}}

    use(early, "BEFORE")
    eventually(lambda: plain.found(["BEFOREBEFORE"]))
    assert s3_error(s3.put_object, **key, ServerSideEncryption="AES256") == "NotImplemented"
    assert s3_error(s3.put_bucket_encryption, **rules("AES256")) == "NotImplemented"
    assert "ServerSideEncryption" not in s3.put_object(**key)

    dfs("admin encryption require")
    late, late_log = dfs.mount("late", options)
    for messages in (log, late_log):
        eventually(lambda it=messages: re.search("(?s)commits at each close.*no disk cache", it.read_text()))
    eventually(lambda: not list(plain.directory.glob("cairn-0/*")), "the cache is empty")
    # Another client's listing recalls the delegation, if the mount has not returned it yet.
    dfs("ls -R /")
    use(early, "AFTER-ONE")
    use(late, "AFTER-TWO")
    assert not plain.found(["AFTER-ONE", "AFTER-TWO"])
    declared, _ = dfs.mount("declared", f"{options},declare_encrypted")
    use(declared, "DECLARED")
    eventually(lambda: plain.found(["DECLAREDDECLARED"]))
    assert "only declares its disk encrypted" in dfs("admin encryption status")

    dfs.refused("requires encryption, and that of", f"mirror run {mirror}")
    dfs.refused("requires encryption, and that of", f"mirror init {mirror}")
    other("admin encryption require")
    dfs(f"mirror run {mirror}")

    encrypted = key | {"ServerSideEncryption": "AES256"}
    upload = key | {"UploadId": s3.create_multipart_upload(**encrypted)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    for reply in [
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]}),
        s3.put_object(**encrypted, Body=b"body"),
        s3.copy_object(**encrypted | {"Key": "copy"}, CopySource="data/key"),
        s3.copy_object(**encrypted, CopySource="data/key"),
        s3.head_object(**key),
        s3.get_object(**key),
    ]:
        assert reply["ServerSideEncryption"] == "AES256", reply
    s3.put_bucket_encryption(**rules("AES256"))
    assert "AES256" in json.dumps(s3.get_bucket_encryption(Bucket="data"))
    assert s3_error(s3.put_bucket_encryption, **rules("aws:kms")) == "NotImplemented"
    for refused in [
        {"ServerSideEncryption": "aws:kms"},
        {"ServerSideEncryption": "AES256", "SSEKMSKeyId": "key"},
        {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32},
    ]:
        assert s3_error(s3.put_object, **key, **refused) == "NotImplemented"

    dfs.datanode(Disk("added", encrypted=False).directory)
    eventually(lambda: "ServerSideEncryption" not in s3.head_object(**key))

    dfs("admin encryption lift")
    eventually(lambda: s3_error(s3.put_object, **encrypted) == "NotImplemented")
    assert s3_error(s3.get_bucket_encryption, Bucket="data").endswith("NotFoundError")


def a_locked_directory_stops_its_node_and_keeps_its_data():
    meta, one, two, plain = Disk("meta"), Disk("one"), Disk("two"), Disk("plain", encrypted=False)
    dfs = Cluster(meta.directory)
    datanode = dfs.datanode(one.directory, two.directory / "below", scrub_rate=0)
    for index in range(4):
        dfs(f"put - /{index}", input=str(index) * (2 << 20))

    def is_whole():
        return all(dfs(f"cat /{index}", check=False) == str(index) * (2 << 20) for index in range(4))

    # Without its key no node shows anything, however many replicas there are.
    for node, disk in [(datanode, one), (datanode, two), (dfs.namenode, meta)]:
        node.kill()
        before = disk.files()
        disk.lock()
        node.spawn().exits_with("is encrypted and locked")
        disk.unlock()
        assert disk.files() == before
        node.start()
    eventually(is_whole)

    # A running datanode can read the files that it has open.
    datanode.kill()
    datanode.start()
    for disk in (one, two):
        disk.lock()
    eventually(
        lambda: (
            [dfs.run(f"--timeout 1s cat /{it}", check=False) for it in range(4)] and datanode.process.poll()
        )
    )
    datanode.exits_with("is encrypted and locked")
    for disk in (one, two):
        disk.unlock()
    datanode.start()
    eventually(is_whole)
    dfs("fsck")

    dfs("admin encryption require")
    dfs.namenode.kill()
    run("cp", "-a", meta.directory, plain.directory / "moved")
    dfs.namenode.settings["directory"] = plain.directory / "moved"
    dfs.namenode.spawn().exits_with("the cluster requires encryption")


def a_scrub_reads_the_encrypted_disk_instead_of_the_cache():
    meta, disk = Disk("meta"), Disk("disk")
    dfs = Cluster(meta.directory)
    datanode = dfs.datanode(disk.directory, scrub_rate=0)
    dfs("put - /file", input="x" * (2 << 20))
    replica = min(disk.directory.rglob("*.data"))
    datanode.kill()
    datanode.settings["scrub_rate"] = "64 MiB"
    with replica.open("rb") as cached:
        os.fsync(cached.fileno())
        content = cached.read()
        block = re.search(r"\n +0: +0\.\. +\d+: +(\d+)", run("filefrag", "-v", replica).stdout)[1]
        with disk.image.open("r+b") as image:
            image.seek((int(block) + 100) * 4096)
            image.write(bytes(4096))
        assert replica.read_bytes() == content
        datanode.start()
        eventually(lambda: "bad range" in datanode.log.read_text(), "the scrub has found the damage")


globals()[sys.argv[1]]()
