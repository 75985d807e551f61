"""Files that are open for writing, and the decision to publish or discard them."""

import dis
import errno
import inspect
import io
import os
import sys
import warnings
from typing import IO, TYPE_CHECKING, NoReturn

from . import _native

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer


class FileWriter(io.RawIOBase):
    """Writes a new file, which `close` publishes in one step, or appends to a file.

    An exception that leaves a `with` block discards a new file, as does garbage collection.
    """

    def __init__(self, native: _native.Writer, path: str, mode: str, autocommit: bool = True) -> None:
        self.path = path
        self.mode = mode
        self._native: _native.Writer | None = native
        self._position = native.start
        self._autocommit = autocommit
        self._owner = os.getpid()
        self._earlier_exception = sys.exception()
        self._is_abandoned = False

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"cannot pickle {self.path}, which is open for writing")

    def __repr__(self) -> str:
        return f"<cairnfs.FileWriter {self.path!r}>"

    def writable(self) -> bool:
        return True

    def readinto(self, buffer: object, /) -> int:
        raise io.UnsupportedOperation("the file is not open for reading")

    def readall(self) -> bytes:
        raise io.UnsupportedOperation("the file is not open for reading")

    def tell(self) -> int:
        return self._position

    def write(self, data: "ReadableBuffer", /) -> int:
        """Writes all of `data`."""
        if self.closed or self._native is None:
            raise ValueError("I/O operation on closed file")
        view = memoryview(data)
        if view.nbytes and not self._is_abandoned:
            self._check_owner()
            self._native.write(view.cast("B") if view.c_contiguous else memoryview(view.tobytes()))
            self._position += view.nbytes
        return view.nbytes

    def flush(self) -> None:
        """Makes appended bytes visible. A new file stays invisible."""
        super().flush()
        if self.mode == "ab" and self._native and not self._is_abandoned:
            self._check_owner()
            self._native.flush()

    def close(self) -> None:
        if self.closed:
            return
        if self._is_abandoned or (self.mode != "ab" and self._is_unwinding()):
            self.discard()
        elif self._autocommit:
            self._publish()
        else:
            super().close()

    def commit(self) -> None:
        """Publishes a closed file. An fsspec transaction calls this when it ends."""
        if not self.closed:
            # A wrapper may still buffer a part of it.
            self.discard()
            raise ValueError(f"{self.path} is discarded: close it before the transaction ends")
        self._publish()

    def _publish(self) -> None:
        native, self._native = self._native, None
        super().close()
        if native:
            self._check_owner()
            native.close()

    def discard(self) -> None:
        """Closes the file without publishing it. Appended bytes may or may not stay."""
        self._native = None
        super().close()

    def __exit__(self, kind: object, exception: BaseException | None, traceback: object) -> None:
        if self._owner != os.getpid() or (self.mode != "ab" and self._is_failure(exception)):
            self.discard()
        self.close()

    def __del__(self) -> None:
        self._dealloc_warn(self)
        self.close()

    def _dealloc_warn(self, source: object) -> None:
        """The wrappers of `io` call this when they are garbage, and then `close`."""
        if self.closed or self._is_abandoned:
            return
        if self._owner != os.getpid():
            self._is_abandoned = True
        elif self.mode != "ab":
            self._is_abandoned = True
            # Not a ResourceWarning, which is hidden by default.
            hint = "closing a compressor does not close the file below it"
            warnings.warn(
                f"{self.path} was never closed, and is discarded ({hint})", RuntimeWarning, stacklevel=3
            )

    def _check_owner(self) -> None:
        if self._owner != os.getpid():
            raise OSError(
                errno.EBADF, "opened before a fork: only the parent process can write it", self.path
            )

    def _is_unwinding(self) -> bool:
        """Whether the caller is the exit of a `with` block that failed after this file was opened.

        Text wrappers, `fsspec.open`, pandas and PyArrow call a plain `close` there. A current exception
        is not evidence enough: a `close` in an `except` clause must publish the file.
        """
        exception = sys.exception()
        if exception is None or exception is self._earlier_exception:
            return False
        frame = inspect.currentframe()
        while frame and dis.opname[frame.f_code.co_code[frame.f_lasti]] != "WITH_EXCEPT_START":
            frame = frame.f_back
        return frame is not None and self._is_failure(exception)

    def _is_failure(self, exception: BaseException | None) -> bool:
        """Warns of those exceptions that Python does not report. A signal handler may raise them too."""
        if isinstance(exception, SystemExit | GeneratorExit) and not self.closed:
            self._is_abandoned = True
            cause = f"{type(exception).__name__} left its `with` block"
            warnings.warn(f"{self.path} is discarded: {cause}", RuntimeWarning, stacklevel=3)
        return exception is not None


class CompressedWriter(io.RawIOBase):
    """Closes the file after its compressor. Most compressors leave that to garbage collection."""

    def __init__(self, compressor: IO[bytes], file: FileWriter) -> None:
        self._compressor = compressor
        self._file = file

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._compressor.tell()

    def write(self, data: "ReadableBuffer", /) -> int:
        return self._compressor.write(data)

    def flush(self) -> None:
        if self._file.mode == "ab":
            self._compressor.flush()
            self._file.flush()

    def close(self) -> None:
        if not self.closed:
            with self._file:
                super().close()
                self._compressor.close()

    def __del__(self) -> None:
        self._dealloc_warn(self)
        self.close()

    def _dealloc_warn(self, source: object) -> None:
        self._file._dealloc_warn(source)
