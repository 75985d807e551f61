"""Garage: three nodes in three zones, with three copies and its default settings."""

import re
import secrets

from processes import Command
from systems.base import System

_RPC_PORT = 3910
_S3_PORT = 3900


class Garage(System):
    suites = ("s3",)

    def _garage(self, node: int, *arguments: str) -> Command:
        program = self.settings.tools / "garage/env/bin/garage"
        return [program, "--config", self.directory / f"node-{node}.toml", *arguments]

    def title(self) -> str:
        package = next((self.settings.tools / "garage/env/conda-meta").glob("garage-*.json"), "")
        version = re.search(r"garage-(\d+\.\d+)", str(package))
        return f"Garage {version[1]}" if version else "Garage"

    def start(self) -> None:
        self.env["GARAGE_RPC_SECRET"] = secrets.token_hex(32)
        # It logs every request otherwise.
        self.env["RUST_LOG"] = "warn"
        for node in range(3):
            (self.directory / f"node-{node}.toml").write_text(self._configuration(node))
            self.serve(f"node-{node}", self._garage(node, "server"))
        self.wait_for("three nodes", lambda: all(self.run(self._garage(it, "status")) for it in range(3)))
        for node in range(3):
            address = self.run(self._garage(node, "node", "id", "--quiet")).strip()
            if node:
                self.run(self._garage(0, "node", "connect", address))
            role = [f"--zone=zone-{node}", "--capacity=100GB", address.split("@")[0]]
            self.run(self._garage(0, "layout", "assign", *role))
        self.run(self._garage(0, "layout", "apply", "--version=1"))

    def start_s3(self) -> None:
        key, secret = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
        self.run(self._garage(0, "key", "import", "--yes", key, secret))
        self.run(self._garage(0, "key", "allow", "--create-bucket", key))
        self.use_s3(_S3_PORT, key, secret)

    def _configuration(self, node: int) -> str:
        return f"""
            metadata_dir = "{self.directory}/metadata-{node}"
            data_dir = "{self.directory}/data-{node}"
            replication_factor = 3
            rpc_bind_addr = "127.0.0.1:{_RPC_PORT + node}"
            rpc_public_addr = "127.0.0.1:{_RPC_PORT + node}"
            [s3_api]
            api_bind_addr = "127.0.0.1:{_S3_PORT + node}"
            s3_region = "us-east-1"
        """
