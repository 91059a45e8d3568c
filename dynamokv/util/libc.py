"""System calls of Linux that some builds of Python lack.

``os`` has only the calls of the C library that Python was built against, and conda builds against
an old one. The library that Python runs with usually has them, so ``ctypes`` calls them there.
Where both lack a call, it raises ``OSError`` with ``ENOSYS``, as it does on an old kernel.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Final

from dynamokv.util.gil import raise_unless_interrupted
from dynamokv.util.system import IS_POSIX

try:
    import ctypes

    _library = ctypes.CDLL(None, use_errno=True) if IS_POSIX else None
except (ImportError, OSError):
    _library = None
else:

    class _IOVector(ctypes.Structure):
        _fields_ = (("base", ctypes.c_char_p), ("length", ctypes.c_size_t))


_MFD_CLOEXEC: Final = 1
_RWF_DSYNC: Final = 2
_NO_OFFSET: Final = -1
"""Write where ``os.write`` would."""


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


def _require(name: str) -> Callable[..., int]:
    function: Callable[..., int] | None = getattr(_library, name, None)
    if function is None:
        raise OSError(errno.ENOSYS, f"this Python cannot call {name}")
    return function


def _call(function: Callable[..., int], *arguments: object) -> int:
    while (result := function(*arguments)) < 0:
        raise_unless_interrupted()
    return result
