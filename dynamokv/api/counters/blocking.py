"""The blocking bucket of counters. It inherits most methods from a generated base class, which has
copies of the methods of ``AsyncCounterBucket`` without ``await``.

``_scope`` has the bucket's settings, and ``_session`` is its connection to the ring. ``_run`` takes
a *call*, a generator that yields requests, and blocks until the call has its result.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from dynamokv.api._generated.counters import CounterBucketMethods
from dynamokv.api.atomic.calls import Run
from dynamokv.api.counters import calls
from dynamokv.api.listings.iterators import paged
from dynamokv.api.plumbing import drivers
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.tracing import traced

if TYPE_CHECKING:
    from dynamokv.api.counters.asynchronous import AsyncCounterBucket


@traced(
    reads="get batch_get __contains__",
    others="incr decr reset delete clear estimated_count",
    listings="keys items",
)
class CounterBucket(CounterBucketMethods):
    """A namespace of counters, as returned by ``kv.counters(name)``. Concurrent increments add up,
    also across a network partition. ``ttl`` and ``timeout`` are in seconds; for them and for
    ``consistency``, None uses the bucket's default."""

    def __init__(self, run: Run, scope: Scope, session: Access) -> None:
        self._run: Run = run
        self._scope = scope
        self._session = session

    @property
    def asyncio(self) -> AsyncCounterBucket:
        """An asyncio version of this object, which shares its connection. Its calls can be awaited
        on any event loop, and never block that loop."""
        from dynamokv.api.counters.asynchronous import AsyncCounterBucket
        from dynamokv.api.plumbing.sessions.view import for_tasks

        view = for_tasks(self._session)
        return AsyncCounterBucket(partial(drivers.run_async, view), self._scope, view)

    def __iter__(self) -> Iterator[str]:
        return self.keys()

    def __contains__(self, key: Key) -> bool:
        return (
            self._run(calls.get(self._session, self._scope, key, consistency=None, timeout=None))
            is not None
        )

    _paged = paged
