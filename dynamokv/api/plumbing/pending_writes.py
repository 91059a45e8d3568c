"""The atomic writes that one thread has under way, linked by key in the order of their calls.

Plain writes keep their order by being sent in it, and writes with indexes by taking turns. When a
bucket gets its first index, or loses its last, a key may have writes of both kinds under way. These
links let ``indexes/indexed_writes.py`` put them all into one queue.

Every atomic write passes here, so ``atomic_request.ask`` makes its link without a function call.
Calls of different threads have no order, and so no lock is needed.
"""

from __future__ import annotations

import threading
from typing import Any


class PendingWrite:
    """One write.

    Attributes:
        earlier: the write of the same key that was under way when this one began.
        is_indexed: it takes turns, or is about to. Later writes must not be sent past it.
        is_over: its call has ended, with whatever outcome.
        turn: its ``TransactionTurn``, once it is in the key's queue.
    """

    earlier: PendingWrite | None = None
    is_indexed = is_over = False
    turn: Any = None

    def end(self, latest: dict[bytes, PendingWrite], name: bytes) -> None:
        """The call has ended. ``latest`` is that of its ``PendingWrites``."""
        self.earlier = None
        self.is_over = True
        if name in latest and latest[name] is self:
            del latest[name]
        if self.turn is not None:
            self.leave_queue()

    def leave_queue(self, *, is_served: bool = False) -> None:
        """Give up the turn, and let later writes be sent at once. ``is_served`` says that the ring
        has answered this write, which gives the callers behind it more time."""
        turn = self.turn
        self.turn = None
        self.is_indexed = False
        if turn is not None:
            turn.leave(is_served=is_served)


class PendingWrites(threading.local):
    """Those of one handle. ``latest`` has the last one of each storage name."""

    def __init__(self) -> None:
        self.latest: dict[bytes, PendingWrite] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        """A result keeps the settings of its call, and may be pickled. Its copy writes nothing."""
        return PendingWrites, ()
