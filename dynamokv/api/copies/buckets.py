"""Buckets with ``max_stale``. They are classes of their own, so other buckets pay nothing for them.

Rules:
    - A bucket object holds no copies. They belong to its handle, which is asked at each call: so a
      closed handle and a forked child raise as for any other call.
    - Every other read of such a bucket tells the copies what it has returned.
"""

from __future__ import annotations

from contextlib import closing
from math import inf
from typing import Any, Final, TypeVar

from dynamokv.api import calls
from dynamokv.api.asynchronous import AsyncBucket, AsyncStore
from dynamokv.api.blocking import Bucket
from dynamokv.api.calls import Call, Key, Level, Scope
from dynamokv.api.copies.cache import LocalCopies
from dynamokv.api.sessions.session import Access
from dynamokv.errors import UsageError
from dynamokv.wire import messages as m

T = TypeVar("T")

MAX_STALE_SECONDS_MIN: Final = 0.05
"""A watch is confirmed three times within ``max_stale``. More often would keep the members busy."""


class CopiedBucket(Bucket):
    """A bucket of the blocking API whose ``get`` uses local copies."""

    def __init__(self, session: Access, scope: Scope, max_stale: float) -> None:
        self._session = session
        self._scope = scope
        self._max_stale = _checked(max_stale)

    def get(
        self,
        key: Key,
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Return the value of ``key``, or ``default``, from its local copy if that is recent
        enough. With ``consistency``, the ring is always asked. Otherwise like any ``get``."""
        scope, scheduler = self._scope, self._session.scheduler()
        copies = scheduler.parts.get(LocalCopies) or LocalCopies.of(scheduler, scope)
        if timeout is not None:
            scope.budget_of(timeout)
        if consistency is not None:
            return self._run(_get(self, copies, key, default, consistency, timeout))
        state = copies.find(scope.name(key), self._max_stale)
        if state is None:
            state = super()._run(copies.read(scope, key, self._max_stale, timeout))
        return state.value(scope, default)

    def __contains__(self, key: Key) -> bool:
        scope = self._scope
        copies = LocalCopies.of(self._session.scheduler(), scope)
        state = copies.find(scope.name(key), self._max_stale)
        if state is None:
            state = super()._run(copies.read(scope, key, self._max_stale, None))
        return calls.is_shown(scope, state.record)

    def _run(self, call: Call[T]) -> T:
        return super()._run(_noting_reads(self, call))


class AsyncCopiedBucket(AsyncBucket):
    """A bucket of the asyncio API whose ``get`` uses local copies."""

    def __init__(self, parent: AsyncStore, scope: Scope, max_stale: float) -> None:
        super().__init__(parent, scope)
        self._max_stale = _checked(max_stale)

    @property
    def blocking(self) -> Bucket:
        """A blocking version of this object, for ``def`` handlers and other threads. It uses the
        same local copies. Its methods raise ``UsageError`` on the event loop's own thread."""
        return CopiedBucket(self._session.for_threads(), self._scope, self._max_stale)

    async def get(
        self,
        key: Key,
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Return the value of ``key``, or ``default``, from its local copy if that is recent
        enough. With ``consistency``, the ring is always asked. Otherwise like any ``get``."""
        if not self._session.opened:
            await self._open()
        scope, scheduler = self._scope, self._session.scheduler()
        copies = scheduler.parts.get(LocalCopies) or LocalCopies.of(scheduler, scope)
        if timeout is not None:
            scope.budget_of(timeout)
        if consistency is not None:
            return await self._run(_get(self, copies, key, default, consistency, timeout))
        state = copies.find(scope.name(key), self._max_stale)
        if state is not None:
            return state.value(scope, default)
        found = await super()._run(copies.read(scope, key, self._max_stale, timeout))
        return found.value(scope, default)

    async def _run(self, call: Call[T]) -> T:
        return await super()._run(_noting_reads(self, call))


def _checked(max_stale: float) -> float:
    is_number = isinstance(max_stale, (int, float)) and not isinstance(max_stale, bool)
    if not is_number or not MAX_STALE_SECONDS_MIN <= max_stale < inf:
        raise UsageError(
            f"max_stale must be a finite number of seconds, at least {MAX_STALE_SECONDS_MIN}, not "
            f"{max_stale!r}: leave it out for a bucket without local copies"
        )
    return max_stale


def _get(
    bucket: Bucket | AsyncBucket,
    copies: LocalCopies,
    key: Key,
    default: Any,
    consistency: Level,
    timeout: float | None,
) -> Call[Any]:
    """``calls.get``, which also tells the copies of a read of this member's own replica."""
    scope = bucket._scope
    record = calls.read_here(bucket._session, scope, key, consistency, timeout)
    if record is None:
        reply = yield calls.get_request(scope, key, consistency, timeout)
        return calls.value_in(scope, reply, default)
    copies.note_read(scope.name(key), record)
    return calls.value_of(scope, record, default, calls.NO_SEAL)


def _noting_reads(bucket: Bucket | AsyncBucket, call: Call[T]) -> Call[T]:
    """Run a call, and tell the copies of each record that it reads."""
    copies, reply = LocalCopies.of(bucket._session.scheduler(), bucket._scope), None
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
