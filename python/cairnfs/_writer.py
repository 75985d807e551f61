"""A file that is open for writing, and the decision to publish or discard it (ADR 43)."""

import atexit
import gc
import io
import itertools
import os
import posixpath
import sys
import threading
import weakref
from collections.abc import Buffer, Callable
from typing import NoReturn

from . import _native
from ._ending import Ending, ending_of_block, ending_of_caller, is_in_finalizer


class FileWriter(io.RawIOBase):
    """Writes a new file, which `close` publishes in one step, or appends to a file.

    An exception that leaves a `with` block discards a new file. A file that is left open is stored.
    """

    def __init__(self, native: _native.Writer, path: str, mode: str, autocommit: bool = True) -> None:
        self.path = path
        self.mode = mode
        self._native: _native.Writer | None = native
        self._position = native.start
        self._autocommit = autocommit
        self._serial = next(_serials)
        self._owner = os.getpid()
        self._thread = threading.current_thread()
        self._earlier_exception = sys.exception()
        self._earlier_crash = _last_crash()
        # Unless this is empty, the file replaces nothing, and gets the first of these names that is free.
        self._names: list[str] = []
        self._has_ended = False
        self._is_being_wrapped = False
        self._is_garbage = False
        # The content of a file that a wrapper has closed as garbage.
        self._unclosed: _native.Writer | None = None
        if autocommit:
            _autoclosing[id(self)] = self
            native.set_autoclose([])
        if mode != "ab":
            native.set_if_failed([path, _partial_path(path)])

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"cannot pickle {self.path}, which is open for writing")

    def __repr__(self) -> str:
        return f"<cairnfs.FileWriter {self.path!r}>"

    def writable(self) -> bool:
        self._is_being_wrapped = True
        return True

    def seekable(self) -> bool:
        """The file cannot seek. But `io.TextIOWrapper` places a byte order mark correctly only if it can.

        Its constructor asks right after `writable`, so the answer is yes only then.
        """
        answer, self._is_being_wrapped = self._is_being_wrapped, False
        return answer

    def readinto(self, buffer: object, /) -> int:
        raise io.UnsupportedOperation("the file is not open for reading")

    def readall(self) -> bytes:
        raise io.UnsupportedOperation("the file is not open for reading")

    def tell(self) -> int:
        return self._position

    def write(self, data: Buffer, /) -> int:
        """Writes all of `data`."""
        if self.closed:
            raise ValueError("I/O operation on closed file")
        self._is_being_wrapped = False
        view = memoryview(data)
        if view.nbytes:
            flat = view.cast("B") if view.c_contiguous else memoryview(view.tobytes())
            self._call(lambda native: native.write(flat))
            self._position += view.nbytes
        return view.nbytes

    def flush(self) -> None:
        """Makes appended bytes visible. A new file stays invisible."""
        super().flush()
        if self.mode == "ab":
            self._call(lambda native: native.flush())

    def _call(self, operation: Callable[[_native.Writer], None]) -> None:
        """Reports a failure once: by an exception, or for garbage by the native writer."""
        if native := self._native:
            try:
                operation(native)
            except BaseException:
                if not self._is_garbage:
                    native.set_autoclose(None)
                    _autoclosing.pop(id(self), None)
                    raise

    def close(self) -> None:
        self._take_back()
        if self._is_finished():
            return
        # A wrapper's finalizer closes the file whether or not the program has finished it.
        may_be_partial = not (self._has_ended or self._is_garbage or self.mode == "ab")
        if may_be_partial and sys and is_in_finalizer():
            self._is_garbage = True
        self._end_without_block()
        if self._autocommit:
            self._publish()
        else:
            super().close()

    def _is_finished(self) -> bool:
        return self.closed and not (self._autocommit and self._native)

    def _take_back(self) -> None:
        """The program still uses the file, so it decides what a garbage wrapper's `close` has left open."""
        if self._unclosed:
            self._native, self._unclosed, self._is_garbage = self._unclosed, None, False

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
        if self._is_garbage and self._autocommit:
            # It is freed after the finalizers, during which a pending exception is hidden.
            self._unclosed = native
        elif native:
            native.close(self._names)
            if not sys:
                return
            _autoclosing.pop(id(self), None)
            # A traceback may keep a failed attempt open, which must not replace its retry later.
            for file in _open_files():
                if file.path == self.path and file._serial < self._serial:
                    file._keep_beside()

    def _keep_beside(self) -> None:
        """If the file is left open, it replaces nothing."""
        if self._native:
            self._native.set_autoclose([self.path, _partial_path(self.path)])

    def discard(self) -> None:
        """Closes the file without publishing it. Appended bytes may or may not stay."""
        self._take_back()
        self._abandon()
        super().close()

    def _abandon(self) -> None:
        """Drops the content, but stays open for the last bytes of the wrappers."""
        if self._native:
            self._native.set_autoclose(None)
            self._native = None

    def __exit__(self, kind: object, exception: BaseException | None, traceback: object) -> None:
        self._end_block(exception)
        self.close()

    def _end_block(self, exception: BaseException | None) -> None:
        self._take_back()
        if self._owner != os.getpid():
            self._abandon()
        self._end(ending_of_block(exception))

    def _end_without_block(self) -> None:
        # Late in the shutdown, a module's globals are `None`.
        if sys and (exception := sys.exception()) is not None and exception is not self._earlier_exception:
            ending = ending_of_caller(exception)
            # The garbage collector may run inside the exit of an unrelated block.
            self._end("unknown" if _collector.is_running and ending == "failure" else ending)

    def _end(self, ending: Ending) -> None:
        if self._has_ended or self._is_finished() or self.mode == "ab":
            return
        self._has_ended = True
        if ending == "failure":
            self._abandon()
        elif ending == "unknown":
            self._names = [self.path, _partial_path(self.path)]
            if self._native and self._autocommit:
                self._native.set_autoclose(self._names)

    def __del__(self) -> None:
        """Leaves the file open: in a reference cycle, a wrapper's finalizer may run after this one."""
        self._is_garbage = True
        self._end_without_block()

    def _dealloc_warn(self, source: object) -> None:
        """The wrappers of `io` call this when they are garbage. They then `close`, and ignore errors."""
        self._is_garbage = True


class _Collector:
    """Knows whether the collector of reference cycles runs in this thread."""

    thread: int | None = None

    def __call__(self, phase: str, info: object, identify: Callable[[], int] = threading.get_ident) -> None:
        self.thread = identify() if phase == "start" else None

    @property
    def is_running(self) -> bool:
        return self.thread == threading.get_ident()


_collector = _Collector()
gc.callbacks.append(_collector)
_serials = itertools.count()
_autoclosing: weakref.WeakValueDictionary[int, FileWriter] = weakref.WeakValueDictionary()


def _partial_path(path: str) -> str:
    """A name beside `path` that table readers skip. It fits in 255 bytes."""
    directory, name = posixpath.split(path)
    return posixpath.join(directory, f".{name[:58]}.{os.urandom(6).hex()}.partial")


def _last_crash() -> object:
    return getattr(sys, "last_value", None)


@atexit.register
def _mark_interrupted_files() -> None:
    """A file that a crash or the end of a daemon thread leaves open must not replace another."""
    for file in _open_files():
        if file._native and file._thread.daemon and file._thread.ident in sys._current_frames():
            file._native.set_autoclose([_partial_path(file.path)])
        elif _last_crash() is not file._earlier_crash:
            file._keep_beside()


def _open_files() -> list[FileWriter]:
    return [file for it in _autoclosing.valuerefs() if (file := it()) and file.mode != "ab"]


def _mark_files_of_thread(crash: threading.ExceptHookArgs) -> None:
    for file in _open_files():
        if file._thread is crash.thread:
            file._keep_beside()
    _earlier_hook(crash)


_earlier_hook, threading.excepthook = threading.excepthook, _mark_files_of_thread
