"""Acquire file descriptors and threads, or raise a ``ResourceExhausted`` that says what to do.

Otherwise callers get an ``OSError`` or a ``RuntimeError`` that names neither the limit nor the
required number, and asyncio leaves half an event loop behind. ``transport.zmq_context`` describes
how libzmq behaves when these resources run out.
"""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from dynamokv.errors import ResourceExhausted
from dynamokv.util.system import require_posix, resource

NO_DESCRIPTOR: Final = frozenset({errno.EMFILE, errno.ENFILE})
"""The descriptor limit of this process, or of the machine, is reached."""

SHORTAGE: Final = NO_DESCRIPTOR | {errno.EAGAIN, errno.ENOMEM}
"""The error numbers which say that a process cannot be started now, but perhaps later."""

LOOP: Final = 4
"""Descriptors of an event loop."""

START: Final = 32
"""The descriptors that a process needs to join a ring or to connect to one: those of an event loop,
10 for ZeroMQ, 5 for an empty store, 4 for a first link, and some to spare."""

TABLES_MIN: Final = 8
TABLES_MAX: Final = 4096
"""Bounds of the default number of open SSTables. The larger one covers 128 GiB."""

_OUT_OF_MEMORY: Final = "out of memory: free some memory, or raise this process's memory limit"

_IMPORT_ERRORS: Final = {
    "without exception set": errno.ENOMEM,
    "without setting an exception": errno.ENOMEM,
    "failed to map segment": errno.ENOMEM,
    "cannot map zero-fill pages": errno.ENOMEM,
    **{os.strerror(number): number for number in (errno.ENOMEM, *NO_DESCRIPTOR)},
}
"""An import that fails for lack of memory or descriptors has no error number. This table finds the
number from the text of Python's error, or of the dynamic linker's."""


def table_descriptors() -> int:
    """How many SSTables a store keeps open by default: a quarter of this process's descriptor
    limit. The rest is for connections and for the application."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0] if resource is not None else -1
    # Linux reports "unlimited" as -1.
    return TABLES_MAX if limit < 0 else min(max(limit // 4, TABLES_MIN), TABLES_MAX)


def take(count: int) -> list[int]:
    """Open ``count`` placeholder descriptors, or as many as the limit allows."""
    taken: list[int] = []
    try:
        taken.append(os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC))
        while len(taken) < count:
            taken.append(os.dup(taken[0]))
    except BaseException as error:
        if not isinstance(error, OSError) or error.errno not in NO_DESCRIPTOR:
            give_back(taken)
            raise
    return taken


def give_back(taken: list[int]) -> None:
    """Close the descriptors that ``take`` has opened, and empty the list."""
    while taken:
        os.close(taken.pop())


def require(count: int) -> None:
    """Raise ``ResourceExhausted`` unless ``count`` descriptors are free now. Every member, client
    and worker calls this at its start, so it also raises ``ConfigError`` on a system that is not
    supported."""
    require_posix()
    taken = take(count)
    found = len(taken)
    give_back(taken)
    if found < count:
        raise too_few(count, found)


def too_few(needed: int, found: int) -> ResourceExhausted:
    return ResourceExhausted(
        f"too many open files: {needed} more are needed, but this process may only open {found}; "
        "raise its limit (ulimit -n), or close other files"
    )


@contextmanager
def explained() -> Iterator[None]:
    """Turn errors for exhausted descriptors or memory into ``ResourceExhausted``."""
    try:
        yield
    except Exception as error:
        # Both OSError and zmq.ZMQError have this attribute.
        number = getattr(error, "errno", None)
        if isinstance(error, (ImportError, SystemError)):
            number = next(
                (code for text, code in _IMPORT_ERRORS.items() if text in str(error)), None
            )
        if number in NO_DESCRIPTOR:
            text = f"{error}: raise the limit of open files (ulimit -n), or close other files"
            raise ResourceExhausted(text) from error
        if number == errno.ENOMEM or isinstance(error, MemoryError):
            raise ResourceExhausted(_OUT_OF_MEMORY) from error
        raise


def start_thread(thread: threading.Thread) -> None:
    """Start a thread. Raises ``ResourceExhausted`` at the thread limit, or without memory."""
    try:
        thread.start()
    except (RuntimeError, MemoryError) as error:
        raise no_thread(thread.name, error) from error


def no_thread(name: str, error: Exception) -> ResourceExhausted:
    return ResourceExhausted(
        f"cannot start a thread for {name} ({type(error).__name__}: {error}): raise the process "
        "limit (ulimit -u, or the container's limit), or the memory limit"
    )
