"""Round trips with pandas, PyArrow and DuckDB."""

import errno
import gzip
import os
import pickle

import cairnfs
import duckdb
import fsspec
import pandas
import pyarrow
import pytest
from pyarrow import dataset, parquet

FRAME = pandas.DataFrame({"id": range(30_000), "part": list("abc") * 10_000})


@pytest.mark.parametrize("suffix", ["parquet", "csv", "csv.gz", "csv.zip", "json", "feather", "pickle"])
def test_pandas(top, suffix):
    url, kind = f"cairn://{top}/new/t.{suffix}", suffix.split(".")[0]
    getattr(FRAME, f"to_{kind}")(url)
    assert getattr(pandas, f"read_{kind}")(url)[["id", "part"]].equals(FRAME)


def test_pandas_with_partitions(top):
    FRAME.to_parquet(f"cairn://{top}/t", partition_cols=["part"])
    read = pandas.read_parquet(f"cairn://{top}/t", filters=[("part", "=", "b")])
    assert sorted(read.id) == list(range(1, 30_000, 3))


def test_a_failed_export_leaves_the_old_file(fs, top):
    class Unprintable:
        def __str__(self):
            raise KeyError

    fs.pipe(f"{top}/t", b"old")
    pytest.raises(KeyError, pandas.DataFrame({"a": [1, Unprintable()]}).to_csv, f"cairn://{top}/t")
    table = pyarrow.table(FRAME)
    with pytest.raises(KeyError), parquet.ParquetWriter(f"{top}/t", table.schema, cairnfs.arrow()) as writer:
        writer.write(table)
        raise KeyError
    assert fs.cat(f"{top}/t") == b"old"


def test_pyarrow(top, cluster):
    arrow, table = pickle.loads(pickle.dumps(cairnfs.arrow())), pyarrow.table({"id": range(500_000)})
    dataset.write_dataset(table, top, format="parquet", filesystem=arrow)
    assert dataset.dataset(top, filesystem=arrow).to_table().sort_by("id") == table
    assert parquet.read_table(f"fsspec+cairn://{top}/part-0.parquet").sort_by("id") == table
    before = cluster.requests("Query")
    arrow.open_input_file(f"{top}/part-0.parquet").close()
    assert cluster.requests("Query") == before + 1


@pytest.fixture
def database(fs):
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
        database.register_filesystem(fs)
        yield database


@pytest.mark.parametrize("kind", ["parquet", "csv"])
def test_duckdb(top, database, kind):
    for name in "aba":
        database.sql(f"copy (from range(1000)) to 'cairn://{top}/{name}.{kind}'")
    assert database.sql(f"select sum(range) from 'cairn://{top}/*.{kind}'").fetchall() == [(999_000,)]
    with pytest.raises(duckdb.Error, match="NotADirectoryError") as raised:
        database.sql(f"copy (select 1) to 'cairn://{top}/a.{kind}/below'")
    assert "MISMATCH" not in str(raised.value)


def test_duckdb_imports_its_latest_export(top, database):
    for column in "ab":
        database.execute(f"create table t as select 7 {column}; export database 'cairn://{top}/backup'")
        database.execute(f"drop table t; import database 'cairn://{top}/backup'")
        assert database.execute(f"select {column} from t").fetchall() == [(7,)]
        database.execute("drop table t")


def test_duckdb_overwrites_partitions(top, database):
    for rows in 9, 2:
        query = f"select range a, range % 3 p, range % 2 q from range({rows})"
        database.execute(
            f"copy ({query}) to 'cairn://{top}/t' (format parquet, partition_by (p, q), overwrite)"
        )
    assert database.execute(f"select count(*) from 'cairn://{top}/t/**/*.parquet'").fetchall() == [(2,)]


def test_a_linked_partition_is_read_but_not_removed(fs, top, cluster, database):
    for part in "t/p=1", "cold":
        FRAME[:3].to_parquet(f"cairn://{top}/{part}/f.parquet")
    cluster.dfs("ln", "-s", "../cold", f"{top}/t/p=2")
    assert dataset.dataset(f"{top}/t", filesystem=cairnfs.arrow()).count_rows() == 6
    assert len(pandas.read_parquet(f"cairn://{top}/t")) == 6
    assert database.execute(f"select count(*) from 'cairn://{top}/t/*/*.parquet'").fetchall() == [(6,)]
    fs.rm(f"{top}/t/*/*")
    assert fs.find(top) == [f"{top}/cold/f.parquet"]
    cluster.dfs("ln", "-s", "../t", f"{top}/cold/cycle")
    assert pytest.raises(OSError, dataset.dataset, f"{top}/t", filesystem=fs).value.errno == errno.ELOOP


def test_the_calls_of_hugging_face_datasets(fs, top):
    fs.pipe(f"{top}/f.gz", gzip.compress(b"rows"))
    with fsspec.open(f"cairn:/{top}/f.gz", compression="gzip", client_kwargs={"trust_env": True}) as file:
        assert file.read() == b"rows"


@pytest.mark.parametrize("cache", ["blockcache", "filecache", "simplecache"])
@pytest.mark.parametrize("size", [0, 6, 6 << 20])
def test_the_caches_of_fsspec(fs, top, tmp_path, cache, size):
    content = os.urandom(size)
    fs.pipe(f"{top}/f", content)
    for count in 2, size, size:
        with fsspec.open(f"{cache}::cairn://{top}/f", **{cache: {"cache_storage": str(tmp_path)}}) as file:
            assert file.read(count) == content[:count]


@pytest.mark.parametrize("cache", ["filecache", "simplecache"])
@pytest.mark.parametrize("opener", [fsspec.open, fsspec.open_files])
def test_a_cache_uploads_nothing_after_a_failed_block(fs, top, tmp_path, cache, opener):
    url, options = f"{cache}::cairn://{top}/f", {cache: {"cache_storage": str(tmp_path)}}

    def write(content, fails):
        with opener(url if opener is fsspec.open else [url], "wb", **options) as opened:
            (opened if opener is fsspec.open else opened[0]).write(content)
            if fails:
                raise KeyError

    fs.pipe(f"{top}/f", b"old")
    try:
        write(b"part", fails=True)
    except KeyError:
        assert fs.cat(fs.ls(top)) == {f"{top}/f": b"old"}
        with fsspec.open(url, **options) as file:
            assert file.read() == b"old"
        write(b"retried", fails=False)
    assert fs.cat(f"{top}/f") == b"retried"
