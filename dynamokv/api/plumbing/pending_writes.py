"""The atomic writes that one thread has under way, linked by key in the order of their calls.

Writes of one key must be applied in the order of their calls. A plain write is sent at once, which
keeps that order. A write with indexes is a transaction, and waits for its turn in the key's queue.
When a bucket gets its first index, or loses its last, a key may have both kinds under way, and a
plain write could overtake a queued one. So each write links to the one before it. By these links,
``indexes/indexed_writes.py`` puts both kinds of write into one queue.

A large batch is sent in parts, which later writes could overtake too. So the batch *reserves* the
keys of its later parts when it begins: each of these keys gets its ``PendingWrite`` at once. Later
writes of the key then queue behind it, whether or not the bucket has indexes.

Every atomic write needs a link. To save a function call, ``atomic_request.ask`` makes it inline.
Calls of different threads have no order, and so no lock is needed.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from typing import Any


class PendingWrite:
    """One write.

    Attributes:
        earlier: the write of the same key that was under way when this one began.
        is_queued: it waits in its key's queue, or is about to. This is also true of a reserved
            write in a bucket without indexes. Later writes must not be sent past it.
        is_over: its call has ended, with whatever outcome.
        turn: its place in the key's queue (a ``TransactionTurn``), once it has entered that queue.
    """

    earlier: PendingWrite | None = None
    is_queued = is_over = False
    turn: Any = None

    @property
    def ahead(self) -> PendingWrite | None:
        """The last earlier write of its key that is still under way."""
        write = self.earlier
        while write is not None and write.is_over:
            write = write.earlier
        return write

    def end(self, latest: dict[bytes, PendingWrite], name: bytes) -> None:
        """The call has ended. ``latest`` is ``PendingWrites.latest``, and ``name`` the key."""
        # A write that was cancelled or has timed out may end before earlier ones. The last of those
        # that is still under way then becomes the key's latest write again.
        self.earlier = ahead = self.earlier and self.ahead  # usually None, without a call
        self.is_over = True
        if name in latest and latest[name] is self:
            if ahead is None:
                del latest[name]
            else:
                latest[name] = ahead
        if self.turn is not None:
            self.leave_queue()

    def leave_queue(self, *, is_served: bool = False) -> None:
        """Give up this write's place in the key's queue, and let later writes be sent at once.
        ``is_served`` says that the ring has answered this write, which restarts the default
        timeouts of the callers behind it."""
        turn = self.turn
        self.turn = None
        self.is_queued = False
        if turn is not None:
            turn.leave(is_served=is_served)


class PendingWrites(threading.local):
    """The writes of one handle and thread. ``latest`` has the last write of each storage name."""

    def __init__(self) -> None:
        self.latest: dict[bytes, PendingWrite] = {}

    def link(self, names: Iterable[bytes]) -> dict[bytes, PendingWrite]:
        """Begin a write of each of these keys, as ``ask`` does for one."""
        latest = self.latest
        links = {name: PendingWrite() for name in names}
        for name in latest.keys() & links:
            links[name].earlier = latest[name]
        latest.update(links)
        return links

    def reserve(self, names: Iterable[bytes]) -> dict[bytes, PendingWrite]:
        """Like ``link``, for writes that are sent later. Further writes of these keys must wait."""
        links = self.link(names)
        for link in links.values():
            link.is_queued = True
        return links

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle as an empty object. The result of a call refers to this object through its
        ``Scope``, and an unpickled result never writes."""
        return PendingWrites, ()
