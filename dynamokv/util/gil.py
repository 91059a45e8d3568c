"""System calls that keep the GIL.

Python releases the GIL around every system call. If another thread computes, getting it back takes
a switch interval or more: milliseconds, for a call of microseconds. ``ctypes.PyDLL`` calls C
functions without releasing it.

Rules:
    - Only calls that cannot block belong here, because every thread of the application stands still
      during them. A descriptor must be non-blocking, or a pipe that is known to have room. No call
      on a file is safe. Even a write to the page cache may wait for the journal, and a read with
      ``RWF_NOWAIT`` may start a read-ahead, so a stuck disk would freeze the application.
    - Each function behaves like the function of the same name in ``os``. If Python has no
      ``ctypes``, or no GIL, it simply calls that function.
"""

from __future__ import annotations

import errno
import os
import sys
from typing import Any, Final

from dynamokv.util.system import IS_POSIX

try:
    import ctypes
except ImportError:
    ctypes = None  # type: ignore[assignment]

HAS_GIL: Final[bool] = sys._is_gil_enabled()


def c_function(name: str, result: str, *arguments: str, library: str | None = None) -> Any:
    """A C function that keeps the GIL; None if it cannot be had, or if there is no GIL.

    Types are named as in ``ctypes``, without ``c_``. ``library`` is the path of a loaded library
    that has the function, or links to it. Default: the C library.
    """
    if ctypes is None or not HAS_GIL or not IS_POSIX:
        return None
    try:
        function = ctypes.PyDLL(library, use_errno=True)[name]
    except OSError, AttributeError:
        return None
    function.restype = getattr(ctypes, f"c_{result}")
    function.argtypes = [getattr(ctypes, f"c_{argument}") for argument in arguments]
    return function


def raise_unless_interrupted() -> None:
    """After a ``c_function`` has failed: raise its ``OSError``, unless the call is to be repeated
    because a signal interrupted it."""
    number = ctypes.get_errno()
    if number != errno.EINTR:
        raise OSError(number, os.strerror(number))


_read: Final = c_function("read", "ssize_t", "int", "void_p", "size_t")
_write: Final = c_function("write", "ssize_t", "int", "char_p", "size_t")


def read(descriptor: int, size_bytes: int) -> bytes:
    """``os.read`` from a non-blocking descriptor."""
    if _read is None:
        return os.read(descriptor, size_bytes)
    buffer = (ctypes.c_char * size_bytes)()
    while (count := _read(descriptor, buffer, size_bytes)) < 0:
        raise_unless_interrupted()
    return buffer[:count]  # type: ignore[return-value]


def write(descriptor: int, data: bytes) -> int:
    """``os.write`` to a descriptor that does not block."""
    if _write is None:
        return os.write(descriptor, data)
    count: int
    while (count := _write(descriptor, data, len(data))) < 0:
        raise_unless_interrupted()
    return count


_NONBLOCK: Final[int] = getattr(os, "GRND_NONBLOCK", 0)
_getrandom: Final = (
    c_function("getrandom", "ssize_t", "void_p", "size_t", "uint") if _NONBLOCK else None
)


def urandom(size_bytes: int) -> bytes:
    """``os.urandom`` for a few bytes."""
    if _getrandom is not None:
        buffer = (ctypes.c_char * size_bytes)()
        if _getrandom(buffer, size_bytes, _NONBLOCK) == size_bytes:
            return buffer.raw
    return os.urandom(size_bytes)
