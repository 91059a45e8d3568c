"""Small changes of files that an event loop makes, such as deleting a socket's file.

On a frozen file system, a system call that changes a file never returns. So the change runs in a
thread, for which the loop waits only for a moment. On a working disk, the change has been made by
then.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from dynamokv.util.threads import OwnThread

WAIT_SECONDS: Final = 0.2
"""How long ``make`` waits. A close has to end within ``limits.CLOSE_SECONDS_MAX``, and the member's
shutdown may take three quarters of that. This wait fits into the rest."""


class FileChanges:
    """Makes changes one at a time. A change that still waits is dropped in favour of a later one,
    and an ``OSError`` is ignored."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._next: Callable[[], object] | None = None
        self._is_busy = False

    def make(self, change: Callable[[], object]) -> None:
        """Make a change on a thread, and wait briefly for it. While an earlier change hangs, this
        returns at once. Of the changes that are passed meanwhile, only the latest is made
        afterwards."""
        with self._lock:
            self._next = change
            if self._is_busy:
                return
            self._is_busy = True
        done = threading.Event()
        try:
            OwnThread("dynamokv-files", self._work, done).start()
        except RuntimeError:  # at the limit of threads, or at the interpreter's end
            self._work(done)
        done.wait(WAIT_SECONDS)

    def _work(self, done: threading.Event) -> None:
        while change := self._take():
            with suppress(OSError):
                change()
        done.set()

    def _take(self) -> Callable[[], object] | None:
        with self._lock:
            change = self._next
            self._next = None
            self._is_busy = change is not None
        return change
