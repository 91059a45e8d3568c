"""The event loop of the blocking API, which releases the GIL only when it has nothing to do.

While a thread of the application computes, a loop that releases the GIL waits up to a switch
interval to get it back. asyncio's loop releases the GIL in every *round* (one look for events, and
the callbacks that are then ready), even if callbacks are waiting. A call from another thread costs
three more releases, for writing to the loop's self-pipe and draining it.

``_Loop`` avoids that by using these private parts of asyncio:

===================  ======================================================================
``_run_once``        one round; ``run_forever`` repeats it until ``_stopping`` is set
``_ready``           the callbacks of the next round, each a ``Handle`` that ``_run()`` calls
``_scheduled``       a heap of the timers, each of which is due at its ``_when``
``_write_to_self``   wakes the loop, for ``call_soon_threadsafe``
``_thread_id``       the thread that runs the loop
``key.data``         in the selector's key of a descriptor: its reader and writer, as handles
===================  ======================================================================

Rules:
    - The selector first looks for events with the GIL held. It waits only if there are none.
    - Other threads wake the loop by an ``eventfd``. It is watched edge-triggered, so each write is
      an event, and it never has to be read.
    - A loop that always has work is like any thread that computes: Python takes the GIL from it
      after the switch interval.
    - If the only thing to do is to call the reader of one descriptor, the loop calls it directly,
      without asyncio's round. The code of that round would have to be fetched into the CPU's caches
      at each wake-up.
    - The loop's thread can do a short blocking job between two rounds, which saves two thread
      switches. If the job takes long after all, another thread stands in and runs the loop.
    - asyncio's own loop is used if epoll, ``ctypes`` or the GIL is missing, or if the version of
      Python is unknown. ``python -m benchmarks stdlib`` compares the two loops.
"""

from __future__ import annotations

import asyncio
import os
import select
import selectors
import sys
import threading
from _asyncio import _get_running_loop, _set_running_loop
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from socket import socket
from struct import Struct
from typing import Any, Final, Protocol, runtime_checkable

from dynamokv.util.gil import c_function
from dynamokv.util.interrupts import ignoring
from dynamokv.util.real_time import monotonic
from dynamokv.version import IS_KNOWN_PYTHON

EVENTS_MAX: Final = 64
"""The most events that one ``epoll_wait`` returns. The next call reports the rest first."""

_epoll_wait: Final = c_function("epoll_wait", "int", "int", "void_p", "int", "int")
_eventfd_write: Final = c_function("eventfd_write", "int", "int", "uint64")

KEEPS_GIL = (
    sys.platform == "linux"
    and IS_KNOWN_PYTHON
    and None not in (_epoll_wait, _eventfd_write)
    # gevent and eventlet remove epoll.
    and hasattr(select, "epoll")
    and hasattr(selectors, "EpollSelector")
    and hasattr(os, "eventfd")
)


@runtime_checkable
class MayBlock(Protocol):
    """A loop whose thread belongs to this library, and may wait for the disk."""

    job: Callable[[], asyncio.Handle] | None
    """A function that the loop's thread runs after this round. Set this attribute only while it is
    ``None``. The function must not raise, and returns a callback that then runs on the loop."""

    def stand_in(self, job: object) -> None:
        """If the loop's thread is busy with this job, run the loop on the calling thread until the
        job ends."""


def new_event_loop() -> asyncio.AbstractEventLoop:
    """A loop for a real thread of this library."""
    # gevent may have patched ``select`` since the import, even if it has left threads alone.
    if KEEPS_GIL and hasattr(select, "epoll"):
        with suppress(AttributeError):  # a patch release may rename the selector's private fields
            return _Loop()
    loop = asyncio.new_event_loop()
    if isinstance(loop, asyncio.BaseEventLoop):
        vars(loop)["time"] = monotonic
    if IS_KNOWN_PYTHON and (waker := getattr(loop, "_csock", None)) is not None:
        vars(loop)["_write_to_self"] = partial(_wake, waker)
    return loop


def _wake(waker: socket) -> None:
    """Wake an asyncio loop. asyncio's own method for that swallows each ``OSError``, and so also a
    ``TimeoutError`` that a signal handler raises meanwhile."""
    with ignoring(OSError):
        waker.send(b"\0")


def all_tasks(loop: asyncio.AbstractEventLoop) -> set[asyncio.Task[Any]]:
    """The unfinished tasks of a loop, whichever thread ran it when they began.

    For the running loop, Python 3.15 lists only those that began on the calling thread.
    """
    running = _get_running_loop()
    _set_running_loop(None)
    try:
        return asyncio.all_tasks(loop)
    finally:
        _set_running_loop(running)


if sys.platform == "linux" and KEEPS_GIL:
    import ctypes

    _IS_X86: Final = os.uname().machine.endswith(("86", "86_64"))
    """Whether the CPU is of the x86 family. The word size in the machine's name is ignored, because
    under ``setarch`` it need not be that of this process."""

    _EVENT: Final = Struct("=Ii4x" if _IS_X86 else "@I0Qi0Q")
    """``struct epoll_event``: the events, and a union with the descriptor. x86 packs it."""

    _DAY_SECONDS: Final = 86_400
    """A much longer timeout would overflow."""

    _NOT_READ: Final = ~select.EPOLLIN
    _NOT_WRITE: Final = ~select.EPOLLOUT

    class Selector(selectors.EpollSelector):
        """An ``EpollSelector`` that keeps the GIL unless it has to wait, and that can be woken."""

        _selector: select.epoll
        _fd_to_key: dict[int, selectors.SelectorKey]

        def __init__(self) -> None:
            super().__init__()
            self._events = ctypes.create_string_buffer(EVENTS_MAX * _EVENT.size)
            # The descriptor is kept in a C integer, whose value is read inside the C call, with the
            # GIL held. So ``wake`` never writes to a descriptor that ``close`` has closed
            # meanwhile.
            self._wakeup = ctypes.c_int(-1)
            try:
                self._epoll = self._selector
                self._keys = self._fd_to_key
                self._wakeup.value = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
                # Not by ``register``, which knows no edge-triggered events.
                self._epoll.register(self._wakeup.value, select.EPOLLIN | select.EPOLLET)
            except BaseException:
                self.close()
                raise

        def wake(self) -> None:
            """End the current or the next ``select``. Any thread may call, also after ``close``."""
            _eventfd_write(self._wakeup, 1)

        def poll(self, timeout: float | None) -> list[tuple[int, int]]:
            """The descriptors that are ready, with their flags."""
            count = _epoll_wait(self._epoll.fileno(), self._events, EVENTS_MAX, 0)
            if count == 1:
                flags, descriptor = _EVENT.unpack_from(self._events)
                return [(descriptor, flags)]
            if count > 0:
                found = _EVENT.iter_unpack(self._events.raw[: count * _EVENT.size])
                return [(descriptor, flags) for flags, descriptor in found]
            # Nothing is ready. Only this wait releases the GIL.
            return self._epoll.poll(timeout, EVENTS_MAX) if timeout is None or timeout > 0 else []

        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            ready = []
            for descriptor, flags in self.poll(timeout):
                if key := self._keys.get(descriptor):
                    # An error or a hang-up counts as readable and writable, as in ``selectors``.
                    reads = selectors.EVENT_READ if flags & _NOT_WRITE else 0
                    writes = selectors.EVENT_WRITE if flags & _NOT_READ else 0
                    ready.append((key, (reads | writes) & key.events))
            return ready

        def close(self) -> None:
            wakeup = self._wakeup.value
            self._wakeup.value = -1
            if wakeup >= 0:
                os.close(wakeup)
            super().close()

    class _Loop(asyncio.SelectorEventLoop):
        """An event loop that implements ``MayBlock``. It uses asyncio's private queues of callbacks
        and timers."""

        _ready: deque[asyncio.Handle]
        _scheduled: list[Any]
        _stopping: bool
        _thread_id: int | None

        time = staticmethod(monotonic)

        def __init__(self) -> None:
            selector = Selector()
            # The hook by which ``call_soon_threadsafe`` wakes the loop. If a later Python renames
            # it, asyncio's self-pipe does the job again.
            self._write_to_self = selector.wake
            self._poll = selector.poll
            self._keys = selector._keys
            self.job: Callable[[], asyncio.Handle] | None = None
            # Held by the thread that may run the loop.
            self._turn = threading.Lock()
            self._wants_turn = False
            self._turn.acquire()
            try:
                self._run_round: Callable[[], None] = super()._run_once  # type: ignore[misc]
                super().__init__(selector)
                # Fail now, with ``AttributeError``, if this Python lacks a private part.
                _ = self._ready, self._scheduled, self._stopping, asyncio.Handle._run
            except BaseException:
                selector.close()
                raise

        def stand_in(self, job: object) -> None:
            if self.job is not job or not self._turn.acquire(blocking=False):
                return
            # In its debug mode, asyncio refuses calls from any thread but this one.
            owner = self._thread_id
            self._thread_id = threading.get_ident()
            _set_running_loop(self)
            try:
                while not (self._wants_turn or self._stopping):
                    with suppress(SystemExit, KeyboardInterrupt):  # as on the loop's own thread
                        self._run_round()
            finally:
                _set_running_loop(None)
                self._thread_id = owner
                self._turn.release()

        def _take_turn_back(self) -> None:
            """Ask the thread that stands in to stop, and wait until it has."""
            self._wants_turn = True
            self._write_to_self()
            self._turn.acquire()
            self._wants_turn = False

        def _run_once(self) -> None:
            """Run jobs and single readers directly, until anything else is due. Then run one of
            asyncio's own rounds."""
            ready = self._ready
            turn = self._turn
            while not self._stopping:
                if self.job is not None:
                    turn.release()  # from here on, another thread may stand in
                    then = self.job()
                    if not turn.acquire(blocking=False):  # another thread stands in
                        self._take_turn_back()
                    self.job = None
                    then._run()
                    if self.job is not None and not ready:
                        continue
                timers = self._scheduled
                until_timer = timers[0]._when - monotonic() if timers else 0
                if ready or not 0 < until_timer < _DAY_SECONDS:
                    break
                events = self._poll(until_timer)
                if len(events) != 1:
                    break  # asyncio's round finds them again
                [(descriptor, flags)] = events
                if flags != select.EPOLLIN:
                    break
                if key := self._keys.get(descriptor):  # the ``eventfd`` has no key
                    reader, _ = key.data
                    reader._run()
            self._run_round()
