"""The threads of this library, and a check whether code runs on one of them.

Code of the application can run on these threads: a logging handler, a ``__del__`` method that the
garbage collector calls, a storage engine. If it makes a blocking call on a handle there, the call
deadlocks, because the same thread would have to answer it. So such a call is refused at once.

With gevent or eventlet, these threads are greenlets. Unlike threads, greenlets go on in a forked
child, where they would use the parent's sockets and write to its store. So the child suspends them.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from mmap import mmap
from typing import Any, Final

from dynamokv.errors import UsageError

START_BYTES: Final = 12 << 20
"""The stack of a thread, which is 8 MiB on Linux, and what it needs to begin."""

_own: set[int] = set()
"""Identifiers of the running ones."""

_greenlets: set[Any] = set()
"""Those of them that are greenlets."""


class OwnThread(threading.Thread):
    """A daemon thread of this library."""

    def __init__(self, name: str, job: Callable[..., object], *arguments: Any) -> None:
        super().__init__(name=name, target=job, args=arguments, daemon=True)

    def start(self) -> None:
        """Run it. Raises ``RuntimeError`` if there is no memory for it, or no more threads.

        Python itself would wait for ever for a thread that has a stack, and no memory to begin.
        """
        try:
            mmap(-1, START_BYTES).close()
        except OSError as error:
            raise RuntimeError(f"no memory for a thread: {error.strerror}") from error
        super().start()

    def run(self) -> None:
        """Called by ``start``."""
        _own.add(threading.get_ident())
        greenlet = sys.modules.get("greenlet")
        current = greenlet and greenlet.getcurrent()
        if current and current.parent is not None:
            _greenlets.add(current)
        try:
            super().run()
        finally:
            _greenlets.discard(current)
            _own.discard(threading.get_ident())


def on_own_thread() -> bool:
    """Whether the caller runs on a thread of this library."""
    return threading.get_ident() in _own


def check_may_wait() -> None:
    """Refuse a blocking call on a thread of this library: raise ``UsageError``."""
    if threading.get_ident() in _own:
        raise UsageError(
            "this call would wait for itself: it was made on a thread of dynamokv's own, as by a "
            "logging handler, a __del__ method or a storage engine. Nothing was applied; have a "
            "thread of the application make it, which takes the work from a queue.SimpleQueue"
        )


def _forget_parent() -> None:
    """A forked child runs none of these threads, and may reuse their identifiers."""
    _own.clear()
    while _greenlets:
        _suspend(_greenlets.pop())


def _suspend(target: Any) -> None:
    """Let a greenlet never go on. Killing it would run its clean-up on the parent's files.

    A trace function is the only way to run other code in a greenlet. This one never returns.
    """
    greenlet = sys.modules["greenlet"]
    caller = greenlet.getcurrent()
    if target is caller:
        return

    def stay() -> None:
        greenlet.settrace(None)
        next_one = caller
        while True:  # the hub, its parent, may still wake it for a timeout
            with suppress(BaseException):
                next_one.switch()
            next_one = target.parent

    # Without ``call_tracing``, Python would stay in its trace mode, where debuggers see nothing.
    previous = greenlet.settrace(lambda *_: sys.call_tracing(stay, ()))
    try:
        with suppress(greenlet.error):  # it belonged to another thread, which is gone
            target.switch()
    finally:
        greenlet.settrace(previous)


os.register_at_fork(after_in_child=_forget_parent)
