"""Open files and batches."""

import io
import pickle
import random

import numpy
import pytest

MIB = 1 << 20


@pytest.mark.parametrize("size", [0, 1, 70_000, MIB, 5 * MIB + 17])
def test_reads_and_seeks_agree_with_a_local_file(fs, top, tmp_path, size):
    rng = random.Random(size)
    (tmp_path / "f").write_bytes(rng.randbytes(size))
    fs.put_file(tmp_path / "f", f"{top}/f")

    def outcome(file, method, arguments):
        if method == "readinto":
            buffer = bytearray(*arguments)
            return file.readinto(buffer), buffer, file.tell()
        try:
            return getattr(file, method)(*arguments), file.tell()
        except OSError as error:
            return error.errno, file.tell()

    with fs.open(f"{top}/f") as ours, open(tmp_path / "f", "rb", buffering=0) as model:
        for step in range(600):
            length = rng.choice([0, 1, 100, 5000, MIB, MIB + 1, rng.randrange(3 * MIB)])
            call = rng.choice(
                [
                    ("read", [length]),
                    ("read", [rng.choice([-1, None, 7])]),
                    ("readinto", [length]),
                    ("readline", [rng.choice([-1, length])]),
                    ("seek", [rng.randint(-2, size + 2)]),
                    ("seek", [rng.choice([length, -length]), rng.randrange(3)]),
                ]
            )
            is_same = outcome(ours, *call) == outcome(model, *call)
            assert is_same, (step, call)


def test_a_reader_takes_typed_buffers_and_refuses_misuse(fs, top):
    numbers, target = numpy.arange(6.0).reshape(2, 3), numpy.zeros((2, 3))
    fs.pipe_file(f"{top}/f", numbers)
    with fs.open(f"{top}/f") as file:
        pytest.raises(TypeError, file.readinto, b"constant")
        pytest.raises(io.UnsupportedOperation, file.write, b"x")
        assert file.readinto(target) == 48 and (target == numbers).all()
    pytest.raises(ValueError, file.read)


def test_a_pickled_reader_continues_in_the_same_file(fs, top):
    fs.pipe(f"{top}/f", b"abcdef")
    with fs.open(f"{top}/f") as file:
        file.read(2)
        pickled = pickle.dumps(file)
    fs.mv(f"{top}/f", f"{top}/g")
    fs.pipe(f"{top}/f", b"another")
    assert pickle.loads(pickled).read() == b"cdef"


@pytest.mark.parametrize("size", [4096, 100_000])
def test_256_shuffled_files_cost_one_query(fs, top, cluster, size):
    rng = random.Random(1)
    files = {f"{top}/{index % 7}/{index}": rng.randbytes(size) for index in range(256)}
    fs.pipe(files)
    paths = rng.sample(list(files), 256)
    before = cluster.requests("Query")
    assert fs.cat(paths) == files
    assert cluster.requests("Query") == before + 1
    assert fs.read_files(paths * 3) == [files[path] for path in paths * 3]


def test_a_batch_has_a_result_for_each_path(fs, top, cluster):
    large, deep = random.Random(2).randbytes(3 * MIB), "/".join(["d" * 250] * 8)
    fs.pipe({f"{top}/small": b"s", f"{top}/large": large, f"{top}/huge": b"", f"{top}/{deep}": b"deep"})
    cluster.dfs("truncate", "-s", str(65 * MIB), f"{top}/huge")
    cluster.dfs("ln", "-s", "small", f"{top}/link")
    expected = [
        ("gone", FileNotFoundError),
        ("small", b"s"),
        ("../x", OSError),
        ("large", large),
        (".", IsADirectoryError),
        (deep, b"deep"),
        ("small/x", NotADirectoryError),
        ("link", b"s"),
        ("huge", bytes(65 * MIB)),
        ("small", b"s"),
    ]
    results = fs.cat_ranges([f"{top}/{name}" for name, _ in expected], None, None)
    for (name, wanted), result in zip(expected, results, strict=True):
        is_same = wanted in (result, type(result))
        assert is_same, name
    gone, small = f"{top}/gone", f"{top}/small"
    assert fs.cat([gone, small], on_error="omit") == fs.cat(f"{top}/sm*") == {small: b"s"}
    assert fs.cat([gone], on_error="return")[gone].filename == gone
    pytest.raises(FileNotFoundError, fs.read_files, [small, gone])
    assert fs.read_files([]) == []


def test_ranges_are_slices_and_open_their_file_once(fs, top, cluster):
    rng, path = random.Random(3), f"{top}/f"
    data = rng.randbytes(100_000)
    fs.pipe(path, data)
    starts = [rng.randint(-110_000, 110_000) for _ in range(100)]
    ends = [rng.choice([None, rng.randint(-110_000, 110_000)]) for _ in starts]
    expected = [data[start:end] for start, end in zip(starts, ends, strict=True)]
    before = cluster.requests("Query")
    assert fs.cat_ranges([path] * 100, starts, ends) == expected
    assert cluster.requests("Query") == before + 1
    assert list(map(fs.cat_file, [path] * 100, starts, ends)) == expected
