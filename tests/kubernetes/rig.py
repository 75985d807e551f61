"""What the tests of this directory share: private namespaces, tools and commands.

DFS names the program under test. A failed test keeps its directory; with HOLD=1 it also keeps running.
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

import cairn_rig
from cairn_rig import REPOSITORY

UNSHARE = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
Word = str | Path


def attempt(*command: Word, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return cairn_rig.run(*command, input=stdin, timeout=1800, check=False)


def run(*command: Word, stdin: str = "") -> str:
    return cairn_rig.run(*command, input=stdin, timeout=1800).stdout.strip()


def refused(cause: str, *command: Word) -> None:
    result = attempt(*command)
    assert result.returncode != 0 and cause in result.stderr, result


def check(test: Callable[..., None], *arguments: object) -> None:
    test(*arguments)
    print("ok:", test.__name__.replace("_", " "), flush=True)


def build_image() -> Path:
    return Path(run(REPOSITORY / "scripts/image", os.environ["DFS"], "."))


def skip(script: Path, reason: str) -> NoReturn:
    print(f"{script.name}: skipped: {reason}")
    with open(os.environ.get("CAIRN_SKIPPED", os.devnull), "a") as skipped:
        print(reason, script.relative_to(REPOSITORY), sep="\t", file=skipped)
    sys.exit(os.environ.get("CAIRN_TOOLS") == "required")


def isolated(test: Callable[[], None], prepare: Callable[[], object] = lambda: None) -> None:
    """Runs `prepare` with the machine's network, then `test` as process 1 without it.

    Both run in one temporary directory. All processes and mounts of the test end with it.
    """
    if sys.argv[1:] == ["--isolated"]:
        run("ip", "link", "set", "lo", "up")
        try:
            return test()
        except Exception:
            if os.environ.get("HOLD"):
                traceback.print_exc()
                print("holding in", Path.cwd(), flush=True)
                signal.pause()
            raise
    script = Path(sys.argv[0]).resolve()
    # Root in an unprivileged container cannot do this either.
    if (probe := attempt(*UNSHARE, "ip", "link", "set", "lo", "up")).returncode:
        skip(script, f"needs root with private namespaces ({probe.stderr.strip()})")
    if (lookup := attempt(REPOSITORY / "scripts/tools", "kubernetes")).returncode:
        skip(script, " ".join(lookup.stderr.split()))
    tools = lookup.stdout.strip()
    dfs = os.environ["DFS"] = os.path.abspath(os.environ["DFS"])
    work = tempfile.mkdtemp(prefix=f"cairn-{script.stem}-")
    os.chdir(work)
    os.mkdir("bin")
    shutil.copy(dfs, "bin/dfs")
    prepare()
    # No kubeconfig, proxy or credential of the caller reaches the test.
    environment = {
        "HOME": work,
        "PATH": f"{work}/bin:{tools}:/usr/sbin:/usr/bin:/sbin:/bin",
        "PYTHONPATH": str(REPOSITORY / "tests/rig"),
        "HOLD": os.environ.get("HOLD", ""),
    }
    if subprocess.call([*UNSHARE, sys.executable, "-B", script, "--isolated"], env=environment):
        sys.exit(f"{script.name}: failed; the logs are in {work}")
    shutil.rmtree(work)
