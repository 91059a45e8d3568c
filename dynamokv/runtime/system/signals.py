"""Stop signals: noticing SIGTERM without taking it from the application.

A server acts on its signal by waiting for its connections, or for a start-up that is still joining.
Either may last until the kill, so a member cannot wait for its ``close`` to hand over.

Rules:
    - Each handler is wrapped, and runs as before. Servers and asyncio set theirs at any time, so
      the functions behind ``signal.signal`` and ``signal.getsignal`` add and remove the wrapper.
      The application never sees it, and can save, compare and chain handlers.
    - SIGINT counts if it has the handler of SIGTERM, as in a server. Otherwise it may only end a
      command, or it raises ``KeyboardInterrupt``, which leads to a close.
    - A SIGTERM without a handler still kills the process, but after the hand-over. It is caught
      only while a member is open, and not in a forked child: Python runs no handler while the main
      thread is in a long C call.
    - A handler that C code has set is left alone, and so is the signal's ``SA_RESTART``.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import _thread
import math
import os
import threading
import time
from contextlib import suppress
from signal import SIGINT, SIGTERM
from types import FrameType
from typing import Any, Final, Protocol
from weakref import WeakSet, WeakValueDictionary

from dynamokv import gil
from dynamokv.interrupts import ignoring
from dynamokv.runtime.servers import uvicorn, uwsgi
from dynamokv.system import IS_POSIX

POLL_SECONDS: Final = 0.02
"""Interval of the polls whether a process that SIGTERM is to kill has handed over."""

SIGACTION_BYTES: Final = 256
"""Room for a ``struct sigaction``, whose first field is the handler."""


class Delayer(Protocol):
    """A member for which a fatal signal waits."""

    def delays(self, heard_at: float) -> bool:
        """Whether it has yet to act on the signal of this time. Any thread may ask."""


_set: Final = _signal.signal
_get: Final = _signal.getsignal
_sigaction: Final = gil.c_function("sigaction", "int", "int", "void_p", "void_p")

_listeners: Final[WeakSet[object]] = WeakSet()
_delayers: Final[WeakValueDictionary[int, Delayer]] = WeakValueDictionary()
_forking: Final = threading.local()

_heard_at = -math.inf
_fatal_at: float | None = None
_catcher: int | None = None
"""The C function by which Python catches signals, once it has caught a SIGTERM for this module."""


def wrap_handlers() -> None:
    """Wrap the handlers that are set from now on and, on the main thread, the present ones."""
    if IS_POSIX and not uwsgi.embedding():  # its handlers are in C, and it forks without hooks
        _signal.signal, _signal.getsignal = _signal_wrapped, _getsignal
        _rewrap(SIGTERM)
        _rewrap(SIGINT)


def listen(listener: object) -> None:
    """Notice stop signals until ``forget``."""
    global _heard_at
    if not _listeners:
        # An earlier signal was meant for earlier members, unless the server is still acting on it.
        is_stopping = uvicorn.has_heard(_getsignal(SIGTERM))
        _heard_at = time.monotonic() if is_stopping else -math.inf
    _listeners.add(listener)
    wrap_handlers()


def forget(listener: object) -> None:
    """End what ``listen`` has begun."""
    _listeners.discard(listener)
    _release_default()


def delay_for(delayer: Delayer) -> None:
    """Let a fatal signal wait for this member."""
    _delayers[id(delayer)] = delayer


def was_heard(within: float) -> bool:
    """Whether this process was told to stop in the last seconds."""
    return is_fatal() or time.monotonic() - _heard_at < within


def is_fatal() -> bool:
    """Whether this process lives on only until its members have handed over."""
    return _fatal_at is not None


class _Wrapper:
    """Takes the place of a handler, or of SIGTERM's default."""

    def __init__(self, handler: Any) -> None:
        self.handler = handler

    def __call__(self, number: int, frame: FrameType | None) -> None:
        global _heard_at
        if number == SIGTERM or self.handler == _getsignal(SIGTERM):
            _heard_at = time.monotonic()
        # The program runs on after a fatal signal, and may set a handler that comes too late.
        if not callable(self.handler) or (number == SIGTERM and is_fatal()):
            _die_after_hand_over()
        else:
            self.handler(number, frame)


def _wrapped(number: int, handler: Any) -> Any:
    if number == SIGTERM and is_fatal():
        counts = True
    elif callable(handler):
        counts = number in (SIGTERM, SIGINT) and handler is not _signal.default_int_handler
    else:
        counts = number == SIGTERM and handler == _signal.SIG_DFL and bool(_listeners)
    return _Wrapper(handler) if counts else handler


def _unwrapped(handler: Any) -> Any:
    return handler.handler if type(handler) is _Wrapper else handler


def _signal_wrapped(number: int, handler: Any, /) -> Any:
    global _catcher
    before = _set(number, wrapped := _wrapped(number, handler))
    if wrapped is not handler:
        _catcher = _c_handler(_action(number))
    return _unwrapped(before)


def _getsignal(number: int, /) -> Any:
    return _unwrapped(_get(number))


def _rewrap(number: int) -> None:
    """Add or remove the wrapper of the present handler, as the listeners need it."""
    present = _get(number)
    handler, action = _unwrapped(present), _action(number)
    if type(_wrapped(number, handler)) is type(present):
        return
    if not callable(handler) and _c_handler(action) not in (None, _catcher):
        return  # Python does not know that C code has set a handler
    with ignoring(ValueError):  # this is not the main thread
        _signal_wrapped(number, handler)
        if callable(handler) and action is not None:
            _sigaction(number, action, None)


def _release_default() -> None:
    if not _listeners and type(_get(SIGTERM)) is _Wrapper:
        _rewrap(SIGTERM)


def _action(number: int) -> Any:
    """What the kernel does at a signal; None if that cannot be asked."""
    if _sigaction is None:
        return None
    import ctypes  # optional, but ``c_function`` has found it

    action = (ctypes.c_void_p * (SIGACTION_BYTES // ctypes.sizeof(ctypes.c_void_p)))()
    _sigaction(number, None, action)
    return action


def _c_handler(action: Any) -> int | None:
    """The address of the function in an action; None for the default."""
    return None if action is None else action[0]


def _die_after_hand_over() -> None:
    """The default of SIGTERM. It cannot wait here, because a member may run on this thread."""
    global _fatal_at
    is_first, _fatal_at = _fatal_at is None, _fatal_at or _heard_at
    if not _is_delayed(_fatal_at):
        _set(SIGTERM, _signal.SIG_DFL)
        os.kill(os.getpid(), SIGTERM)
        _fatal_at = None  # the kernel spares the first process of a container
    elif is_first:
        # ``threading`` takes locks, which a handler must not. An interpreter that refuses the
        # thread is exiting anyway.
        with suppress(RuntimeError):
            _thread.start_new_thread(_repeat_after_hand_over, (_fatal_at,))


def _repeat_after_hand_over(heard_at: float) -> None:
    while _fatal_at is not None:
        time.sleep(POLL_SECONDS)
        if not _is_delayed(heard_at):
            os.kill(os.getpid(), SIGTERM)


def _is_delayed(heard_at: float) -> bool:
    delayers = (reference() for reference in _delayers.valuerefs())
    return any(it is not None and it.delays(heard_at) for it in delayers)


def _before_fork() -> None:
    """Python drops a signal that a child has caught before its first instruction. So one that is
    to kill the child waits until it has the default again."""
    present = _get(SIGTERM)
    is_caught = type(present) is _Wrapper and not callable(present.handler)
    _forking.blocks = is_caught and SIGTERM not in _signal.pthread_sigmask(
        _signal.SIG_BLOCK, [SIGTERM]
    )


def _after_fork() -> None:
    if getattr(_forking, "blocks", False):
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, [SIGTERM])


def _in_child() -> None:
    global _heard_at, _fatal_at
    _heard_at, _fatal_at = -math.inf, None
    _delayers.clear()
    _listeners.clear()
    _release_default()
    _after_fork()


if IS_POSIX:
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_in_child)
