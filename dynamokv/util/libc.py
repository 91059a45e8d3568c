"""System calls of Linux that some builds of Python lack.

``os`` has only the calls of the C library that Python was built against, and conda builds against
an old one. The library that Python runs with usually has them, so ``ctypes`` calls them there.
Where both lack a call, it raises ``OSError`` with ``ENOSYS``, as it does on an old kernel.
"""

from __future__ import annotations

import errno
import os
import re
import struct
import sys
from collections.abc import Callable
from typing import Final

from dynamokv.util.gil import raise_unless_interrupted
from dynamokv.util.system import IS_POSIX

try:
    import ctypes

    _library = ctypes.CDLL(None, use_errno=True) if IS_POSIX else None
except ImportError, OSError:
    _library = None
else:

    class _IOVector(ctypes.Structure):
        _fields_ = (("base", ctypes.c_char_p), ("length", ctypes.c_size_t))


_MFD_CLOEXEC: Final = 1
_RWF_DSYNC: Final = 2
_RWF_NOWAIT: Final = 8
_SYS_OPENAT2: Final = 437
_AT_FDCWD: Final = -100
_RESOLVE_CACHED: Final = 0x20
_NO_OFFSET: Final = -1
"""Write where ``os.write`` would."""

_LINUX: Final = os.uname().release if sys.platform == "linux" else ""
HAS_RESOLVE_CACHED = [*map(int, re.findall(r"\d+", _LINUX))] >= [5, 12]
"""Whether this is Linux 5.12 or later, which has ``RESOLVE_CACHED``. On an older system the call is
not even tried, because a seccomp filter may kill the process for an unknown system call."""


def memfd_create(name: str) -> int:
    """The descriptor of a new anonymous file in memory. Other programs do not inherit it."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return _call(_require("memfd_create"), name.encode(), _MFD_CLOEXEC)


def write_through(descriptor: int, data: bytes) -> int:
    """``os.write`` with ``RWF_DSYNC``: it returns when the bytes that it wrote are on the disk."""
    if hasattr(os, "RWF_DSYNC"):
        return os.pwritev(descriptor, (data,), _NO_OFFSET, os.RWF_DSYNC)
    write = _require("pwritev64v2")
    vector = ctypes.byref(_IOVector(bytes(data), len(data)))
    return _call(write, descriptor, vector, 1, ctypes.c_int64(_NO_OFFSET), _RWF_DSYNC)


def read_nowait(descriptor: int, buffer: bytearray, offset: int) -> int:
    """``os.preadv`` with ``RWF_NOWAIT``: it reads only what the page cache has."""
    if hasattr(os, "RWF_NOWAIT"):
        return os.preadv(descriptor, (buffer,), offset, os.RWF_NOWAIT)
    read = _require("preadv64v2")
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer)) if buffer else None
    vector = ctypes.byref(_IOVector(address, len(buffer)))
    return _call(read, descriptor, vector, 1, ctypes.c_int64(offset), _RWF_NOWAIT)


def open_nowait(path: bytes, flags: int) -> int:
    """``os.open`` with ``RESOLVE_CACHED``: it fails unless the kernel has the path in memory."""
    if not HAS_RESOLVE_CACHED:
        raise OSError(errno.ENOSYS, "RESOLVE_CACHED needs Linux 5.12")
    syscall = _require("syscall")
    long = ctypes.c_long
    how = struct.pack("QQQ", flags, 0, _RESOLVE_CACHED)
    return _call(syscall, long(_SYS_OPENAT2), long(_AT_FDCWD), path, how, long(len(how)))


def _require(name: str) -> Callable[..., int]:
    function: Callable[..., int] | None = getattr(_library, name, None)
    if function is None:
        raise OSError(errno.ENOSYS, f"this Python cannot call {name}")
    return function


def _call(function: Callable[..., int], *arguments: object) -> int:
    while (result := function(*arguments)) < 0:
        raise_unless_interrupted()
    return result
