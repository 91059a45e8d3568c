"""The signal mask of this library's threads, which nothing of the application inherits.

The kernel gives a signal to any thread that does not block it, so these threads block the signals
that control a process. Otherwise the application could neither put one off, as Celery does while it
holds a lock, nor collect it with ``sigwait``. And uWSGI's handlers, which finalize Python on the
thread that gets the signal, would wait for the main thread for ever.

But application code runs on them too, and a thread or program inherits the mask of its starter. It
would then ignore ``SIGTERM`` for good.

Rules:
    - The mask is lifted only while a thread or program is started. Lifting it for each logging
      handler would let signals in much more often, and a ``__del__`` method can run anywhere.
    - Python has no hook for that moment except audit hooks, which slow down the whole process. So
      the functions that start them are wrapped. On other threads, the wrappers change nothing.
    - Signals that the application had blocked stay blocked. So do pending ones, because all of its
      threads block those.
"""

from __future__ import annotations

import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import wraps
from typing import Any, Final

from dynamokv.util import forks
from dynamokv.util.system import IS_POSIX

CONTROL_SIGNALS: Final = ("SIGALRM", "SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2")
"""Signals of faults and of profilers are not among them: those concern the thread itself."""


class _ThreadMask(threading.local):
    added: frozenset[int] = frozenset()
    """The signals that this thread blocks only because it belongs to this library."""


_mask: Final = _ThreadMask()


def block(inherited: frozenset[int]) -> None:
    """Block the control signals on this thread. ``inherited`` is from its starter's ``kept``."""
    if IS_POSIX:
        signals = {getattr(signal, name) for name in CONTROL_SIGNALS}
        _mask.added = inherited | (signals - signal.pthread_sigmask(signal.SIG_BLOCK, signals))


@contextmanager
def kept() -> Iterator[frozenset[int]]:
    """Keep the mask while the library starts something of its own. Yields what it has added."""
    added = _mask.added
    try:
        _mask.added = frozenset()
        yield added
    finally:
        _mask.added = added


def _lift_during(owner: object, name: str) -> None:
    """Wrap a function that starts a thread or a program."""
    start = getattr(owner, name)

    @wraps(start)
    def start_unmasked(*arguments: Any, **options: Any) -> Any:
        if not _mask.added:
            return start(*arguments, **options)
        with kept() as added:
            before = signal.pthread_sigmask(signal.SIG_UNBLOCK, added - signal.sigpending())
            try:
                return start(*arguments, **options)
            finally:
                signal.pthread_sigmask(signal.SIG_SETMASK, before)

    setattr(owner, name, start_unmasked)


@forks.in_child
def _lift_for_good() -> None:
    """The thread that has forked is the child's main thread."""
    if _mask.added:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _mask.added)
        _mask.added = frozenset()


if IS_POSIX:
    import _posixsubprocess

    _lift_during(threading.Thread, "start")
    _lift_during(subprocess.Popen, "__init__")
    _lift_during(_posixsubprocess, "fork_exec")  # which ``multiprocessing`` calls directly
