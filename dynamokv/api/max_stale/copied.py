"""What the blocking and the asyncio bucket with ``max_stale`` share. These buckets are classes of
their own, so that other buckets pay nothing for local copies.

Such a bucket answers gets from *copies* in this process's memory, which watches keep at most
``max_stale`` seconds out of date. The calls here are generators that yield requests, and receive
their replies. ``session`` is the connection to the ring, and ``scope`` has the bucket's settings.

Rules:
    - A bucket object holds no copies. They belong to its handle (the member or client), and the
      bucket asks the handle for them at each call. So after a close or a fork, a ``get`` raises the
      same error as any other call.
    - Any read of such a bucket that bypasses the copies, such as ``read``, tells them what it has
      returned. A copy that lacks that state is not used before another quorum read, so that later
      reads do not go back in time.
"""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta
from sys import float_info
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Call, Copies, Key, Level, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.errors import UsageError, repr_of
from dynamokv.util.durations import Duration
from dynamokv.wire import messages as m

if TYPE_CHECKING:
    from dynamokv.api.max_stale.cache import LocalCopies


MAX_STALE_SECONDS_MIN: Final = 0.05
"""The lowest ``max_stale``. The members confirm the watch of a copy three times within
``max_stale``, so a lower value would keep them too busy."""


def copies_of(session: Access, scope: Scope) -> LocalCopies:
    """The copies of a handle. Raises a ``HandleError`` if the handle cannot be used."""
    scheduler = session.scheduler()
    # ``parts`` has the singletons of the process, by class. The copies are stored there under the
    # protocol class ``Copies``.
    copies: LocalCopies | None = scheduler.parts.get(Copies)
    if copies is not None:
        return copies
    from dynamokv.api.max_stale.cache import LocalCopies  # most applications have none

    return LocalCopies.of(scheduler, scope)


def checked(max_stale: Duration) -> float:
    """A valid ``max_stale``. Raises ``UsageError`` for any other."""
    if isinstance(max_stale, timedelta):
        max_stale = max_stale.total_seconds()
    is_number = isinstance(max_stale, (int, float)) and not isinstance(max_stale, bool)
    if not is_number or not MAX_STALE_SECONDS_MIN <= max_stale <= float_info.max:
        raise UsageError(
            f"max_stale must be a finite number of seconds, at least {MAX_STALE_SECONDS_MIN}, not "
            f"{repr_of(max_stale)}: leave it out for a bucket without local copies"
        )
    return max_stale


def get(
    session: Access,
    scope: Scope,
    key: Key,
    default: Any,
    consistency: Level,
    timeout: Duration | None,
) -> Call[Any]:
    """Like ``calls.get``, but try this process's own data first. If that answers the read, tell the
    local copies which record it returned."""
    record = calls.read_here(session, scope, key, consistency, timeout)
    if record is None:
        reply = yield calls.get_request(scope, key, consistency, timeout)
        return calls.value_in(scope, reply, default, key)
    copies_of(session, scope).note_read(scope.name(key), record)
    # A local read comes without a seal, the checksum of a context, so zeros stand in for it.
    return calls.value_of(scope, record, default, calls.NO_SEAL, key)


def noting_reads[T](session: Access, scope: Scope, call: Call[T]) -> Call[T]:
    """Run a call, and report each record that it reads to the local copies."""
    copies = copies_of(session, scope)
    reply = None
    with closing(call):
        while True:
            try:
                request = call.send(reply)
            except StopIteration as done:
                result: T = done.value
                return result
            reply = yield request
            requests, replies = (request, reply) if type(request) is list else ([request], [reply])
            for asked, answer in zip(requests, replies, strict=True):
                if type(asked) is m.GetRequest and type(answer) is m.GetDone:
                    for name, record in zip(asked.names, answer.records, strict=False):
                        copies.note_read(name, record)
