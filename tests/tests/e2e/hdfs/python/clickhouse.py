"""libhdfs3, the C++ client, through chdb."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import chdb
from cairn_rig import eventually
from hdfs_native import Client
from support import BLOCK, kill_gateway, main

# Lines of 8 bytes, which fill two blocks and a half.
NUMBERS = range(1_000_000, 1_000_000 + 5 * BLOCK // 16)


def configure(block_size):
    """libhdfs3 reads one file of settings, which ClickHouse's own settings name."""
    site = Path(os.environ["HADOOP_CONF_DIR"], "hdfs-site.xml").read_text()
    setting = f"<property><name>dfs.default.blocksize</name><value>{block_size}</value></property>"
    Path("libhdfs3.xml").write_text(site.replace("</configuration>", setting + "</configuration>"))
    hdfs = f"<hdfs><libhdfs3_conf>{os.path.abspath('libhdfs3.xml')}</libhdfs3_conf></hdfs>"
    Path("clickhouse.xml").write_text(f"<clickhouse>{hdfs}</clickhouse>")


def query(text):
    with chdb.connect(f":memory:?config-file={os.path.abspath('clickhouse.xml')}") as connection:
        return connection.query(text, "CSV").bytes().decode().strip()


def check_numbers(table, numbers):
    assert query(f"select count(), sum(n) from {table}") == f"{len(numbers)},{sum(numbers)}"


def lines(numbers):
    return "".join(f"{number}\n" for number in numbers).encode()


def round_trip(url):
    configure(BLOCK)
    source = f"select number from numbers({NUMBERS.start}, {len(NUMBERS)})"
    for name, form in (("a.tsv", "TSV"), ("b.tsv", "TSV"), ("c.parquet", "Parquet")):
        table = f"hdfs('{url}/clickhouse/{name}', '{form}', 'n UInt64')"
        query(f"insert into function {table} {source}")
        check_numbers(table, NUMBERS)
    check_numbers(f"hdfs('{url}/clickhouse/*.tsv', 'TSV', 'n UInt64')", [*NUMBERS, *NUMBERS])
    query(f"insert into function {table} settings hdfs_truncate_on_insert = 1 select 7")
    check_numbers(table, [7])
    client = Client(url)
    assert client.get_file_info("/clickhouse/a.tsv").blocksize == BLOCK
    assert client.read("/clickhouse/a.tsv").read() == lines(NUMBERS)


def lose_gateway(url):
    """The insert reads from a pipe, so it cannot end before the gateway is dead."""
    configure(16 * BLOCK)
    numbers = range(1_000_000, 1_000_000 + BLOCK)
    client = Client(url)
    table = f"hdfs('{url}/survivor.tsv', 'TSV', 'n UInt64')"
    settings = "max_threads = 1, max_block_size = 8192, min_insert_block_size_rows = 8192"
    settings += ", input_format_parallel_parsing = 0, output_format_parallel_formatting = 0"
    os.mkfifo("pipe")
    source = "select n from file('pipe', 'TSV', 'n UInt64')"
    with ThreadPoolExecutor() as threads:
        insert = threads.submit(query, f"insert into function {table} {source} settings {settings}")
        with open("pipe", "wb") as pipe:
            pipe.write(lines(numbers[: BLOCK // 2]))
            pipe.flush()
            eventually(lambda: insert.done() or any(file.length for file in client.list_status("/")))
            kill_gateway()
            pipe.write(lines(numbers[BLOCK // 2 :]))
        insert.result()
    check_numbers(table, numbers)
    assert client.read("/survivor.tsv").read() == lines(numbers)


main(round_trip, lose_gateway)
