"""SeaweedFS: one master, three volume servers and one filer with its embedded store, with three copies."""

import json
import re
import secrets
import tempfile
import time
from pathlib import Path
from urllib.request import Request, urlopen

from processes import Command
from systems.base import System

_MASTER = "127.0.0.1:9333"
_FILER = "127.0.0.1:8888"
_S3_PORT = 8333
# A new master waits this long for volume servers to join. Until then, a write that needs a new volume fails.
_MASTER_WARM_UP_SECONDS = 15


class SeaweedFs(System):
    suites = ("mount", "s3")

    @property
    def _weed(self) -> Command:
        return [self.settings.tools / "seaweedfs/env/bin/weed", f"-logdir={self.directory}"]

    def title(self) -> str:
        version = re.search(r"\d+\.\d+", self.run([*self._weed, "version"]))
        return f"SeaweedFS {version[0]}" if version else "SeaweedFS"

    def start(self) -> None:
        # 002: two more copies on other servers of the same rack.
        master = ["-peers=none", "-defaultReplication=002", "-volumeSizeLimitMB=1024"]
        self._serve("master", "master", "-mdir", master)
        for port in (8081, 8082, 8083):
            self._serve(
                f"volume-{port}", "volume", "-dir", [f"-master={_MASTER}", f"-port={port}", "-max=30"]
            )
        filer = [f"-master={_MASTER}", f"-localSocket={self.directory}/filer.sock"]
        self._serve("filer", "filer", "-defaultStoreDir", filer)
        self.wait_for("the filer and three volume servers", _stores_a_file)
        time.sleep(_MASTER_WARM_UP_SECONDS + 1)

    def start_s3(self) -> None:
        secret, users = secrets.token_hex(16), self.directory / "s3.json"
        keys = [{"accessKey": "bench", "secretKey": secret}]
        users.write_text(
            json.dumps({"identities": [{"name": "bench", "credentials": keys, "actions": ["Admin"]}]})
        )
        options = [f"-filer={_FILER}", f"-config={users}", f"-localSocket={self.directory}/s3.sock"]
        self.serve("s3", [*self._weed, "s3", "-ip.bind=127.0.0.1", f"-port={_S3_PORT}", *options])
        self.use_s3(_S3_PORT, "bench", secret)

    def mount_command(self, path: Path) -> Command:
        cache = tempfile.mkdtemp(dir=self.directory)
        options = [f"-filer={_FILER}", f"-dir={path}", f"-cacheDir={cache}", f"-localSocket={cache}/sock"]
        return [*self._weed, "mount", *options]

    def _serve(self, name: str, role: str, state_option: str, options: list[str]) -> None:
        state = self.directory / name
        state.mkdir()
        self.serve(name, [*self._weed, role, "-ip=127.0.0.1", f"{state_option}={state}", *options])


def _stores_a_file() -> bool:
    with urlopen(Request(f"http://{_FILER}/ready", data=bytes(4096), method="PUT"), timeout=20):
        return True
