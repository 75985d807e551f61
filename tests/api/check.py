"""Compares the public items of `client` and `protocol` with a release. scripts/check-api runs this.

Standard input has Cargo's JSON messages of the debug build. Rustdoc reads that build's libraries, and writes
nothing into the target directory.
"""

import argparse
import hashlib
import json
import os
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import items

# The features that programs are offered.
CRATES = {"protocol": [], "client": ["openapi"]}


def library_file(artifact: dict) -> Path:
    """Chooses the file that rustc prefers. The rlib of a workspace member may be a copy outside `deps`."""
    files = {Path(it).suffix: Path(it) for it in artifact["filenames"]}
    return files.get(".rmeta") or files.get(".rlib") or files[".so"]


def rustdoc_flags(crate: str, artifacts: list[dict]) -> list[str]:
    """Names the features of a crate, and the libraries that the debug build compiled it against."""
    libraries = [it for it in artifacts if {"lib", "rlib", "proc-macro"} & set(it["target"]["kind"])]
    own = next(library_file(it) for it in libraries if it["target"]["name"] == f"cairn_{crate}")
    # A package can be compiled twice: for the product and for build scripts.
    linked = subprocess.check_output(["rustc", "-Zls=root", own], env=items.UNSTABLE, text=True).split()
    packages = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    direct = next(it["dependencies"] for it in packages if it["name"] == f"cairn-{crate}")

    flags = [f"-Ldependency={own.parent}", *(f'--cfg=feature="{it}"' for it in CRATES[crate])]
    for library in libraries:
        file = library_file(library)
        name, _, version = library["package_id"].rpartition("#")[2].partition("@")
        if (name in direct or f"{name} {version}" in direct) and file.stem.removeprefix("lib") in linked:
            flags.append(f"--extern={library['target']['name']}={file}")
    return sorted(flags)


def crate_items(source: Path, crate: str, flags: list[str]) -> items.Items:
    return items.public_items(f"cairn_{crate}", source / crate / "src/lib.rs", flags)


def released_items(release: str, crate: str, flags: list[str]) -> items.Items:
    """Documents the release once for each toolchain and set of dependencies, which the flags identify."""
    tree = subprocess.check_output(["git", "rev-parse", "--verify", f"{release}:{crate}"])
    key = hashlib.sha256(tree + repr(flags).encode() + Path(items.__file__).read_bytes()).hexdigest()
    cached = Path(os.environ["CAIRN_CACHE"], "api", f"{crate}-{key[:16]}.json")
    if not cached.exists():
        cached.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cached.parent) as work:
            archive = subprocess.check_output(["git", "archive", release, crate])
            subprocess.run(["tar", "-x", "-C", work], input=archive, check=True)
            partial = Path(work, "items.json")
            partial.write_text(json.dumps(crate_items(Path(work), crate, flags)))
            partial.replace(cached)
    return json.loads(cached.read_text())


def main() -> int:
    parser = argparse.ArgumentParser(prog="check-api")
    parser.add_argument("--release", required=True, help="the commit to compare with")
    parser.add_argument("--source", type=Path, default=Path(), help="a copy of the checkout to check instead")
    options = parser.parse_args()
    messages = map(json.loads, sys.stdin)
    artifacts = [it for it in messages if it["reason"] == "compiler-artifact" and not it["profile"]["test"]]

    released, current = {}, {}
    for crate in CRATES:
        flags = rustdoc_flags(crate, artifacts)
        released |= released_items(options.release, crate, flags)
        current |= crate_items(options.source, crate, flags)
    if found := items.breaks(released, current):
        print(*found, "check-api: failed; see docs/adr/0039-frozen-types-and-extensions.md", sep="\n")
        return 1
    print(f"check-api: all {len(released)} public items of {options.release} are unchanged")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(f"check-api: {error.cmd[0]} failed")
