"""The asyncio API of a store. Its blocking twin is ``blocking.py``; a test compares their
signatures."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from typing import TYPE_CHECKING, Any, TypeVar

from dynamokv.api import batches, calls, listing, updates
from dynamokv.api.blocking import BlockingStore, Bucket
from dynamokv.api.calls import Call, Items, Key, Level, Scope
from dynamokv.api.handles import Handle
from dynamokv.api.listing import Pages
from dynamokv.api.receipts import BatchResult, Entry, Receipt
from dynamokv.api.replies import receipt_in
from dynamokv.api.resolvers import Resolver
from dynamokv.api.sessions.session import Access

if TYPE_CHECKING:
    from dynamokv.api.atomic.asynchronous import AsyncAtomicBucket
    from dynamokv.api.locks.asynchronous import AsyncElection, AsyncLock

T = TypeVar("T")


class AsyncStore(Handle):
    """The calls as coroutines. They only run on the event loop that the store was opened on."""

    _scope: Scope
    _session: Access

    @property
    def blocking(self) -> BlockingStore:
        """The same calls without ``await``, for ``def`` handlers and other threads. They run on the
        event loop of this handle, and raise ``UsageError`` on the thread of that loop."""
        return Bucket(self._session.for_threads(), self._scope)

    async def get(
        self,
        key: Key,
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> Any:
        """The value of a key, siblings resolved, or ``default``.

        Raises:
            ReadFailed, Unavailable: not enough replicas answered.
            SiblingsError: the resolver is ``keep_all`` and there are several values.
        """
        session, scope = self._session, self._scope
        if not session.opened:
            await self._open()
        if consistency is not None or scope.level == 1:
            record = calls.read_here(session, scope, key, consistency, timeout)
            if record is not None:
                return calls.value_of(scope, record, default, calls.NO_SEAL)
        request = calls.get_request(scope, key, consistency, timeout)
        return calls.value_in(scope, await session.request(request), default)

    async def read(
        self,
        key: Key,
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """The key with all its siblings, its context and a receipt."""
        return await self._run(calls.read(self._scope, key, default, consistency, timeout))

    async def put(
        self,
        key: Key,
        value: Any,
        *,
        context: bytes | None = None,
        ttl: float | None = None,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: float | None = None,
    ) -> Receipt:
        """Write a value. It replaces every value that was acknowledged before, by any member. With
        ``context`` it replaces only what that context has seen. (At ``ONE``: what the coordinator
        stores.)

        Args:
            ttl: seconds until the value counts as deleted.
            sloppy: False refuses to count fallback replicas for owners that are down.

        Raises:
            Indeterminate: it may or may not take effect.
            Unavailable, UsageError, Overloaded: not applied.
        """
        session, clock = self._session, self._scope.clock
        options = calls.writing(self._scope, ttl, consistency, sloppy, timeout)
        request = calls.put_request(options, key, value, context)
        if not session.opened:
            await self._open()
        started = clock.monotonic()
        reply = await session.request(request)
        return receipt_in(reply, clock.monotonic() - started)

    async def delete(
        self,
        key: Key,
        *,
        context: bytes | None = None,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: float | None = None,
    ) -> Receipt:
        """Delete a key. The arguments are those of ``put``. Deleting an absent key is no error."""
        options = calls.writing(self._scope, None, consistency, sloppy, timeout)
        return await self._run(calls.delete(options, key, context))

    async def update(
        self,
        key: Key,
        fn: Callable[[Any], Any],
        *,
        default: Any = None,
        ttl: float | None = None,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: float | None = None,
    ) -> Receipt:
        """Read, call ``fn(value)``, and put its result with the context of the read. A concurrent
        write is kept as a sibling, not lost.

        Args:
            fn: gets the value, siblings resolved, or ``default``; not a coroutine function. If
                there is neither, and it returns None, nothing is written.
            ttl: as for ``put``. Without a ttl here or in the bucket, the new value keeps the expiry
                time of the old one.

        Returns:
            The receipt of the write, or of the read when nothing was written.

        Raises:
            UsageError: ``fn`` changed the value in place and returned None. Nothing was written.
        """
        options = calls.writing(self._scope, ttl, consistency, sloppy, timeout)
        return await self._run(updates.update(options, key, fn, default))

    async def touch(
        self,
        key: Key,
        ttl: float,
        *,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Let the value of a key live for at least ``ttl`` more seconds. It is no write: it creates
        no key, replaces no value, and shortens no life. A value without a ttl stays as it is.

        Returns:
            Whether there is a value.

        Raises:
            Indeterminate, ReadFailed: it may or may not live longer.
            Unavailable, Overloaded: nothing was done.
        """
        return await self._run(updates.touch(self._scope, key, ttl, consistency, timeout))

    async def batch_get(
        self,
        keys: Iterable[Key],
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> BatchResult[Any]:
        """The values of many keys. A key that fails has its error in ``.errors``; the others are
        not affected."""
        return await self._run(
            batches.batch_get(self._session, self._scope, keys, default, consistency, timeout)
        )

    async def batch_put(
        self,
        items: Items,
        *,
        ttl: float | None = None,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: float | None = None,
    ) -> BatchResult[Receipt]:
        """Write many keys, given as a mapping or as pairs. A key that fails has its error in
        ``.errors``; the others are not affected."""
        options = calls.writing(self._scope, ttl, consistency, sloppy, timeout)
        return await self._run(batches.batch_put(self._session, options, items, timeout))

    async def batch_delete(
        self,
        keys: Iterable[Key],
        *,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: float | None = None,
    ) -> BatchResult[Receipt]:
        """Delete many keys. A key that fails has its error in ``.errors``; the others are not
        affected."""
        options = calls.writing(self._scope, None, consistency, sloppy, timeout)
        return await self._run(batches.batch_delete(self._session, options, keys, timeout))

    def keys(self, prefix: Key = "", *, after: Key | None = None) -> AsyncIterator[Key]:
        """All keys that begin with ``prefix``, in pages, at background priority. A key that is
        there from the start to the end is shown once; one that is written or deleted meanwhile may
        be shown.

        The order looks random, but never changes. So ``after``, the last key that was shown,
        continues a listing: later, elsewhere, or after an error.

        Keys are shown as text, and as bytes if they are none, or if ``prefix`` is bytes.

        Raises:
            ReadFailed, Unavailable: not enough replicas of the next page answered.
        """
        return self._paged(Pages(self._scope, prefix, after), Pages.keys)

    def items(
        self, prefix: Key = "", *, after: Key | None = None
    ) -> AsyncIterator[tuple[Key, Any]]:
        """``keys``, each with its value as ``get`` returns it. Raises what ``get`` raises."""
        return self._paged(Pages(self._scope, prefix, after), Pages.items)

    async def buckets(self, *, atomic: bool = False) -> list[Key]:
        """The names of all buckets that have keys. It may read many pages, as ``keys`` does.

        Args:
            atomic: list the names for ``atomic()`` instead of those for ``bucket()``.
        """
        return await self._run(listing.buckets(self._session, self._scope, bool(atomic)))

    async def estimated_count(self) -> int:
        """The number of keys: exact up to some thousands, and beyond that within a few percent."""
        return await self._run(listing.estimated_count(self._session, self._scope))

    def __aiter__(self) -> AsyncIterator[Key]:
        """``keys()``."""
        return self.keys()

    def bucket(
        self,
        name: Key,
        *,
        resolver: str | Resolver | None = None,
        ttl: float | None = None,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> AsyncBucket:
        """A namespace with its own defaults. It is cheap: keep it, or make it again for each
        use."""
        return AsyncBucket(self, self._scope.within(name, resolver, ttl, consistency, timeout))

    def atomic(
        self, name: Key = "", *, ttl: float | None = None, timeout: float | None = None
    ) -> AsyncAtomicBucket:
        """A namespace whose keys are linearizable: counters, add if absent, compare and set."""
        # Imported at the first use, because every application waits for its imports.
        from dynamokv.api.atomic.asynchronous import AsyncAtomicBucket

        return AsyncAtomicBucket(self._run, self._scope.atomic(name, ttl, timeout), self._session)

    def lock(
        self, name: Key, *, ttl: float = 30.0, on_lost: Callable[[], object] | None = None
    ) -> AsyncLock:
        """A lock for one holder in the whole ring: ``async with kv.lock("report"): ...``.

        Args:
            ttl: seconds after which a holder that is gone has lost it.
            on_lost: called if the lock is lost while it is held, before another holder can get it.
                It runs on the event loop; it may be a coroutine function.

        Raises:
            InvalidKey: the name is not 1 to 1,024 bytes of ``str`` or ``bytes``.
        """
        from dynamokv.api.locks.asynchronous import AsyncLock

        return AsyncLock(self, name, ttl, on_lost)

    def elect(
        self, name: Key, *, ttl: float = 10.0, on_lost: Callable[[], object] | None = None
    ) -> AsyncElection:
        """Stand for an election with one winner in the whole ring at a time: ``async with
        kv.elect("scheduler") as election: ...``, where ``election.held`` says whether
        this candidate has won. Arguments and errors are those of ``lock``."""
        from dynamokv.api.locks.asynchronous import AsyncElection

        return AsyncElection(self, name, ttl, on_lost)

    async def _paged(
        self, found: Pages, page: Callable[[Pages, Access], Call[list[T]]]
    ) -> AsyncIterator[T]:
        while not found.over:
            for one in await self._run(page(found, self._session)):
                yield one

    async def _run(self, call: Call[T]) -> T:
        session = self._session
        if not session.opened:
            await self._open()
        try:
            request = next(call)
            while True:
                if type(request) is list:
                    request = call.send(await session.requests(request))
                else:
                    request = call.send(await session.request(request))
        except StopIteration as done:
            result: T = done.value
            return result

    async def _open(self) -> None:
        """Called by the first call of a store that is not open."""
        self._session.running()


class AsyncBucket(AsyncStore):
    """A bucket of an asyncio store: the same calls, with its own keys and defaults."""

    def __init__(self, parent: AsyncStore, scope: Scope) -> None:
        self._parent = parent
        self._session = parent._session
        self._scope = scope

    @property
    def blocking(self) -> Bucket:
        """The same calls without ``await``, for ``def`` handlers and other threads. They run on the
        event loop of this handle, and raise ``UsageError`` on the thread of that loop."""
        return Bucket(self._session.for_threads(), self._scope)

    async def _open(self) -> None:
        await self._parent._open()
