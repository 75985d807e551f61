"""What the tests of this directory share: private namespaces, commands and waiting.

DFS names the program under test. A failed test keeps its directory; with HOLD=1 it also keeps running.
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
Word = str | Path


def attempt(*command: Word, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=1800, check=False)


def run(*command: Word, stdin: str = "") -> str:
    result = attempt(*command, stdin=stdin)
    assert result.returncode == 0, f"{command}:\n{result.stdout}{result.stderr}"
    return result.stdout.strip()


def refused(cause: str, *command: Word) -> None:
    result = attempt(*command)
    assert result.returncode != 0 and cause in result.stderr, result


def start(name: str, *command: Word) -> subprocess.Popen[bytes]:
    with open(f"{name}.log", "ab") as log:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def wait_until(what: str, condition: Callable[[], object], seconds: int = 300) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(seconds / 300)


def check(test: Callable[..., None], *arguments: object) -> None:
    test(*arguments)
    print("ok:", test.__name__.replace("_", " "), flush=True)


def build_image() -> Path:
    return Path(run(CHECKOUT / "scripts/image", os.environ["DFS"], "."))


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
    if os.geteuid() != 0:
        print(f"{script.name}: skipped: needs root")
        with open(os.environ.get("CAIRN_SKIPPED", os.devnull), "a") as skipped:
            print(f"needs root\t{script.relative_to(CHECKOUT)}", file=skipped)
        sys.exit(os.environ.get("CAIRN_TOOLS") == "required")
    tools = subprocess.check_output(CHECKOUT / "scripts/kubernetes-tools", text=True).strip()
    if not tools:
        return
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
        "HOLD": os.environ.get("HOLD", ""),
    }
    unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    if subprocess.call([*unshare, sys.executable, "-B", script, "--isolated"], env=environment):
        sys.exit(f"{script.name}: failed; the logs are in {work}")
    shutil.rmtree(work)
