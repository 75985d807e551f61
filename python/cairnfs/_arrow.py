"""PyArrow's view of a cluster. Unlike its generic adapter, this takes no path for a pattern."""

import errno
import os

from pyarrow import PythonFile
from pyarrow.fs import FSSpecHandler

from ._filesystem import CairnFileSystem


class ArrowAdapter(FSSpecHandler):  # type: ignore[misc]
    fs: CairnFileSystem

    def normalize_path(self, path: str) -> str:
        return self.fs._strip_protocol(path)

    def open_input_file(self, path: str) -> PythonFile:
        # The open reports a missing file, so it needs no `isfile` before it.
        return PythonFile(self.fs.open(path, "rb"), mode="r")

    open_input_stream = open_input_file

    def create_dir(self, path: str, recursive: bool) -> None:
        try:
            self.fs.mkdir(path, create_parents=recursive)
        except FileExistsError:
            self._directory(path)

    def delete_file(self, path: str) -> None:
        self.fs.rm_file(path)

    def delete_dir(self, path: str) -> None:
        self.fs._client.remove_all([self._directory(path)], are_trees=True)

    def _delete_dir_contents(self, path: str, missing_dir_ok: bool) -> None:
        if not missing_dir_ok or self.fs.exists(path):
            self.fs._client.remove_all(self.fs.ls(self._directory(path)), are_trees=True)

    def move(self, src: str, dest: str) -> None:
        self.fs._client.rename(self.normalize_path(src), self.normalize_path(dest))

    def copy_file(self, src: str, dest: str) -> None:
        self.fs._client.copy_file(self.normalize_path(src), self.normalize_path(dest))

    def _directory(self, path: str) -> str:
        if self.fs.info(path)["type"] != "directory":
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)
        return self.normalize_path(path)
