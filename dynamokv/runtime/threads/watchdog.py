"""A pause detector: it tells a process that was frozen from one whose event loop was only busy.

Both make the loop's timers late. But while the loop is only busy, libzmq's thread still answers
heartbeats, so the connections stay open. To tell the cases apart, a separate thread reads the clock
at intervals, as in Hadoop's ``JvmPauseMonitor``. A long gap between its readings shows that the
whole process stood still.

Rules:
    - The loop may run before the thread after a freeze, so ``was_frozen`` also reads the clock.
    - Time in which the process used the CPU does not count as a pause, because code that holds the
      GIL stops the watchdog's thread as well.
    - A loop on a thread of this library runs no code of the application that could keep it busy, so
      it needs no watchdog thread.
    - If no thread can be started, a blocked loop counts as frozen.
"""

from __future__ import annotations

import weakref
from contextlib import suppress
from threading import Event
from time import process_time
from typing import Final

from dynamokv.util import real_time
from dynamokv.util.threads import OwnThread, on_own_thread

BEAT_SECONDS: Final = 0.5
"""Time between two readings of the clock."""


class Watchdog:
    """Notices when the whole process stands still for longer than ``seconds``."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._stopped = Event()
        self._idle_seconds = _idle_seconds()
        self._has_frozen = False
        # The reference is weak, so that the thread ends if a handle is dropped without a close.
        self._thread = OwnThread("dynamokv-watchdog", _watch, weakref.ref(self), self._stopped)
        if not on_own_thread():
            with suppress(RuntimeError):
                self._thread.start()

    def beat(self) -> None:
        """Note that the process runs. Any thread may call."""
        now = _idle_seconds()
        if now - self._idle_seconds > self._seconds:
            self._has_frozen = True
        self._idle_seconds = now  # last, so that the other thread sees the gap or the flag

    def was_frozen(self) -> bool:
        """Whether the process has been frozen since the last call."""
        self.beat()
        if not self._has_frozen:
            return False
        self._has_frozen = False
        return True

    def stop(self) -> None:
        """End the thread, and wait for it."""
        self._stopped.set()
        if self._thread.is_alive():
            self._thread.join()


def _idle_seconds() -> float:
    """A clock that runs only while this process uses no CPU."""
    return real_time.monotonic() - process_time()


def _watch(reference: weakref.ref[Watchdog], stopped: Event) -> None:
    while not stopped.wait(BEAT_SECONDS) and (watchdog := reference()):
        watchdog.beat()
        del watchdog
