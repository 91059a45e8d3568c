"""The blocking bucket of sets. It inherits most methods from a generated base class, which has
copies of the methods of ``AsyncSetBucket`` without ``await``.

``_scope`` has the bucket's settings, and ``_session`` is its connection to the ring. ``_run`` takes
a *call*, a generator that yields requests, and blocks until the call has its result.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from dynamokv.api._generated.sets import SetBucketMethods
from dynamokv.api.atomic.calls import Run
from dynamokv.api.listings.iterators import paged
from dynamokv.api.plumbing import drivers
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.tracing import traced

if TYPE_CHECKING:
    from dynamokv.api.sets.asynchronous import AsyncSetBucket


@traced(
    reads="get contains read __contains__", others="add discard delete clear", listings="keys items"
)
class SetBucket(SetBucketMethods):
    """A namespace whose values are sets, as returned by ``kv.sets(name)``. Concurrent changes of a
    set merge, and an add wins over a concurrent discard. ``ttl`` and ``timeout`` are in seconds;
    for them and for ``consistency``, None uses the bucket's default."""

    def __init__(self, run: Run, scope: Scope, session: Access) -> None:
        self._run: Run = run
        self._scope = scope
        self._session = session

    @property
    def asyncio(self) -> AsyncSetBucket:
        """An asyncio version of this object, which shares its connection. Its calls can be awaited
        on any event loop, and never block that loop."""
        from dynamokv.api.plumbing.sessions.view import for_tasks
        from dynamokv.api.sets.asynchronous import AsyncSetBucket

        view = for_tasks(self._session)
        return AsyncSetBucket(partial(drivers.run_async, view), self._scope, view)

    def __iter__(self) -> Iterator[str]:
        return self.keys()

    def __contains__(self, key: Key) -> bool:
        return bool(self.get(key))

    _paged = paged
