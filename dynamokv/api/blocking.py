"""The blocking API of a store. Its asyncio twin is ``asynchronous.py``; a test compares their
signatures.

It is also a mapping: ``kv["k"]``, ``kv["k"] = v``, ``del kv["k"]``, ``"k" in kv`` and ``for key in
kv``. Any thread may use it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, TypeVar

from dynamokv.api import batches, calls, listing, updates
from dynamokv.api.calls import Call, Items, Key, Level, Scope
from dynamokv.api.handles import Handle
from dynamokv.api.listing import Pages
from dynamokv.api.receipts import BatchResult, Entry, Receipt
from dynamokv.api.resolvers import Resolver
from dynamokv.api.sessions.session import Access

if TYPE_CHECKING:
    from dynamokv.api.atomic.blocking import AtomicBucket
    from dynamokv.api.locks.blocking import Election, Lock

T = TypeVar("T")

_MISSING = object()


class BlockingStore(Handle):
    """The calls, each of which waits for its result. Any thread may call."""

    _scope: Scope
    _session: Access

    def get(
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
        return self._run(calls.get(self._session, self._scope, key, default, consistency, timeout))

    def read(
        self,
        key: Key,
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """The key with all its siblings, its context and a receipt."""
        return self._run(calls.read(self._scope, key, default, consistency, timeout))

    def put(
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
        options = calls.writing(self._scope, ttl, consistency, sloppy, timeout)
        return self._run(calls.put(options, key, value, context))

    def delete(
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
        return self._run(calls.delete(options, key, context))

    def update(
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
        return self._run(updates.update(options, key, fn, default))

    def touch(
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
        return self._run(updates.touch(self._scope, key, ttl, consistency, timeout))

    def batch_get(
        self,
        keys: Iterable[Key],
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: float | None = None,
    ) -> BatchResult[Any]:
        """The values of many keys. A key that fails has its error in ``.errors``; the others are
        not affected."""
        return self._run(
            batches.batch_get(self._session, self._scope, keys, default, consistency, timeout)
        )

    def batch_put(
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
        return self._run(batches.batch_put(self._session, options, items, timeout))

    def batch_delete(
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
        return self._run(batches.batch_delete(self._session, options, keys, timeout))

    def keys(self, prefix: Key = "", *, after: Key | None = None) -> Iterator[Key]:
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

    def items(self, prefix: Key = "", *, after: Key | None = None) -> Iterator[tuple[Key, Any]]:
        """``keys``, each with its value as ``get`` returns it. Raises what ``get`` raises."""
        return self._paged(Pages(self._scope, prefix, after), Pages.items)

    def buckets(self, *, atomic: bool = False) -> list[Key]:
        """The names of all buckets that have keys. It may read many pages, as ``keys`` does.

        Args:
            atomic: list the names for ``atomic()`` instead of those for ``bucket()``.
        """
        return self._run(listing.buckets(self._session, self._scope, bool(atomic)))

    def estimated_count(self) -> int:
        """The number of keys: exact up to some thousands, and beyond that within a few percent."""
        return self._run(listing.estimated_count(self._session, self._scope))

    def __iter__(self) -> Iterator[Key]:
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
    ) -> Bucket:
        """A namespace with its own defaults. It is cheap: keep it, or make it again for each
        use."""
        return Bucket(self._session, self._scope.within(name, resolver, ttl, consistency, timeout))

    def atomic(
        self, name: Key = "", *, ttl: float | None = None, timeout: float | None = None
    ) -> AtomicBucket:
        """A namespace whose keys are linearizable: counters, add if absent, compare and set."""
        # Imported at the first use, because every application waits for its imports.
        from dynamokv.api.atomic.blocking import AtomicBucket

        return AtomicBucket(self._run, self._scope.atomic(name, ttl, timeout), self._session)

    def lock(
        self, name: Key, *, ttl: float = 30.0, on_lost: Callable[[], object] | None = None
    ) -> Lock:
        """A lock for one holder in the whole ring: ``with kv.lock("report"): ...``.

        Args:
            ttl: seconds after which a holder that is gone has lost it.
            on_lost: called if the lock is lost while it is held, before another holder can get it.
                It runs on a thread of its own.

        Raises:
            InvalidKey: the name is not 1 to 1,024 bytes of ``str`` or ``bytes``.
        """
        from dynamokv.api.locks.blocking import Lock

        return Lock(self, name, ttl, on_lost)

    def elect(
        self, name: Key, *, ttl: float = 10.0, on_lost: Callable[[], object] | None = None
    ) -> Election:
        """Stand for an election with one winner in the whole ring at a time: ``with
        kv.elect("scheduler") as election: ...``, where ``election.held`` says whether
        this candidate has won. Arguments and errors are those of ``lock``."""
        from dynamokv.api.locks.blocking import Election

        return Election(self, name, ttl, on_lost)

    def __getitem__(self, key: Key) -> Any:
        """``get``, but raises ``KeyError`` if there is no value."""
        value = self.get(key, _MISSING)
        if value is _MISSING:
            raise KeyError(key)
        return value

    def __setitem__(self, key: Key, value: Any) -> None:
        """``put``."""
        self.put(key, value)

    def __delitem__(self, key: Key) -> None:
        """``delete``, but raises ``KeyError`` if there is no value."""
        entry = self.read(key)
        if not entry.exists:
            raise KeyError(key)
        self.delete(key, context=entry.context)

    def __contains__(self, key: Key) -> bool:
        """Whether there is a value."""
        return self.read(key).exists

    def _paged(self, found: Pages, page: Callable[[Pages, Access], Call[list[T]]]) -> Iterator[T]:
        while not found.over:
            yield from self._run(page(found, self._session))

    def _run(self, call: Call[T]) -> T:
        session = self._session
        session.running()
        try:
            request = next(call)
            while True:
                if type(request) is list:
                    request = call.send(session.call_all(request))
                else:
                    request = call.send(session.call(request))
        except StopIteration as done:
            result: T = done.value
            return result


class Bucket(BlockingStore):
    """A bucket of a blocking store: the same calls, with its own keys and defaults."""

    def __init__(self, session: Access, scope: Scope) -> None:
        self._session = session
        self._scope = scope
