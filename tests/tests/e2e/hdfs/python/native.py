"""hdfs-native, the Rust client, through its Python package and through deltalake."""

from cairn_rig import eventually
from hdfs_native import AclEntry, Client, WriteOptions
from support import BLOCK, content, kill_gateway, main


def create(client, path):
    return client.create(path, WriteOptions(block_size=BLOCK))


def read(client, path):
    with client.read(path) as reader:
        return reader.read()


def round_trip(url):
    client = Client(url)
    client.mkdirs("/native/sub", 0o750, create_parent=True)
    data = content(1, 2 * BLOCK + 12345)
    with create(client, "/native/blocks") as writer:
        writer.write(data)
    assert read(client, "/native/blocks") == data
    with client.read("/native/blocks") as reader:
        assert reader.read_range(BLOCK - 7, 1000) == data[BLOCK - 7 : BLOCK + 993]

    client.rename("/native/blocks", "/native/sub/file")
    client.set_permission("/native/sub/file", 0o640)
    client.set_owner("/native/sub/file", "dora", "analysts")
    client.set_times("/native/sub/file", 2000, 1000)
    assert client.set_replication("/native/sub/file", 2)
    status = client.get_file_info("/native/sub/file")
    assert (status.permission, status.owner, status.group) == (0o640, "dora", "analysts")
    assert (status.modification_time, status.access_time) == (2000, 1000)
    assert (status.length, status.replication, status.blocksize) == (len(data), 2, BLOCK)
    client.modify_acl_entries("/native/sub", [AclEntry("user", "access", "r-x", "erin")])
    assert "erin" in [entry.name for entry in client.get_acl_status("/native/sub").entries]
    listed = [entry.path for entry in client.list_status("/native", recursive=True)]
    assert sorted(listed) == ["/native/sub", "/native/sub/file"], listed
    summary = client.get_content_summary("/native")
    assert (summary.directory_count, summary.file_count, summary.length) == (2, 1, len(data))

    for size in (0, 1, 511, 513, BLOCK):
        path, expected = f"/native/append-{size}", content(size, size)
        with create(client, path) as writer:
            writer.write(expected)
        for more in (content(2, 700), content(3, BLOCK + 3)):
            with client.append(path) as writer:
                writer.write(more)
            expected += more
            assert read(client, path) == expected, (path, len(expected))

    assert client.delete("/native", recursive=True)
    assert not client.delete("/native", recursive=True)


def lose_gateway(url):
    client = Client(url)
    data = content(1, 2 * BLOCK + 12345)
    with create(client, "/survivor") as writer:
        writer.write(data[: BLOCK // 2])
        eventually(lambda: client.get_file_info("/survivor").length > 0)
        kill_gateway()
        writer.write(data[BLOCK // 2 :])
    assert read(client, "/survivor") == data


def delta_table(url):
    import pyarrow
    from deltalake import DeltaTable, QueryBuilder, write_deltalake

    def numbers(table):
        result = QueryBuilder().register("t", table).execute("select number from t order by number")
        return pyarrow.table(result.read_all())["number"].to_pylist()

    location = f"{url}/delta"
    for part in (range(1000), range(1000, 2000)):
        rows = pyarrow.table({"number": list(part), "colour": [["red", "blue"][n % 2] for n in part]})
        write_deltalake(location, rows, partition_by=["colour"], mode="append")
    table = DeltaTable(location)
    table.delete("number >= 1500")
    table.optimize.compact()
    table.create_checkpoint()
    assert numbers(DeltaTable(location)) == list(range(1500))
    assert numbers(DeltaTable(location, version=0)) == list(range(1000))
    assert table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    assert numbers(DeltaTable(location)) == list(range(1500))


main(round_trip, lose_gateway, delta_table)
