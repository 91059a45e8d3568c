"""The place of a batch in the order of its process's writes.

A *batch* is one call that writes many keys. It may need several rounds of requests: a large one is
sent in parts, and keys whose owners have changed are sent again. A later put must not pass between
two rounds, or the batch would undo it. So the batch's first request reserves all its keys, and
``put_order`` lets later writes of a key wait until the batch has written that key, or has ended.

The reservation is attached to each request's ``names``, the list of its keys. So it reaches the
event loop together with the request, in the order of the calls, and needs no separate exchange with
the loop's thread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable


class Reservation:
    """The keys of one batch. Only the event loop changes them.

    Attributes:
        names: the keys, each with its bucket, that the batch may still write.
        place: the sequence number (*ticket*) of its first request. Writes with later tickets wait.
        release: frees the remaining keys, from any thread. ``PutOrder`` sets it when the batch's
            first request arrives.
        is_over: the batch sends nothing more.
    """

    place = 0
    release: Callable[[Reservation], object] | None = None
    is_over = False

    def __init__(self, names: Iterable[bytes]) -> None:
        self.names = set(names)

    def end(self) -> None:
        """The batch sends nothing more. Called by its thread or task."""
        self.is_over = True
        if self.names and self.release:
            self.release(self)


class ReservedNames(list[bytes]):
    """The ``names`` of one request of a batch."""

    def __init__(self, names: Iterable[bytes], reservation: Reservation) -> None:
        super().__init__(names)
        self.reservation = reservation
