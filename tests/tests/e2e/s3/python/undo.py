"""S3 with the trash, quotas and snapshots."""

from support import BUCKET, MIB, Upload, client, content, dfs, get, head, keys, main, outcome, put

ROOT = f"/buckets/{BUCKET}"


def objects_go_to_the_trash_and_parts_do_not():
    s3 = client()
    put(s3, "d/deleted", b"back", Metadata={"k": "v"})
    put(s3, "replaced", b"old")
    s3.delete_object(Bucket=BUCKET, Key="d/deleted")
    done, aborted = Upload(s3, "replaced"), Upload(s3, "aborted")
    for body in [b"small", b"small again", content(1, 2 * MIB), b"new"]:
        part = done.send(1, body)
    done.complete([part])
    aborted.send(1, b"never")
    s3.abort_multipart_upload(**aborted.where)
    listed = dfs("trash", "ls", "-R", ROOT)
    assert f"{ROOT}/replaced" in listed and ".s3-uploads" not in listed, listed
    dfs("trash", "restore", ROOT)
    assert (get(s3, "d/deleted"), head(s3, "d/deleted")["Metadata"]) == (b"back", {"k": "v"})
    assert (keys(s3), get(s3, "replaced")) == (["d/deleted", "replaced"], b"new")


def a_completion_needs_no_quota_beyond_its_parts():
    s3 = client()
    dfs("quota", "set", "--space", "5M", ROOT)
    put(s3, "k", b"old")
    assert outcome(put, s3, "k", content(1, 6 * MIB)) == "QuotaExceeded"
    upload = Upload(s3, "k")
    parts = [upload.send(1, content(2, 3 * MIB))]
    assert (outcome(upload.send, 2, content(2, 3 * MIB)), get(s3, "k")) == ("QuotaExceeded", b"old")
    upload.complete(parts)
    assert get(s3, "k") == content(2, 3 * MIB)

    # A tighter quota on the key's own directory still holds, and the upload outlives the refusal.
    put(s3, "tight/")
    upload = Upload(s3, "tight/k")
    parts = [upload.send(1, content(3, 2 * MIB))]
    dfs("quota", "set", "--space", "1M", f"{ROOT}/tight")
    assert outcome(upload.complete, parts) == "QuotaExceeded"
    dfs("quota", "set", "--space", "2M", f"{ROOT}/tight")
    upload.complete(parts)
    assert get(s3, "tight/k") == content(3, 2 * MIB)


def a_directory_that_was_set_up_outlives_its_objects():
    s3 = client()
    commands = {
        "acl": ["setfacl", "-m", "u:7:r-x"],
        "mode": ["chmod", "700"],
        "quota": ["quota", "set", "--names", "9"],
        "snapshots": ["snapshot", "allow"],
    }
    for name, command in commands.items():
        put(s3, f"{name}/k")
        dfs(*command, f"{ROOT}/{name}")
    dfs("snapshot", "create", f"{ROOT}/snapshots", "s")
    for name in commands:
        s3.delete_object(Bucket=BUCKET, Key=f"{name}/k")
    assert keys(s3) == [f"{name}/" for name in commands]


def snapshots_are_read_only_and_listed_only_by_name():
    s3 = client()
    names = [".snapshot-old", ".snapshot.json", "k"]
    for key in names:
        put(s3, key, b"old", Metadata={"k": "v"})
    etag = head(s3, "k")["ETag"]
    Upload(s3, "open").send(1, b"part")
    dfs("snapshot", "allow", ROOT)
    dfs("snapshot", "create", ROOT, "s")
    put(s3, "k", b"new")
    assert keys(s3, MaxKeys=1) == keys(s3, StartAfter=".snapshot") == names
    assert keys(s3, Prefix=".snapshot") == names[:2]
    assert keys(s3, Prefix=".snapshot/s/") == [f".snapshot/s/{name}" for name in ["", *names]]
    kept = ".snapshot/s/k"
    assert outcome(put, s3, kept) == outcome(s3.delete_object, Bucket=BUCKET, Key=kept) == "AccessDenied"
    assert get(s3, kept) == b"old"
    dfs("snapshot", "restore", ROOT, "s", "k")
    restored = head(s3, "k")
    assert (get(s3, "k"), restored["ETag"], restored["Metadata"]) == (b"old", etag, {"k": "v"})


main(globals())
