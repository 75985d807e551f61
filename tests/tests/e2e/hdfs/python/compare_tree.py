"""Compares the local `tree` with /buckets/tree through hdfs-native, WebHDFS and S3."""

import os
import subprocess
import sys
from pathlib import Path

from hdfs_native import Client


def curl(*arguments):
    return subprocess.check_output(["curl", "--noproxy", "*", "-sSfL", *arguments])


def s3(path, *arguments):
    user = os.environ["AWS_ACCESS_KEY_ID"] + ":" + os.environ["AWS_SECRET_ACCESS_KEY"]
    signature = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", user]
    url = f"{os.environ['AWS_ENDPOINT_URL']}/{path}"
    return curl(*signature, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", *arguments, url)


def main():
    client = Client("hdfs://cairn")
    webhdfs = f"http://127.0.0.1:{sys.argv[1]}/webhdfs/v1/buckets"
    files = [path for path in Path("tree").rglob("*") if path.is_file()]
    assert len(files) > 50
    for path in files:
        data = path.read_bytes()
        start, end = len(data) // 3, len(data) * 2 // 3
        with client.read(f"/buckets/{path}") as reader:
            assert reader.read() == data, path
            assert reader.read_range(start, end - start) == data[start:end], path
        assert curl(f"{webhdfs}/{path}?op=OPEN&user.name=root") == data, path
        assert s3(path) == data, path
        assert s3(path, "--range", f"{start}-{end - 1}") == data[start:end], path


main()
