"""Round trips with pandas, PyArrow and DuckDB."""

import pickle

import cairnfs
import duckdb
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


@pytest.mark.parametrize("kind", ["parquet", "csv"])
def test_duckdb(fs, top, kind):
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
        database.register_filesystem(fs)
        for name in "aba":
            database.sql(f"copy (from range(1000)) to 'cairn://{top}/{name}.{kind}'")
        assert database.sql(f"select sum(range) from 'cairn://{top}/*.{kind}'").fetchone() == (999_000,)
