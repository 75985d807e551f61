"""colinmarc/hdfs, the Go client, through hdfs-cli and rclone. It takes the block size from the server."""

import os
import subprocess
import tempfile
from pathlib import Path

from cairn_rig import eventually
from hdfs_native import Client
from support import BLOCK, content, main

FILES = {
    "blocks": content(1, 2 * BLOCK + 12345),
    "one block": content(2, BLOCK),
    "sub/small": b"x",
    "empty": b"",
}


def run(*command):
    return subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, check=True).stdout


def make_tree():
    os.chdir(tempfile.mkdtemp(dir="."))
    Path("tree/sub").mkdir(parents=True)
    for name, data in FILES.items():
        Path("tree", name).write_bytes(data)


def check_copies(url, remote, local):
    client = Client(url)
    assert client.get_file_info(f"{remote}/blocks").blocksize == BLOCK
    for name, data in FILES.items():
        assert client.read(f"{remote}/{name}").read() == data, name
        assert Path(local, name).read_bytes() == data, name


def await_block_size(url):
    """A gateway learns a changed setting with its next keep-alive."""

    def is_announced():
        client = Client(url)
        client.create("/probe").close()
        size = client.get_file_info("/probe").blocksize
        client.delete("/probe")
        return size == BLOCK

    eventually(is_announced)


def hdfs_cli(url):
    def hdfs(*arguments):
        return run("/usr/bin/hdfs", *arguments)

    make_tree()
    hdfs("mkdir", "-p", "/cli/made")
    hdfs("put", "tree", "/cli")
    hdfs("get", "/cli/tree", "back")
    check_copies(url, "/cli/tree", "back")
    client = Client(url)
    # The client sends Go's directory bit with these modes.
    assert client.get_file_info("/cli/made").permission == 0o755
    assert client.get_file_info("/cli/tree/sub").permission == Path("tree/sub").stat().st_mode & 0o777

    hdfs("mv", "/cli/tree/blocks", "/cli/made/file")
    hdfs("chmod", "640", "/cli/made/file")
    hdfs("chown", "dora:analysts", "/cli/made/file")
    listed = hdfs("ls", "-l", "/cli/made").decode().split()
    assert listed[:4] == ["-rw-r-----", "dora", "analysts", str(len(FILES["blocks"]))], listed
    assert hdfs("tail", "-c", "1000", "/cli/made/file") == FILES["blocks"][-1000:]
    # The MD5 of MD5s of CRC32s: this client does not write CRC32C.
    assert hdfs("checksum", "/cli/made/file").split()[0] == b"3706ae72cb04af9a0df41c4572f32697"
    assert hdfs("du", "-s", "/cli/made").split()[0] == b"%d" % len(FILES["blocks"])
    hdfs("rm", "-r", "/cli")
    assert not list(client.list_status("/"))


def rclone(url):
    os.environ.update(
        RCLONE_CONFIG="/dev/null",
        RCLONE_CONFIG_REMOTE_TYPE="hdfs",
        RCLONE_CONFIG_REMOTE_NAMENODE=url.removeprefix("hdfs://"),
        RCLONE_CONFIG_REMOTE_USERNAME="root",
        # A retry would hide a failure.
        RCLONE_RETRIES="1",
        RCLONE_LOW_LEVEL_RETRIES="1",
    )
    make_tree()
    Path("tree/extra").write_bytes(b"removed by the second sync")
    Path("tree/sub/small").write_bytes(b"replaced by the second sync")
    run("rclone", "sync", "tree", "remote:/rclone/tree")
    Path("tree/extra").unlink()
    Path("tree/sub/small").write_bytes(FILES["sub/small"])
    run("rclone", "sync", "tree", "remote:/rclone/tree")
    run("rclone", "moveto", "remote:/rclone/tree", "remote:/rclone/moved")
    run("rclone", "copy", "remote:/rclone/moved", "back")
    check_copies(url, "/rclone/moved", "back")
    assert not Path("back/extra").exists()
    assert int(Path("back/blocks").stat().st_mtime) == int(Path("tree/blocks").stat().st_mtime)
    run("rclone", "purge", "remote:/rclone")
    assert not list(Client(url).list_status("/"))


main(await_block_size, hdfs_cli, rclone)
