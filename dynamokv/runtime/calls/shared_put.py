"""One request for the puts of several calls, and each call's share of its reply.

To save requests, ``Batcher`` and ``PutOrder`` join concurrent puts of this process.
Each call is known by its *ticket*, a number.

Several of these puts may write the same key. Only puts of one kind are joined, and the kind says
what is sent for such a key:

- Puts with a *context*, which names the versions that a put replaces, are all sent. The
  coordinator applies one after the other.
- Of puts without a context, only the last is sent, because it would replace the others at once.
- Increments of a counter are added up.
"""

from __future__ import annotations

from operator import attrgetter
from typing import Any, Final

from dynamokv.records import counters
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.wire.messages import Failed, FailedCode, PutDone, PutError, PutRequest

Call = tuple[int, PutRequest]
"""The ticket of a call, and its own request."""

PUT_OPTIONS: Final[attrgetter[Any]] = attrgetter(
    "level", "sloppy", "delete", "ttl_ms", "expires_ms", "keeps_expiry"
)
"""The fields of a request that apply to all its writes."""

_NOT_TOGETHER: Final = (FailedCode.REGROUP, FailedCode.RATE_LIMITED, FailedCode.NO_COPY)
"""Failures that fewer keys might avoid. ``REGROUP``: the keys have other owners now. ``NO_COPY``:
one of the keys cannot be served."""


def may_succeed_alone(failure: Failed) -> bool:
    """Whether a shared request was not applied, for a reason that may concern only some keys."""
    is_full = failure.code == FailedCode.OVERLOADED and failure.no_room
    return is_full or failure.code in _NOT_TOGETHER


class SharedPut:
    """Joins the puts of several calls, which have one key each. The shared request has the options
    of the last call.

    Attributes:
        request: what is sent for all of them.
    """

    __slots__ = ("_senders", "_waiting", "request")

    def __init__(self, calls: list[Call]) -> None:
        names = list[bytes]()
        values = list[bytes]()
        contexts = list[bytes]()
        positions: dict[bytes, int] = {}
        self._waiting: list[tuple[int, Call]] = []  # each with the position of its write
        self._senders: dict[int, int] = {}  # for each write, the ticket of the last call in it
        for call in calls:
            ticket, put = call
            [name] = put.names
            [value] = put.values
            [context] = put.contexts or (b"",)
            at = positions.get(name)
            # An increment has ``INCREMENT`` in place of a context, and its amount as the value.
            if at is None or (context and context != counters.INCREMENT):
                at = positions[name] = len(names)
                names.append(name)
                values.append(value)
                contexts.append(context)
            else:
                values[at] = _sum(values[at], value) if context else value
            self._waiting.append((at, call))
            self._senders[at] = ticket
        # A request has a context for each name, or none at all.
        given = contexts if any(contexts) else []
        self.request = calls[-1][1]._replace(names=names, values=values, contexts=given)

    def split(self, reply: PutDone) -> tuple[list[PutDone], list[Call]]:
        """Split the reply to the shared request. Returns a reply for each answered call, with the
        call's ticket as its id, and the list of the calls that are still unanswered."""
        _, epoch, needed, replicas, sloppy, hinted, contexts, errors = reply
        waiting = self._waiting
        self._waiting = []
        answered = []
        left = []
        for at, call in waiting:
            ticket = call[0]
            error = errors[at] if errors else 0
            if error and error == PutError.ELSEWHERE:  # another reply answers this key
                self._waiting.append((at, call))
                left.append(call)
                continue
            # If a later put of the key was sent in place of this one, this caller has not seen the
            # stored value. So it gets a context that names no version.
            context = contexts[at] if self._senders[at] == ticket else NOTHING_SEEN
            own_errors = [error] if error else []
            done = ticket, epoch, needed, replicas, sloppy, hinted, [context], own_errors
            answered.append(tuple.__new__(PutDone, done))  # saves 1 µs over keyword arguments
        return answered, left


def _sum(*amounts: bytes) -> bytes:
    return counters.encode_amount(sum(map(counters.decode_amount, amounts)))
