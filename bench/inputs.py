"""Builds the load generator and the data that the workloads copy. Every run gets the same bytes.

They live in a tmpfs, so reading them costs no disk I/O, even after the page cache is dropped.
"""

import random
from pathlib import Path

from processes import run
from settings import BENCH
from workloads import Sizes

_FILES_PER_DIRECTORY = 15


def build(directory: Path, sizes: Sizes) -> None:
    """Fills `directory`, which scripts know as $INPUTS."""
    directory.mkdir()
    run(["mount", "-t", "tmpfs", "inputs", directory])
    compile_fsops(directory)
    _stream(directory / "stream", sizes.stream_mib)
    _tree(directory / "batch-tree", sizes.batch_tree_files)
    _dataset(directory, sizes.dataset_files)
    _tree(directory / "tree", sizes.tree_files)
    run(["tar", "cf", directory / "tree.tar", "-C", directory, "tree"])
    _repository(directory / "tree.git", directory / "tree")


def compile_fsops(directory: Path) -> None:
    compiler = ["cc", "-O2", "-Wall", "-Wextra", "-Werror", "-pthread"]
    run([*compiler, "-o", directory / "fsops", BENCH / "load/fsops.c"])


def _stream(path: Path, mib: int) -> None:
    generator = random.Random(1)
    with path.open("wb") as file:
        for _ in range(mib):
            file.write(generator.randbytes(1 << 20))


def _tree(root: Path, files: int) -> None:
    """Most files are small and a few are large, as in a source tree: about 23 kB on average."""
    generator = random.Random(2)
    for index in range(files):
        ranges = [(100, 8_000), (8_000, 40_000), (100_000, 400_000)]
        [(least, most)] = generator.choices(ranges, weights=[60, 35, 5])
        directory = root / f"d{index // _FILES_PER_DIRECTORY}"
        directory.mkdir(parents=True, exist_ok=True)
        (directory / f"f{index}").write_bytes(generator.randbytes(generator.randrange(least, most)))


def _dataset(directory: Path, files: int) -> None:
    """Training data: 50 files in each directory, and a list of their paths in a random order."""
    generator = random.Random(3)
    paths = [f"dataset/d{index // 50}/f{index}" for index in range(files)]
    for path in paths:
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_bytes(generator.randbytes(100 << 10))
    generator.shuffle(paths)
    (directory / "dataset.order").write_text("\n".join(paths) + "\n")


def _repository(path: Path, tree: Path) -> None:
    """A bare repository with one commit in one pack."""
    run(["git", "init", "--quiet", "--bare", path])
    # Without the last two, git may pack in the background during a measurement.
    options = ["user.name=bench", "user.email=bench@localhost", "gc.auto=0", "maintenance.auto=false"]
    git = ["git", f"--git-dir={path}", f"--work-tree={tree}"]
    git += [word for option in options for word in ("-c", option)]
    run([*git, "add", "--all"])
    run([*git, "commit", "--quiet", "--message=tree"])
    run([*git, "repack", "-adq", "--window=0"])
