"""MooseFS: one master and three chunkservers, with default settings except for three copies and no trash."""

import re
import shutil
from pathlib import Path

from processes import Command
from systems.base import System

# MooseFS refuses 127.0.0.0/8 between its servers. These addresses go on the namespace's loopback device.
_MASTER = "10.99.0.1"


class MooseFs(System):
    suites = ("mount",)
    chunkservers = 3
    chunkserver_options: tuple[tuple[str, str], ...] = ()

    @property
    def _root(self) -> Path:
        return self.settings.tools / "moosefs"

    def title(self) -> str:
        version = re.search(r"\d+\.\d+\.\d+", self.run([self._root / "usr/sbin/mfsmaster", "-v"]))
        return f"MooseFS {version[0]}" if version else "MooseFS"

    def start(self) -> None:
        libraries = {str(library.parent) for library in self._root.rglob("lib*.so.*")}
        self.env["LD_LIBRARY_PATH"] = ":".join(sorted(libraries))
        addresses = [f"10.99.0.{11 + index}" for index in range(self.chunkservers)]
        for address in [_MASTER, *addresses]:
            self.run(["ip", "address", "replace", f"{address}/32", "dev", "lo"])
        self._start_master()
        for address in addresses:
            self._start_chunkserver(address)
        # The tools reach the master through a port of the mount, so this mount is on their host.
        self.mount(self.mountpoint, is_remote=False)
        self.run([self._root / "usr/bin/mfssetgoal", "-r", "3", self.mountpoint])
        self.run([self._root / "usr/bin/mfssettrashtime", "-r", "0", self.mountpoint])
        self.wait_for("three chunkservers", self._stores_three_copies)
        self.unmount(self.mountpoint)

    def mount_command(self, path: Path) -> Command:
        return [self._root / "usr/bin/mfsmount", "-f", "-H", _MASTER, path]

    def _start_master(self) -> None:
        state = self.directory / "master"
        state.mkdir()
        shutil.copy(self._root / "var/lib/mfs/metadata.mfs.empty", state / "metadata.mfs")
        (state / "exports").write_text("* / rw,alldirs,admin,maproot=0:0\n")
        options = {f"MATO{peer}_LISTEN_HOST": _MASTER for peer in ("ML", "CS", "CL")}
        self._serve("mfsmaster", state, {**options, "EXPORTS_FILENAME": str(state / "exports")})
        self.wait_for("the master", lambda: f"{_MASTER}:9421" in self.run(["ss", "-Hltn"]))

    def _start_chunkserver(self, address: str) -> None:
        state = self.directory / f"chunkserver-{address}"
        disks, wrapper = self._disks(state)
        (state / "disks").write_text("".join(f"{it}\n" for it in disks))
        options = {"MASTER_HOST": _MASTER, "BIND_HOST": address, "CSSERV_LISTEN_HOST": address}
        options.update(self.chunkserver_options, HDD_CONF_FILENAME=str(state / "disks"))
        self._serve("mfschunkserver", state, options, wrapper)

    def _disks(self, state: Path) -> tuple[list[Path], Command]:
        """Creates a chunkserver's directories. Returns them, and the command that runs the server."""
        (state / "chunks").mkdir(parents=True)
        return [state / "chunks"], ()

    def _serve(self, program: str, state: Path, options: dict[str, str], wrapper: Command = ()) -> None:
        options = {"WORKING_USER": "root", "WORKING_GROUP": "root", "DATA_PATH": str(state), **options}
        (state / "config").write_text("".join(f"{name} = {value}\n" for name, value in options.items()))
        self.serve(state.name, [*wrapper, self._root / "usr/sbin" / program, "-f", "-c", state / "config"])

    def _stores_three_copies(self) -> bool:
        probe = self.mountpoint / "ready"
        self.run(["sh", "-c", 'rm -f "$0" && echo ready >"$0"', probe])
        return "copy 3:" in self.run([self._root / "usr/bin/mfsfileinfo", probe])
