"""Busy polling: a read that has missed the page cache is repeated for some microseconds.

A fast disk delivers in less time than it takes to suspend a call and to resume it. Unlike an
ordinary read, a poll also ends if the disk hangs. If polls fail because the disk is slow, they are
tried ever more rarely (exponential backoff).
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

from dynamokv.util.real_time import perf_counter

POLL_SECONDS: Final = 0.0001
"""The longest poll. A read may need two, for an SSTable's index and for its block. Two polls still
cost less than the request that would be needed without them."""

BACKOFF_MISSES_MAX: Final = 255
"""On a disk that is too slow for polling, at most this many misses of the page cache are skipped
before a poll is tried again."""


class _BusyPoll(threading.local):
    """The polling state of one thread. The thread polls only if ``is_allowed`` is set to a
    function, and that function returns True. A handle's connection sets it for the duration of a
    local read."""

    is_allowed: Callable[[], bool] | None = None
    _misses_to_skip = 0  # before the next poll
    _backoff = 0  # the misses to skip after the next poll that fails; a success halves it

    def succeeds(self, attempt: Callable[..., bool], *arguments: object) -> bool:
        """Repeat an attempt that has failed. Returns whether it has succeeded in time."""
        if self.is_allowed is None:
            return False
        if self._misses_to_skip > 0:
            self._misses_to_skip -= 1
        elif self.is_allowed():
            deadline = perf_counter() + POLL_SECONDS
            while perf_counter() < deadline:
                if attempt(*arguments):
                    self._backoff //= 2
                    return True
            self._misses_to_skip = self._backoff
            self._backoff = min(2 * self._backoff + 1, BACKOFF_MISSES_MAX)
        return False


busy_poll: Final = _BusyPoll()
