"""Runs seeded programs on cairn:// and on a local directory, and compares results and bytes.

`DFS_SEED` selects other programs.
"""

import asyncio
import bz2
import codecs
import glob
import gzip
import io
import os
import random
import sys
import tempfile
from contextlib import AsyncExitStack, ExitStack, closing, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import cairnfs
import pyarrow
import pytest
from fsspec.core import OpenFile
from fsspec.implementations.local import LocalFileSystem
from pyarrow import fs as arrow_fs

SEED = int(os.environ.get("DFS_SEED", "1"))


class BuiltinFiles(LocalFileSystem):
    """The local files of fsspec misreport their position when they append."""

    def _open(self, path, mode="rb", **options):
        return open(path, mode)


LOCAL = BuiltinFiles()
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")


def is_unknown(program):
    is_hidden = program.wrapper in COMPILED and program.end in (
        handled_in_generator,
        suppressed,
        failed_async,
    )
    return is_hidden or program.end in (clean_exit, abandoned_generator)


def replaces(program, local):
    return program.mode in ("w", "x") and local["result"] is not FileExistsError


# The deliberate differences: why, for which programs, and what they observe instead of the local outcome.
# The first one that applies counts.
DIFFERENCES = [
    (
        "a file is never open for both reading and writing",
        lambda it, local: "+" in it.mode,
        lambda it, local: it.before | {"result": ValueError},
    ),
    (
        "where the intent is unknown, the new version lies beside the old one",
        lambda it, local: replaces(it, local) and is_unknown(it) and it.before,
        lambda it, local: it.before | {"result": local["result"], "partial": local["f"]},
    ),
    (
        "a failed `with` changes nothing",
        lambda it, local: replaces(it, local) and not is_unknown(it) and it.end in FAILURES,
        lambda it, local: it.before | {"result": local["result"]},
    ),
    (
        "a new file replaces a link, as a rename does",
        lambda it, local: replaces(it, local) and "target" in it.before,
        lambda it, local: local | {"target": it.before["target"]},
    ),
    (
        "a search that needs an unreadable directory fails, instead of omitting files",
        lambda it, local: it.mode == "search" and it.needs_locked,
        lambda it, local: {"result": PermissionError},
    ),
]


def expected(program, local):
    return next(
        (change(program, local) for _, applies, change in DIFFERENCES if applies(program, local)), local
    )


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except (OSError, ValueError, KeyError, SystemExit) as error:
        return type(error)


# Ways to end a file. Each takes a function that opens it, and one that writes it.


def block(start, write):
    with start() as file:
        return write(file)


def failed(start, write):
    with start() as file:
        write(file)
        raise KeyError


def failed_closing(start, write):
    with closing(unmanaged(start)) as file:
        write(file)
        raise KeyError


def failed_async(start, write):
    async def run():
        async with AsyncExitStack() as stack:
            write(stack.enter_context(start()))
            raise KeyError

    asyncio.run(run())


def failed_in_an_exit(start, write):
    with ExitStack() as stack:
        stack.callback(failed, start, write)


def failed_exit(start, write):
    block(start, lambda file: (write(file), sys.exit(2)))


def clean_exit(start, write):
    block(start, lambda file: (write(file), sys.exit()))


def abandoned_generator(start, write):
    def generate():
        with start() as file:
            yield write(file)

    return next(generate())


def closed_in_finally(start, write):
    file = unmanaged(start)
    try:
        write(file)
        raise KeyError
    finally:
        file.close()


def closed_by_generator(start, write):
    @contextmanager
    def manager():
        file = unmanaged(start)
        try:
            with suppress(KeyError):
                yield file
        finally:
            file.close()

    failed(manager, write)


def handled_in_generator(start, write):
    @contextmanager
    def manager():
        with start() as file, suppress(KeyError):
            yield file

    failed(manager, write)


def suppressed(start, write):
    with ExitStack() as stack:
        write(stack.enter_context(start()))
        stack.enter_context(suppress(KeyError))
        raise KeyError


def written_during_a_failure(start, write):
    with ExitStack() as stack:
        stack.callback(block, start, write)
        raise KeyError


def dropped(start, write):
    return write(unmanaged(start))


def unmanaged(start):
    return start().__enter__()


FAILURES = [failed, failed_closing, failed_async, failed_in_an_exit, failed_exit]
ENDS = [block, dropped, clean_exit, abandoned_generator, closed_in_finally, closed_by_generator]
ENDS += [handled_in_generator, suppressed, written_during_a_failure, *FAILURES]
WRAPPERS = {
    "bytes": lambda fs, path, mode, text: fs.open(path, mode + "b"),
    "text": lambda fs, path, mode, text: fs.open(path, mode, **text),
    "gzip text": lambda fs, path, mode, text: fs.open(path, mode + "t", compression="gzip", **text),
    "bz2": lambda fs, path, mode, text: fs.open(path, mode + "b", compression="bz2"),
    "fsspec": lambda fs, path, mode, text: OpenFile(fs, path, mode + "b"),
    "fsspec text": lambda fs, path, mode, text: OpenFile(fs, path, mode, **text),
    "codecs text": lambda fs, path, mode, text: codecs.getwriter("utf-16")(fs.open(path, mode + "b")),
}
COMPILED = {
    "io": lambda fs, path, mode, text: io.BufferedWriter(fs.open(path, mode + "b")),
    "io text": lambda fs, path, mode, text: io.TextIOWrapper(fs.open(path, mode + "b"), **text),
    "gzip.open": lambda fs, path, mode, text: gzip.open(fs.open(path, mode + "b"), "wb"),  # noqa: SIM115
    "arrow": lambda fs, path, mode, text: pyarrow.PythonFile(fs.open(path, mode + "b"), "w"),
}
WRAPPERS |= COMPILED


def text_options(rng):
    return {
        "encoding": rng.choice(["utf-8", "utf-8-sig", "utf-16", "utf-32", "latin-1"]),
        "newline": rng.choice([None, "", "\r\n"]),
        "errors": "replace",
    }


def random_text(rng):
    return "".join(rng.choices("aé€\n\r", k=rng.randrange(9))) * rng.choice([1, 1, 3000])


def run_writer(fs, directory, program, symlink):
    path = f"{directory}/f"
    codec = gzip if "gzip" in program.wrapper else bz2 if program.wrapper == "bz2" else None
    fs.mkdir(directory)
    old = codec.compress(b"old") if codec else b"old"
    if "target" in program.before:
        fs.pipe(f"{directory}/target", old)
        symlink("target", path)
    elif program.before:
        fs.pipe(path, old)
    result = outcome(
        program.end,
        lambda: WRAPPERS[program.wrapper](fs, path, program.mode, program.text),
        lambda file: [file.write(it if "text" in program.wrapper else it.encode()) for it in program.pieces],
    )
    stored = {Path(it).name.split(".")[-1]: fs.cat_file(it) for it in fs.ls(directory)}
    return {name: codec.decompress(it) if codec else it for name, it in stored.items()} | {"result": result}


@pytest.fixture
def symlink(cluster):
    return lambda target, path: cluster.dfs("ln", "-s", target, path)


@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_writing(fs, top, tmp_path, symlink, wrapper):
    rng = random.Random(f"{SEED} {wrapper}")
    befores = [{}, {"f": b"old"}, {"f": b"old", "target": b"old"}]
    plans = [(end, "w", befores[1]) for end in ENDS] + [(block, "a+", {})]
    plans += [(end, rng.choice("wxa"), rng.choice(befores)) for end in ENDS * 2]
    for index, (end, mode, before) in enumerate(plans):
        program = SimpleNamespace(wrapper=wrapper, end=end, mode=mode, before=before, text=text_options(rng))
        program.pieces = [random_text(rng) for _ in range(rng.randrange(4))]
        local = run_writer(LOCAL, f"{tmp_path}/{index}", program, os.symlink)
        remote = run_writer(fs, f"{top}/{index}", program, symlink)
        assert remote == expected(program, local), (SEED, end.__name__, mode, before, program.text)


def test_reading(fs, top, tmp_path):
    rng = random.Random(SEED)
    calls = [("read",), ("readline",), ("readlines",), ("tell",), ("seek", 0), ("seek", 0, 2), ("seek", -1)]
    calls += [(name, count) for name in ("read", "readline") for count in (-1, 0, 3, 9000)]
    for _ in range(60):
        text = text_options(rng)
        content = random_text(rng).encode(text["encoding"], "replace")
        mode, options = rng.choice([("rb", {}), ("br", {}), ("r", text), ("rt", text)])
        fs.pipe(f"{top}/f", content)
        (tmp_path / "f").write_bytes(content)
        with fs.open(f"{top}/f", mode, **options) as remote, open(tmp_path / "f", mode, **options) as local:
            for name, *arguments in [*rng.choices(calls, k=12), ("close",), rng.choice(calls)]:
                ours, theirs = (outcome(getattr(file, name), *arguments) for file in (remote, local))
                assert ours == theirs, (SEED, mode, options, name, arguments)


@contextmanager
def unprivileged():
    """A file system whose user, like this process meanwhile, cannot read a directory of mode 0."""
    with ExitStack() as stack:
        if os.getuid() == 0:
            os.setresuid(4242, 4242, 0)
            stack.callback(os.setresuid, 0, 0, 0)
        # Other options give it a client of its own.
        yield cairnfs.CairnFileSystem(timeout=61)


def arrow_listing(arrow, path):
    return [it.path for it in arrow.get_file_info(arrow_fs.FileSelector(path, recursive=True)) if it.is_file]


def walked(walk, path):
    return [f"{top}/{name}" for top, directories, files in walk(path) for name in directories + files]


def relative(search, root, path):
    return sorted(os.path.relpath(it, root) for it in search(f"{root}/{path}"))


@pytest.fixture
def local_top():
    # Only its owner can reach `tmp_path`.
    with tempfile.TemporaryDirectory(dir="/tmp") as path:
        os.chmod(path, 0o755)
        yield path


@pytest.mark.parametrize("index", range(3))
def test_searching(fs, top, local_top, symlink, index):
    rng = random.Random(f"{SEED} {index}")
    names = ["a", "ab", "a[b]", ".h", "é"]
    files = [
        "/".join([rng.choice("tu"), *rng.choices(names, k=rng.randrange(1, 4))]) + ".x" for _ in range(25)
    ]
    for system, root, link in (fs, top, symlink), (LocalFileSystem(auto_mkdir=True), local_top, os.symlink):
        system.pipe(
            {f"{root}/{it}": it.encode() for it in [*files, "t/a.x", "u/a.x", "v/a/a.x", "v/locked/a.x"]}
        )
        for name, target in ("al", "../u"), ("l.x", "a.x"), ("broken", "gone"):
            link(target, f"{root}/t/{name}")
        system.chmod(f"{root}/v/locked", 0)

    with unprivileged() as user:
        # The user who runs a cluster is its superuser.
        is_locked = outcome(user.ls, f"{top}/v/locked") is PermissionError
        assert is_locked or os.getuid() != 4242

        def compare(ours, theirs, path, needs_locked):
            if is_locked or not needs_locked:
                local = {"result": outcome(relative, theirs, local_top, path)}
                wanted = expected(SimpleNamespace(mode="search", needs_locked=needs_locked), local)
                assert {"result": outcome(relative, ours, top, path)} == wanted, (SEED, path)

        for _ in range(80):
            first, parts = rng.choice("tuv"), ["*", "*", "a*", "a?", "a[bl]", "a[[]b]", "[!l]*", "*.x"]
            parts = rng.choices(parts, k=rng.randrange(1, 4))
            needs_locked = first == "v" and parts[0] == "*" and len(parts) > 1
            pattern = "/".join([first, *parts]) + rng.choice(["", "", "/"])
            compare(user.glob, lambda it: glob.glob(it, include_hidden=True), pattern, needs_locked)
        generic = arrow_fs.PyFileSystem(arrow_fs.FSSpecHandler(user))
        for path in "t", "t/al", "u", "v", "v/a", "gone":
            compare(user.ls, LOCAL.ls, path, False)
            compare(user.glob, LOCAL.glob, f"{path}/**/*.x", path == "v")
            compare(lambda it: walked(user.walk, it), lambda it: walked(os.walk, it), path, path == "v")
            compare(
                lambda it: arrow_listing(generic, it),
                lambda it: arrow_listing(arrow_fs.LocalFileSystem(), it),
                path,
                path == "v",
            )
