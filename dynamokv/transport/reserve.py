"""A reserve of file descriptors for peers, for when the application has used up all others.

Without a free descriptor, a member can neither accept a returning peer nor connect to it. libzmq
retries both, and its retries to accept a connection use a whole CPU core. With a reserve the ring
stays connected, and only the application's next attempt to open a file fails.

The reserve holds placeholder descriptors open, and *spends* them by closing them. The transport
calls ``spend`` before it opens a link's socket, and ``tick`` from its periodic check.

Rules:
    - Other than for a new socket, descriptors are released only when a peer shows that it is
      running: it connects, or it sends.
    - The reserve refills only after a pause. libzmq waits between its attempts to connect, so an
      immediate refill would take the descriptors back before libzmq has used them.
    - The reserve takes at most half of the free descriptors, and leaves the other half to the
      application.
"""

from __future__ import annotations

import select
from typing import Final

from dynamokv.util import resources
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.transport")

SIZE: Final = 16
"""The number of descriptors in the reserve, which is enough for three peers at a time. Each peer
takes one descriptor to accept its connection, and four for a new link to it. The old link to that
peer is then closed, which frees four again."""

SPENT_SECONDS: Final = 3.0
"""Pause before the reserve refills: several of libzmq's pauses between two attempts."""

ACCEPTED: Final = 4
"""Descriptors that are freed for waiting connections at each check."""


class Reserve:
    """The reserve of one transport. Empty until ``begin``."""

    def __init__(self) -> None:
        self._held: list[int] = []
        self._begun = False
        self._fill_at = 0.0
        self._warned = False
        self._listening = select.poll()

    def begin(self) -> None:
        """Fill the reserve, and keep it filled."""
        self._begun = True
        self._fill()

    def watch(self, descriptor: int) -> None:
        """Check this listening socket for waiting connections."""
        self._listening.register(descriptor, select.POLLIN)

    def spend(self, count: int, now: float) -> bool:
        """Make sure that this many descriptors are free. Returns False if some are missing and the
        reserve is empty."""
        # Count the free descriptors: ``take`` opens as many as it can, and ``give_back`` closes
        # them, and empties their list.
        free = resources.take(count)
        missing = count - len(free)
        resources.give_back(free)
        if not missing:
            self._warned = False
            return True
        spent = [self._held.pop() for _ in range(min(missing, len(self._held)))]
        if not spent:
            if not self._warned:
                log.warning("no file descriptors are left for peers: raise the limit (ulimit -n)")
            self._warned = True
            return False
        self._fill_at = now + SPENT_SECONDS
        resources.give_back(spent)
        return True

    def tick(self, now: float) -> None:
        """Free descriptors for waiting connections, or refill the reserve."""
        if self._listening.poll(0):
            # Usually libzmq is about to accept the connection, and enough descriptors are free.
            self.spend(ACCEPTED, now)
        elif len(self._held) < SIZE and now >= self._fill_at:
            self._fill()

    def close(self) -> None:
        self._begun = False
        resources.give_back(self._held)

    def __del__(self) -> None:
        self.close()

    def _fill(self) -> None:
        if self._begun:
            taken = resources.take(2 * (SIZE - len(self._held)))
            half = len(taken) // 2
            self._held += taken[:half]
            resources.give_back(taken[half:])
