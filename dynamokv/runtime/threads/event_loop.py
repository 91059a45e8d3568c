"""The event loop of the blocking API, which releases the GIL only when it has nothing to do.

asyncio's loop releases it in every round to look for events, even if callbacks are waiting. A call
from another thread costs three more releases: to write to the loop's self-pipe, and to drain it.

Rules:
    - The selector first looks for events with the GIL held. It waits only if there are none.
    - Other threads wake the loop by an ``eventfd``. It is watched edge-triggered, so each write is
      an event, and it never has to be read.
    - A loop that always has work is like any thread that computes: Python takes the GIL from it
      after the switch interval.
    - Without epoll, ``ctypes`` or a GIL, the loop is asyncio's own.
"""

from __future__ import annotations

import asyncio
import os
import select
import selectors
import sys
from contextlib import suppress
from struct import Struct
from typing import Final

from dynamokv.gil import c_function

EVENTS_MAX: Final = 64
"""The most events that one ``epoll_wait`` returns. The next call reports the rest first."""

_epoll_wait: Final = c_function("epoll_wait", "int", "int", "void_p", "int", "int")
_eventfd_write: Final = c_function("eventfd_write", "int", "int", "uint64")

KEEPS_GIL = (
    sys.platform == "linux"
    and None not in (_epoll_wait, _eventfd_write)
    # gevent and eventlet remove epoll.
    and hasattr(select, "epoll")
    and hasattr(selectors, "EpollSelector")
    and hasattr(os, "eventfd")
)


def new_event_loop() -> asyncio.AbstractEventLoop:
    """A loop for a real thread of this library."""
    # gevent may have patched ``select`` since the import, even if it has left threads alone.
    if KEEPS_GIL and hasattr(select, "epoll"):
        with suppress(AttributeError):  # a later Python may rename the selector's private fields
            return _Loop()
    return asyncio.new_event_loop()


if sys.platform == "linux" and KEEPS_GIL:
    import ctypes

    _IS_X86: Final = os.uname().machine.endswith(("86", "86_64"))
    """Only the family counts: under ``setarch``, the word size is not that of this process."""

    _EVENT: Final = Struct("=Ii4x" if _IS_X86 else "@I0Qi0Q")
    """``struct epoll_event``: the events, and a union with the descriptor. x86 packs it."""

    _NOT_READ: Final = ~select.EPOLLIN
    _NOT_WRITE: Final = ~select.EPOLLOUT

    class Selector(selectors.EpollSelector):
        """An ``EpollSelector`` that keeps the GIL unless it has to wait, and that can be woken."""

        _selector: select.epoll
        _fd_to_key: dict[int, selectors.SelectorKey]

        def __init__(self) -> None:
            super().__init__()
            self._events = ctypes.create_string_buffer(EVENTS_MAX * _EVENT.size)
            # A C integer is read within the call that uses it, under the GIL. So ``wake`` never
            # writes to a descriptor that ``close`` has given up meanwhile.
            self._wakeup = ctypes.c_int(-1)
            try:
                self._epoll, self._keys = self._selector, self._fd_to_key
                self._wakeup.value = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
                # Not by ``register``, which knows no edge-triggered events.
                self._epoll.register(self._wakeup.value, select.EPOLLIN | select.EPOLLET)
            except BaseException:
                self.close()
                raise

        def wake(self) -> None:
            """End the current or the next ``select``. Any thread may call, also after ``close``."""
            _eventfd_write(self._wakeup, 1)

        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            events: list[tuple[int, int]] = []
            count = _epoll_wait(self._epoll.fileno(), self._events, EVENTS_MAX, 0)
            if count > 0:
                found = _EVENT.iter_unpack(self._events.raw[: count * _EVENT.size])
                events = [(descriptor, flags) for flags, descriptor in found]
            elif timeout is None or timeout > 0:
                events = self._epoll.poll(timeout, EVENTS_MAX)
            ready = []
            for descriptor, flags in events:
                if key := self._keys.get(descriptor):
                    # An error or a hang-up counts as both, as in ``selectors``.
                    reads = selectors.EVENT_READ if flags & _NOT_WRITE else 0
                    writes = selectors.EVENT_WRITE if flags & _NOT_READ else 0
                    ready.append((key, (reads | writes) & key.events))
            return ready

        def close(self) -> None:
            wakeup, self._wakeup.value = self._wakeup.value, -1
            if wakeup >= 0:
                os.close(wakeup)
            super().close()

    class _Loop(asyncio.SelectorEventLoop):
        def __init__(self) -> None:
            selector = Selector()
            # The hook by which ``call_soon_threadsafe`` wakes the loop. If a later Python renames
            # it, asyncio's self-pipe does the job again.
            self._write_to_self = selector.wake
            try:
                super().__init__(selector)
            except BaseException:
                selector.close()
                raise
