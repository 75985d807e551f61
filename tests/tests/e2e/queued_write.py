"""Appends SOURCE to LOG and writes its first page to DISK, by Linux AIO. Then creates DONE and keeps DISK open."""

import ctypes
import mmap
import os
import signal
import struct
import sys
from pathlib import Path

IO_SETUP, IO_SUBMIT, IO_GETEVENTS = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[os.uname().machine]
IOCB_CMD_PWRITE = 1

source, log, disk, done = sys.argv[1:]
data = Path(source).read_bytes()
buffer = mmap.mmap(-1, len(data))
buffer.write(data)
syscall, context = ctypes.CDLL(None).syscall, ctypes.c_ulong()
assert syscall(IO_SETUP, 1, ctypes.byref(context)) == 0


def write(descriptor, length):
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
    fields = struct.pack("16xHhIQQ24x", IOCB_CMD_PWRITE, 0, descriptor, address, length)
    request, event = ctypes.c_char_p(fields), ctypes.create_string_buffer(32)
    assert syscall(IO_SUBMIT, context, 1, ctypes.byref(request)) == 1
    assert syscall(IO_GETEVENTS, context, 1, 1, event, None) == 1
    assert struct.unpack("16xq8x", event.raw) == (length,)


appending = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
write(appending, len(data))
os.fsync(appending)
write(os.open(disk, os.O_WRONLY | os.O_DIRECT | os.O_DSYNC), 4096)
Path(done).touch()
signal.pause()
