"""What becomes of open files and running scans when the interpreter ends."""

import bz2
import gzip
import subprocess
import sys
import textwrap
import zlib

import cairnfs
import pyarrow
import pytest
from pyarrow import parquet

PROLOGUE = """
import atexit, bz2, gzip, io, logging, sys, threading
late = []
atexit.register(lambda: [call() for call in late])
import cairnfs
fs, path = cairnfs.CairnFileSystem(), sys.argv[1]
def daemon(work=list):
    done = threading.Event()
    threading.Thread(target=lambda: (work(), done.set(), threading.Event().wait()), daemon=True).start()
    done.wait()
"""
LEFT_OPEN = {
    "dropped": "fs.open(path, 'w').write('new\\n')",
    "global": "f = fs.open(path, 'w'); print('new', file=f)",
    "clean exit": "def main(): f = fs.open(path, 'w'); print('new', file=f); sys.exit(0)\nmain()",
    "append": "f = fs.open(path, 'a'); print('new', file=f)",
    "wrapped": "f = io.TextIOWrapper(fs.open(path, 'wb')); print('new', file=f)",
    "in a module": "sys.f = fs.open(path, 'w'); print('new', file=sys.f)",
    "gzip": "f = fs.open(path, 'w', compression='gzip'); print('new', file=f)",
    "bz2.open": "f = bz2.open(fs.open(path, 'wb'), 'wb'); f.write(b'new\\n')",
    "logging": "logging.basicConfig(stream=fs.open(path, 'w'), format='%(msg)s'); logging.error('new')",
    "beside a thread": "f = fs.open(path, 'w'); print('new', file=f, flush=True); daemon()",
    "exit handler": "f = fs.open(path, 'w'); late.append(lambda: print('new', file=f))",
}


def run(program, path):
    command = [sys.executable, "-c", PROLOGUE + program, path]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("kind", LEFT_OPEN)
def test_a_file_that_is_left_open_is_stored(fs, top, kind):
    fs.touch(f"{top}/f")
    done = run(LEFT_OPEN[kind], f"{top}/f")
    assert (done.returncode, done.stderr) == (0, "")
    [content] = fs.read_files(fs.ls(top))
    decompress = {"gzip": gzip.decompress, "bz2.open": bz2.decompress}.get(kind, bytes)
    assert decompress(content) == b"new\n"


def test_a_gzip_file_that_is_left_open_ends_as_a_local_one(fs, top, tmp_path):
    """Python may fail to write the trailer at exit. The flushed bytes must be there."""
    program = "f = gzip.open({}(path, 'wb'), 'wb'); f.write(b'new\\n'); f.flush()"

    def unpack(content):
        stream = zlib.decompressobj(wbits=31)
        return stream.decompress(content), stream.eof

    run(program.format("open"), tmp_path / "f")
    assert run(program.format("fs.open"), f"{top}/f").returncode == 0
    stored = unpack(fs.cat(f"{top}/f"))
    assert stored == unpack((tmp_path / "f").read_bytes()) and stored[0] == b"new\n"


@pytest.mark.parametrize("kind", LEFT_OPEN)
def test_a_file_that_cannot_be_stored_fails_the_program(top, kind):
    done = run(LEFT_OPEN[kind], top)
    assert done.returncode == 1 and top in done.stderr


@pytest.mark.parametrize(
    "program",
    [
        "f = fs.open(path, 'w'); f.write('new'); raise KeyError",
        (
            "import gc, contextlib; gc.disable(); f = fs.open(path, 'wb'); f.write(b'new'); f.own = f; del f\n"
            "gc.close = gc.collect\nwith contextlib.closing(gc): 1 / 0"
        ),
        "f = fs.open(path, 'w'); f.write('new'); fs.pipe(path, b'old')",
        "threading.Thread(target=lambda: (f := fs.open(path, 'w'), f.write('new'), 1 / 0)).start()",
        (
            "class Job:\n __enter__ = list\n def __exit__(*_): f.close(); return True\n"
            "f = fs.open(path, 'w'); f.write('new')\nwith Job(): 1 / 0"
        ),
        "f = fs.open(path, 'w'); f.write('new'); sys.exit(1)",
        "def main(): f = fs.open(path, 'w'); f.write('new'); raise SystemExit('failed')\nmain()",
        "f = fs.open(path, 'wb'); f.write(b'new'); daemon(); sys.exit(2)",
        "f = fs.open(path, 'w'); f.write('new'); raise KeyboardInterrupt",
        "fs.open(path, 'w').writelines(['new', 1])",
        "fs.open(path, 'wb').writelines([b'new', 1])",
        "daemon(lambda: (f := fs.open(path, 'wb'), f.write(b'new')))",
    ],
)
def test_an_interrupted_writer_leaves_both_versions(fs, top, program):
    fs.pipe(f"{top}/f", b"old")
    done = run(program, f"{top}/f")
    partial, old = fs.find(top)
    assert fs.read_files([partial, old]) == [b"new", b"old"] and partial in done.stderr


PARQUET = """
import pyarrow.parquet
table = pyarrow.table({'a': [1]})
writer = pyarrow.parquet.ParquetWriter(path, table.schema, filesystem=cairnfs.arrow())
writer.write_table(table)
"""
TAR = """
import tarfile
try:
    with tarfile.open(fileobj=fs.open(path, 'wb'), mode='w') as archive:
        archive.addfile(tarfile.TarInfo('a'))
        1 / 0
except ZeroDivisionError:
    sys.exit(1)
"""


@pytest.mark.parametrize(
    ("program", "fails"),
    [
        (PARQUET + "1 / 0", True),
        (PARQUET + "sys.exit(1)", True),
        (f"def main():{textwrap.indent(PARQUET, ' ')} sys.exit(1)\nmain()", True),
        (TAR, True),
        (PARQUET, False),
    ],
    ids=["parquet crash", "parquet exit", "parquet in a function", "tar", "parquet"],
)
def test_an_unfinished_wrapper_replaces_a_file_only_if_the_program_succeeds(fs, top, program, fails):
    fs.pipe(f"{top}/f", b"old")
    done = run(program, f"{top}/f")
    assert (done.returncode, fs.cat(f"{top}/f") == b"old", len(fs.ls(top))) == (fails, fails, 1 + fails)


@pytest.mark.parametrize(
    "scan", ["filesystem=cairnfs.arrow()).head(3)", "filesystem=fs).to_batches().__next__()"]
)
def test_a_program_exits_during_a_scan(top, scan):
    table = pyarrow.table({"a": range(100_000)})
    for index in range(8):
        parquet.write_table(table, f"{top}/{index}", filesystem=cairnfs.arrow(), row_group_size=5000)
    for _ in range(2):
        done = run(f"from pyarrow.dataset import dataset; dataset(path, {scan}", top)
        assert (done.returncode, done.stderr) == (0, "")
