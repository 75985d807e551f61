"""A directory on the disk that all other systems store their data on."""

from pathlib import Path

from systems.base import System


class Local(System):
    suites = ("mount",)

    def title(self) -> str:
        return "Local disk"

    def start(self) -> None:
        self.mountpoint.mkdir()

    def mount(self, path: Path, is_remote: bool = True) -> None:
        """The directory is always there."""
