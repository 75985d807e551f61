"""Text and compression for a `FileWriter`. Unlike generic wrappers, these pass on how a `with` block ends."""

import io
from collections.abc import Buffer
from typing import IO, Any

from ._writer import FileWriter


class TextWriter(io.TextIOWrapper):
    def __init__(self, buffer: Any, file: FileWriter, **options: Any) -> None:
        # In a reference cycle, a compressor may be finalized first, so no text may wait for it.
        super().__init__(buffer, write_through=buffer is not file, **options)
        self._file = file

    def __exit__(self, kind: object, exception: BaseException | None, traceback: object) -> None:
        self._file._end_block(exception)
        self.close()


class CompressedWriter(io.RawIOBase):
    """Closes the file after its compressor. Most compressors leave that to garbage collection."""

    def __init__(self, compressor: IO[bytes], file: FileWriter) -> None:
        self._compressor = compressor
        self._file = file

    def writable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return self._compressor.seekable()

    def tell(self) -> int:
        return self._compressor.tell()

    def write(self, data: Buffer, /) -> int:
        return self._compressor.write(data)

    def flush(self) -> None:
        super().flush()
        if not self._compressor.closed:
            self._compressor.flush()
            self._file.flush()

    def close(self) -> None:
        if self.closed:
            return
        try:
            super().close()
            self._compressor.close()
        except BaseException:
            if not self._file._is_garbage:
                self._file.discard()
            raise
        self._file.close()

    def __exit__(self, kind: object, exception: BaseException | None, traceback: object) -> None:
        self._file._end_block(exception)
        self.close()

    def __del__(self) -> None:
        self._dealloc_warn(self)
        self.close()

    def _dealloc_warn(self, source: object) -> None:
        self._file._dealloc_warn(source)
