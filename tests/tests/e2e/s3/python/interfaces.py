"""The same files through S3, hdfs:// and a mount."""

import hashlib
import os
from pathlib import Path

from cairn_rig import eventually
from support import BUCKET, MIB, client, content, get, head, keys, main, outcome, put

MOUNTED = Path(os.environ["MOUNT"], "buckets", BUCKET)


def a_mount_changes_the_etag():
    s3, path = client(), MOUNTED / "k"
    etags = [put(s3, "k", b"first", Metadata={"digest": "of first"})["ETag"]]
    eventually(path.exists)
    for mode, data in [("r+b", b"FIRST"), ("ab", b" more"), ("wb", b"again")]:
        with path.open(mode) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        found = head(s3, "k")
        assert found["ETag"] not in etags and found["ETag"].endswith('-1"'), (found["ETag"], etags)
        assert found["ETag"] == s3.list_objects_v2(Bucket=BUCKET)["Contents"][0]["ETag"]
        assert (found["Metadata"], get(s3, "k")) == ({}, path.read_bytes())
        assert outcome(put, s3, "k", IfMatch=etags[-1]) == "PreconditionFailed"
        etags.append(found["ETag"])
    assert put(s3, "k", b"last", IfMatch=etags[-1])["ETag"] == f'"{hashlib.md5(b"last").hexdigest()}"'
    # A name that the mount has not yet sent to the cluster is taken too.
    (MOUNTED / "new").mkdir()
    (MOUNTED / "new/file").write_bytes(b"mounted")
    assert outcome(put, s3, "new/file", IfNoneMatch="*") == "PreconditionFailed"


def each_reads_what_the_others_wrote():
    from hdfs_native import Client

    s3, hdfs = client(), Client("hdfs://cairn")

    def write_s3(key, data):
        Path("upload").write_bytes(data)
        s3.upload_file("upload", BUCKET, key)

    def write_hdfs(key, data):
        with hdfs.create(f"/buckets/{BUCKET}/{key}") as writer:
            writer.write(data)

    def write_mount(key, data):
        (MOUNTED / key).parent.mkdir(parents=True, exist_ok=True)
        (MOUNTED / key).write_bytes(data)

    def read_hdfs(key):
        with hdfs.read(f"/buckets/{BUCKET}/{key}") as reader:
            return reader.read()

    eventually(MOUNTED.exists)
    sizes, written = {"empty": 0, "day=1/small ü": 1000, "day=2/large": 9 * MIB + 1}, {}
    for write in [write_s3, write_hdfs, write_mount]:
        for name, size in sizes.items():
            key = f"{write.__name__}/{name}"
            written[key] = content(key, size)
            write(key, written[key])
    assert [key for key in keys(s3) if not key.endswith("/")] == sorted(written)
    for key, data in written.items():
        eventually((MOUNTED / key).exists)
        assert get(s3, key) == read_hdfs(key) == (MOUNTED / key).read_bytes() == data, key


main(globals())
