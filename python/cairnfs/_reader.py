"""A file that is open for reading."""

import errno
import io
import operator
import os
from collections.abc import Buffer
from typing import TYPE_CHECKING, Any

from fsspec.spec import AbstractBufferedFile

from . import _native

if TYPE_CHECKING:
    from ._filesystem import CairnFileSystem


class FileReader(io.RawIOBase):
    """Reads a file up to the size that it had when it was opened. Only the last read is short.

    After a fork or unpickling, it reopens the same file at the same position.
    """

    mode = "rb"

    def __init__(self, fs: "CairnFileSystem", path: str, inode: int | None = None) -> None:
        self.fs = fs
        self.path = path
        self._client = fs._client
        native = self._client.open(path, inode)
        self._native: _native.Reader | None = native
        self._inode = native.inode
        self._position = 0
        self.size = native.size

    def __reduce__(self) -> tuple[Any, ...]:
        return FileReader, (self.fs, self.path, self._inode), {"_position": self.tell(), "size": self.size}

    def __repr__(self) -> str:
        return f"<cairnfs.FileReader {self.path!r}>"

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        return self._position

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        origins = {os.SEEK_SET: 0, os.SEEK_CUR: self.tell(), os.SEEK_END: self.size}
        if whence not in origins:
            raise ValueError(f"whence must be 0, 1 or 2, not {whence!r}")
        position = origins[whence] + operator.index(offset)
        if not 0 <= position < 2**63:
            raise OSError(errno.EINVAL, f"cannot seek to offset {position}", self.path)
        self._position = position
        return position

    def read(self, size: int | None = -1, /) -> bytes:
        data = self._current().read(self._position, self._available(size))
        self._position += len(data)
        return data

    def readall(self) -> bytes:
        return self.read()

    def readinto(self, buffer: Buffer, /) -> int:
        view = memoryview(buffer).cast("B")
        count = self._current().read_into(self._position, view[: self._available(len(view))])
        self._position += count
        return count

    def readline(self, size: int | None = -1, /) -> bytes:
        line = self._current().read_line(self._position, self._available(size))
        self._position += len(line)
        return line

    def write(self, data: object, /) -> int:
        raise io.UnsupportedOperation("the file is not open for writing")

    def close(self) -> None:
        self._native = None
        super().close()

    def _available(self, size: int | None) -> int:
        left = max(self.size - self._position, 0)
        return left if size is None or size < 0 else min(size, left)

    def _current(self) -> _native.Reader:
        if self._native is None:
            raise ValueError("I/O operation on closed file")
        # A fork or a new token replaces the client.
        if (client := self.fs._client) is not self._client:
            self._native, self._client = client.open(self.path, self._inode), client
        return self._native


class CacheableReader(AbstractBufferedFile):  # type: ignore[misc]
    """The kind of file into which `blockcache::` puts its cache."""

    def __init__(self, file: FileReader, block_size: int | None) -> None:
        self._file = file
        super().__init__(file.fs, file.path, block_size=block_size, cache_type="none", size=file.size)

    def _fetch_range(self, start: int, end: int) -> bytes:
        self._file.seek(start)
        return self._file.read(end - start)
