"""Measures how the CPU time and the memory of each copying command grow with the number of files.

The files are empty, and the figures are those of the command's own process. With --baseline, `put` and
`get` also take turns with that program on one cluster.
"""

import os
import shutil
import statistics
from pathlib import Path

from suites.run import MIB, Run
from suites.sync import DIRECTORY_FILES, Usage, execute, make_tree

CPU_GROWTH_MAX = 12
PEAK_MIB_MAX = 256
SPEED_MIN = 0.95


def costs(run: Run, files: int, directory_files: int) -> dict[str, Usage]:
    dfs, tree = run.options.dfs, make_tree(run.scratch / "tree", files, 0, directory_files)
    pair = ["cairn:/synced", "cairn:/mirrored"]
    with run.up("--http=0", "--s3=0"):
        usages = {"`put`": execute(dfs, "put", "-q", tree, "/put")}
        usages["`sync`"] = execute(dfs, "sync", "-q", "--delete", f"file:{tree}", pair[0])
        usages["`get`"] = execute(dfs, "get", "-q", "/put", tree / "back")
        execute(dfs, "mirror", "init", *pair)
        usages["A mirror's first round"] = execute(dfs, "mirror", "run", *pair)
    # Python would keep the names in memory, which counts towards the peak of its later children.
    execute("rm", "-r", tree)
    return usages


def speeds(run: Run, title: str, tree: Path) -> None:
    programs, back = [run.options.baseline, run.options.dfs], run.scratch / "back"
    seconds: dict[tuple[str, Path], list[float]] = {}
    with run.up("--http=0", "--s3=0"):
        for number in range(run.options.rounds):
            for dfs in programs[:: 1 if number % 2 else -1]:
                for command, paths in {"put": [tree, "/copy"], "get": ["/copy", back]}.items():
                    os.sync()
                    seconds.setdefault((command, dfs), []).append(execute(dfs, command, "-q", *paths).seconds)
                execute(dfs, "rm", "-r", "--skip-trash", "/copy")
                shutil.rmtree(back)
    shutil.rmtree(tree)
    for command in ("put", "get"):
        before, now = (statistics.median(seconds[command, dfs]) for dfs in programs)
        run.record(f"`{command}`, {title}: the baseline, against this build", "s", before, now, SPEED_MIN)


def measure(run: Run) -> None:
    options, tree = run.options, run.scratch / "tree"
    os.environ["CAIRN_CLUSTER"] = f"127.0.0.1:{options.port}"
    shapes = {"a tree": DIRECTORY_FILES, "one directory": options.files} if options.files else {}
    for shape, directory_files in shapes.items():
        few, many = (costs(run, files, directory_files) for files in (options.files // 10, options.files))
        for command, usage in many.items():
            title, reference = f"{command}, {options.files:,} files in {shape}", few[command].cpu_seconds
            run.record(
                f"{title}: CPU, against a tenth", "s", usage.cpu_seconds, reference, most=CPU_GROWTH_MAX
            )
            run.record(f"{title}: peak memory", "MiB", usage.peak_mib, PEAK_MIB_MAX, most=1)
    if options.baseline:
        speeds(run, "20,000 files of 4 KiB", make_tree(tree, 20_000, 4096, 20))
        speeds(run, f"one file of {options.mebibytes:,} MiB", make_tree(tree, 1, options.mebibytes * MIB))
