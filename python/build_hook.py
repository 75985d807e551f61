"""Adds the native module and `dfs` to the wheel, and tags it with the platform that they need.

Cargo builds both, unless CAIRNFS_BINARIES names a directory that has them.
"""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

MODULE = "libcairn_python.so"
# Every manylinux system has these.
SYSTEM_LIBRARY = re.compile(r"(lib(c|m|dl|rt|pthread|gcc_s|stdc\+\+)|ld-linux[-\w]*)\.so\.\d+")
# The minor version of glibc from which distributions have GLIBCXX_3.4.N.
GLIBC_FOR_LIBSTDCXX = {24: 28, 28: 31, 29: 34, 30: 35, 33: 39}


class NativeParts(BuildHookInterface):  # type: ignore[misc]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            raise SystemExit("cairnfs has no editable installation: run `make wheel`, and install the wheel")
        built = Path(os.environ.get("CAIRNFS_BINARIES") or compile_binaries(self.root))
        self.staging = tempfile.TemporaryDirectory()
        module, dfs = (f"{self.staging.name}/{name}" for name in (MODULE, "dfs"))
        subprocess.run(["strip", "-o", module, built / MODULE], check=True)
        subprocess.run(["strip", "-o", dfs, built / "dfs"], check=True)
        notices = Path(self.staging.name, "THIRD-PARTY-LICENSES")
        notices.write_bytes(subprocess.check_output([sys.executable, "scripts/licenses"], cwd=self.root))
        build_data["force_include"][str(notices)] = f"cairnfs/{notices.name}"
        build_data["force_include"][module] = "cairnfs/_native.abi3.so"
        build_data["shared_scripts"][dfs] = "dfs"
        build_data["pure_python"] = False
        build_data["tag"] = f"cp315-abi3-{system_tag(module, dfs)}_{platform.machine()}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self.staging.cleanup()


def compile_binaries(root: str) -> Path:
    if platform.system() != "Linux" or not shutil.which("cargo"):
        raise SystemExit("building cairnfs needs Linux and Rust's cargo: see docs/guide/install.md")
    subprocess.run(
        ["cargo", "build", "--locked", "--release", "-p", "cairn-cli", "-p", "cairn-python"],
        cwd=root,
        check=True,
    )
    metadata = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=root)
    return Path(json.loads(metadata)["target_directory"], "release")


def system_tag(*binaries: str) -> str:
    """The oldest manylinux that has all libraries and symbol versions, or else plain `linux`."""
    command = ["readelf", "--dynamic", "--version-info", *binaries]
    needs = subprocess.check_output(command, text=True, env=os.environ | {"LC_ALL": "C"})
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", needs)
    glibc = [int(minor) for minor in re.findall(r"Name: GLIBC_2\.(\d+)", needs)]
    libstdcxx = max(map(int, re.findall(r"Name: GLIBCXX_3\.4\.(\d+)", needs)), default=0)
    with_libstdcxx = [minor for has, minor in GLIBC_FOR_LIBSTDCXX.items() if has >= libstdcxx]
    if not (glibc and with_libstdcxx and all(map(SYSTEM_LIBRARY.fullmatch, libraries))):
        return "linux"
    return f"manylinux_2_{max(*glibc, min(with_libstdcxx))}"
