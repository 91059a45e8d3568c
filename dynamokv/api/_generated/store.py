"""Generated from ``api/asynchronous.py``: edit that."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Never, overload

from dynamokv.api.atomic.calls import Run
from dynamokv.api.batches import batches
from dynamokv.api.listings import listing
from dynamokv.api.listings.listing import Pages, PartitionKeys
from dynamokv.api.ordered.ranges import RangePages
from dynamokv.api.plumbing import calls, updates
from dynamokv.api.plumbing.calls import Contexts, Items, Key, Level, PutContexts
from dynamokv.api.plumbing.guesses import PointsAtCalls, refuse_keywords
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.receipts import BatchResult, Entry, Receipt, complete
from dynamokv.api.siblings.resolvers import ResolverName
from dynamokv.errors import UsageError
from dynamokv.util.durations import Duration

if TYPE_CHECKING:
    from typing_extensions import TypeForm

    from dynamokv.api.atomic.blocking import AtomicBucket
    from dynamokv.api.cached.decorator import CacheDecorator
    from dynamokv.api.channels.messages import Subscription
    from dynamokv.api.counters.blocking import CounterBucket
    from dynamokv.api.indexes.index_definitions import Index
    from dynamokv.api.locks.blocking import Election, Lock
    from dynamokv.api.sets.blocking import SetBucket
    from dynamokv.api.transactions.transactions import Transaction
    from dynamokv.api.watches.watch import Watch


class BlockingStoreMethods[V = Any](BaseStore, PointsAtCalls):
    """The methods that ``BlockingStore`` has from ``AsyncStore``."""

    _run: Run
    _paged: Callable[..., Iterator[Any]]

    def read(
        self,
        key: Key,
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> Entry[V]:
        """Read ``key`` like ``get``, but return its metadata as well as its value.

        Returns:
            An ``Entry`` with the value, all concurrent values, the time to live, and a ``context``.
                Pass that context to ``put`` to replace only the values that were read.

        Raises:
            ReadFailed, Unavailable: too few owners answered.
        """
        return self._run(calls.read(self._scope, key, default, consistency, timeout))

    def explain(self, key: Key, *, timeout: Duration | None = None) -> dict[str, Any]:
        """Ask each owner of ``key`` what it holds. This needs no majority, repairs nothing, and
        reads no value.

        Args:
            timeout: seconds to wait for a silent member; None waits for at most 2.

        Returns:
            A dict. ``partition`` is the number of the key's partition. ``owners`` lists each owner
                with its ``address``, ``state``, ``vector_clock`` and ``versions``. The versions are
                the siblings that the owner stores, each with its size in ``bytes`` and the Unix
                times ``written`` and ``expires``. ``agree`` is False if two owners differ, and
                otherwise None if an owner has not answered. ``hints`` are the writes that wait to
                be delivered to an owner. ``read`` says whether a ``get`` in this process is
                ``local``, and ``why``. ``unanswered`` has the reason for each member without an
                answer. If a transaction has locked an atomic key, ``held_by`` names the key in
                which that transaction records whether it has committed.

        Raises:
            ReadFailed: no member answered.
        """
        from dynamokv.api.inspection.explain import explain  # few applications need it

        return self._run(explain(self, key, timeout))

    def wait(
        self,
        key: Key,
        seen: Entry[V] | None,
        *,
        default: Any = None,
        timeout: Duration | None = None,
    ) -> Entry[V] | None:
        """Wait until ``key`` differs from the entry ``seen``: until it is written, is deleted or
        expires. If it differs already, return at once.

        Args:
            seen: an entry of this key, from ``read``, ``wait`` or ``watch``. With None, the present
                entry is returned.
            default: the entry's ``value`` if the key does not exist.
            timeout: seconds to wait for a change; None waits without limit.

        Returns:
            The new ``Entry``, or None if the key has not changed within the timeout.

        Raises:
            ReadFailed: no majority of the key's owners has answered for the store's timeout.
        """
        from dynamokv.api.watches.watch import Watch
        from dynamokv.api.watches.watcher import KeyWatcher

        with Watch(self, KeyWatcher, key, default, seen) as watch:
            return watch.get(timeout)

    def watch(self, key: Key, default: Any = None) -> Watch[Entry[V]]:
        """Return an iterator over the states of ``key``: its present ``Entry``, and then one for
        each later write, delete or expiry. It may skip states, but never goes back, and always
        reaches the latest one (O5 in ``docs/promises.md``). ``default`` and the errors are those of
        ``wait``."""
        from dynamokv.api.watches.watch import Watch
        from dynamokv.api.watches.watcher import KeyWatcher

        return Watch(self, KeyWatcher, key, default)

    def publish(self, channel: Key, value: V, *, timeout: Duration | None = None) -> None:
        """Send ``value`` to all present subscribers of ``channel``, in any process of the ring.
        Nothing is stored, and each subscriber gets the message at most once.

        Args:
            channel: a name, as for a key. Each bucket has channels of its own.
            value: anything that ``put`` accepts.
            timeout: seconds to wait for an owner of the channel; None uses the store's timeout.

        Raises:
            Unavailable: no majority of the channel's owners is reachable. Nothing was sent.
            Indeterminate: no owner has answered, and subscribers may have got the message.
        """
        self._run(calls.publish(self._scope, channel, value, timeout))

    def subscribe(self, *channels: Key) -> Subscription[V]:
        """Return a subscription to these channels, for use as a context manager. Inside the block,
        iterate over it or call its ``get``: you receive the messages that are published from then
        on. If a message is lost, a later ``Message`` has ``missed`` set.

        Raises:
            Unavailable: the owners of a channel have not answered for the store's timeout.
        """
        from dynamokv.api.channels.messages import Subscription

        return Subscription(self, channels)

    def delete(
        self,
        key: Key,
        *,
        context: bytes | None = None,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: Duration | None = None,
    ) -> Receipt:
        """Delete ``key``, and return a ``Receipt`` that says which members confirmed. Deleting a
        missing key is not an error. Arguments and errors are those of ``put``, but the context
        ``REPLACE_NOTHING`` raises ``InvalidContext``.

        Unlike a put, a delete may need owners of the key even at ``SLOPPY_QUORUM`` and ``ANY``,
        because the value could otherwise come back later. It raises ``Unavailable`` if it cannot
        reach enough of them:

        - Without a ``context``, it needs one owner. If the bucket's resolver is not ``latest``, it
          needs a quorum of owners.
        - With the ``context`` of a read that has reached no owner, it needs one owner.
        """
        options = calls.writing(self._scope, None, consistency, sloppy, timeout)
        return self._run(calls.delete(options, key, context))

    def update(
        self,
        key: Key,
        fn: Callable[[V], V],
        *,
        default: V | None = None,
        resolver: ResolverName | Callable[[list[V]], V] | None = None,
        ttl: Duration | None = None,
        renew: bool | None = None,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: Duration | None = None,
    ) -> Receipt:
        """Read ``key``, and store ``fn(value)`` in its place. This is not atomic: a concurrent
        write is kept as a second value (a sibling), and a resolver, which you must choose, combines
        the two. No resolver can tell how many concurrent increments there were, so to count, use
        ``counters()``. To apply updates one after the other, use ``atomic()``.

        Args:
            fn: takes the current value, or ``default`` if the key is missing, and returns the new
                value. A mutable default is copied first, but a marker (sentinel) stays the same
                object. ``fn`` must not be a coroutine function. If the key is missing, and
                ``default`` and the result are both None, nothing is written. If the key has too
                many siblings for the write, it is read again, and ``fn`` is called again.
            resolver: as for ``bucket``, but only for this call. Required if the bucket has none.
            ttl: seconds until the new value expires. The other options are those of ``put``.
            renew: True sets the expiry as ``put`` does, and False keeps the expiry of an existing
                key. By default, the expiry is kept only if neither the call nor the bucket sets a
                ``ttl``.

        Returns:
            The ``Receipt`` of the write, or of the read if nothing was written.

        Raises:
            UsageError: nothing was written, for one of three reasons. No resolver was chosen. Or
                ``fn`` changed the value in place and returned None. Or ``default`` would lose its
                class when stored, as a ``Counter`` does, which is read back as a dict.
            QuorumError, Overloaded: the read or the write failed, as for ``get`` and ``put``.
        """
        scope = updates.with_resolver(self._scope, resolver)
        options = calls.writing(scope, ttl, consistency, sloppy, timeout)
        call = updates.update(self._session, options, key, fn, default, renew, timeout)
        return self._run(call)

    def extend(
        self,
        key: Key,
        ttl: Duration,
        *,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> bool:
        """Extend the expiry of ``key`` to at least ``ttl`` seconds from now, and return whether the
        key exists. A key that already expires later, or never expires, is left unchanged.

        Raises:
            Indeterminate, ReadFailed: the expiry may or may not have been extended.
            Unavailable, Overloaded: nothing was changed.
        """
        return self._run(updates.extend(self._scope, key, ttl, consistency, timeout))

    @overload
    def batch_get(
        self: BlockingStoreMethods[Never],
        keys: Iterable[Key],
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: Duration | None = None,
        partial: bool = False,
    ) -> BatchResult[Any]: ...
    @overload
    def batch_get(
        self,
        keys: Iterable[Key],
        default: None = None,
        *,
        consistency: Level | None = None,
        timeout: Duration | None = None,
        partial: bool = False,
    ) -> BatchResult[V | None]: ...
    @overload
    def batch_get[T](
        self,
        keys: Iterable[Key],
        default: T,
        *,
        consistency: Level | None = None,
        timeout: Duration | None = None,
        partial: bool = False,
    ) -> BatchResult[V | T]: ...
    def batch_get(
        self,
        keys: Iterable[Key],
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: Duration | None = None,
        partial: bool = False,
    ) -> BatchResult[Any]:
        """Read many keys, and return a dict of their values, with ``default`` for missing keys.

        Args:
            partial: True returns the result even if keys have failed. The failed keys then appear
                only in the result's ``errors``. The other options are those of ``get``; ``timeout``
                covers the whole batch.

        Raises:
            BatchError: a key has failed. The error's ``result`` has the others.
        """
        call = batches.batch_get(self._session, self._scope, keys, default, consistency, timeout)
        return complete(self._run(call), partial)

    def batch_read(
        self,
        keys: Iterable[Key],
        default: Any = None,
        *,
        consistency: Level | None = None,
        timeout: Duration | None = None,
        partial: bool = False,
    ) -> BatchResult[Entry[V]]:
        """Read many keys like ``batch_get``, but return an ``Entry`` for each, as ``read`` does.
        Pass their contexts to ``batch_put`` or ``batch_delete`` to keep concurrent writes."""
        call = batches.batch_read(self._session, self._scope, keys, default, consistency, timeout)
        return complete(self._run(call), partial)

    def batch_put(
        self,
        items: Items[V],
        *,
        contexts: PutContexts | None = None,
        ttl: Duration | None = None,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: Duration | None = None,
        partial: bool = False,
    ) -> BatchResult[Receipt]:
        """Write a mapping or (key, value) pairs, and return a dict with a ``Receipt`` for each key.
        This is not a transaction: if a key fails, the others are still written.

        Args:
            contexts: the ``context`` for each key, or None for a key that is written without one.
                A key that is left out fails with ``InvalidContext``. ``dynamokv.REPLACE_NOTHING``
                in place of the mapping applies to all keys.
            partial: as for ``batch_get``. The other options are those of ``put``.

        Raises:
            BatchError: a key has failed. The error's ``result`` says which keys were written.
        """
        options = calls.writing(self._scope, ttl, consistency, sloppy, timeout)
        call = batches.batch_put(self._session, options, items, timeout, contexts)
        return complete(self._run(call), partial)

    def batch_delete(
        self,
        keys: Iterable[Key],
        *,
        contexts: Contexts | None = None,
        consistency: Level | None = None,
        sloppy: bool | None = None,
        timeout: Duration | None = None,
        partial: bool = False,
    ) -> BatchResult[Receipt]:
        """Delete many keys, and return a dict with a ``Receipt`` for each key. This is not a
        transaction: if a key fails, the others are still deleted. Options and errors are those of
        ``batch_put``."""
        options = calls.writing(self._scope, None, consistency, sloppy, timeout)
        call = batches.batch_delete(self._session, options, keys, timeout, contexts)
        return complete(self._run(call), partial)

    @overload
    def keys(self, prefix: str = "", *, after: Key | None = None) -> Iterator[str]: ...
    @overload
    def keys(self, prefix: bytes, *, after: Key | None = None) -> Iterator[bytes]: ...
    def keys(
        self, prefix: Key = "", *, after: Key | None = None, **unknown: Never
    ) -> Iterator[Key]:
        """Iterate over the keys that start with ``prefix``, in a fixed but unsorted order. Each key
        is yielded once; keys that are written or deleted during the iteration may be left out.

        Yields ``str``, or ``bytes`` if a key is not valid UTF-8 or if ``prefix`` is bytes. To
        resume an iteration, even in another process, pass the last key that you received as
        ``after``. Keys that were written through ``ordered`` are not included: list those with
        ``ordered(partition_key).keys()``, which sorts them.

        Raises:
            ReadFailed, Unavailable: too few owners answered. A listing needs a quorum at any level.
        """
        refuse_keywords("keys", unknown)
        return self._paged(Pages(self._scope, prefix, after), Pages.keys)

    @overload
    def items(self, prefix: str = "", *, after: Key | None = None) -> Iterator[tuple[str, V]]: ...
    @overload
    def items(self, prefix: bytes, *, after: Key | None = None) -> Iterator[tuple[bytes, V]]: ...
    def items(
        self, prefix: Key = "", *, after: Key | None = None, **unknown: Never
    ) -> Iterator[tuple[Key, V]]:
        """Iterate over (key, value) pairs for the keys that start with ``prefix``. Values are read
        page by page, so the result is not a snapshot. See ``keys`` for ``after`` and errors."""
        refuse_keywords("items", unknown)
        return self._paged(Pages(self._scope, prefix, after), Pages.items)

    @overload
    def partition_keys(self, prefix: str = "") -> Iterator[str]: ...
    @overload
    def partition_keys(self, prefix: bytes) -> Iterator[bytes]: ...
    def partition_keys(self, prefix: Key = "") -> Iterator[Key]:
        """Iterate over the partition keys that start with ``prefix``, and for which ``ordered`` has
        items. Order, types and errors are those of ``keys``."""
        return self._paged(PartitionKeys(self._scope, prefix), PartitionKeys.keys)

    def buckets(self, *, atomic: bool = False) -> list[Key]:
        """Return the names of the buckets that contain keys; with ``atomic=True``, of the atomic
        buckets instead. This scans the ring's keys, so it can be slow. Errors are those of
        ``keys``."""
        return self._run(listing.buckets(self._session, self._scope, bool(atomic)))

    def estimated_count(self) -> int:
        """Return the number of keys in this store or bucket, excluding keys in other buckets. The
        keys under ``ordered`` are included. The count is exact up to about 4,000 keys; larger
        counts are accurate to a few percent. Counting is slower if keys have a ``ttl``."""
        return self._run(listing.estimated_count(self._session, self._scope))

    @overload
    def atomic(
        self,
        name: Key = "",
        *,
        type: None = None,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
        max_stale: None = None,
        evict: bool = False,
        indexes: Iterable[Index[Any]] = (),
    ) -> AtomicBucket[Any]: ...
    @overload
    def atomic[T](
        self,
        name: Key = "",
        *,
        type: TypeForm[T],
        ttl: Duration | None = None,
        timeout: Duration | None = None,
        max_stale: None = None,
        evict: bool = False,
        indexes: Iterable[Index[T]] = (),
    ) -> AtomicBucket[T]: ...
    def atomic(
        self,
        name: Key = "",
        *,
        type: object = None,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
        max_stale: None = None,
        evict: bool = False,
        indexes: Iterable[Index] = (),
    ) -> AtomicBucket:
        """Return the atomic bucket ``name``: a separate namespace of linearizable keys, with
        ``incr``, ``add`` and ``compare_and_set``. ``type``, ``ttl``, ``timeout`` and ``evict`` are
        those of ``bucket``, but an integer of 64 bits is never evicted, because it may be a
        counter. Atomic keys have no local copies, so ``max_stale`` raises ``UsageError``.

        In a bucket with indexes, each write is a transaction that also changes the index entries,
        and ``query`` finds items by them. An index exists only once ``create_index`` has stored it;
        ``indexes`` just supplies its function. Until then, queries of the index raise
        ``IndexNotReady``. If the index is unique or already has entries, writes to the bucket raise
        that error too, unless the index is marked as ``staged``."""
        # Imported here, so that an application without atomic buckets starts sooner.
        from dynamokv.api.atomic.blocking import AtomicBucket

        if max_stale is not None:
            raise UsageError(calls.NO_ATOMIC_COPIES)
        scope = self._scope.atomic(name, ttl, timeout)
        self._refuse_nesting("atomic", name)
        scope = scope.for_values(evict, type)
        if indexes:
            from dynamokv.api.indexes.index_upkeep import with_indexes

            scope = with_indexes(scope, indexes)
        return AtomicBucket(self._run, scope, self._session)

    def transact[T, *Ts](
        self,
        fn: Callable[[Transaction, *Ts], T],
        /,
        *arguments: *Ts,
        timeout: Duration | None = None,
    ) -> T:
        """Run ``fn(tx, *arguments)`` as one transaction, and return its result. ``tx[bucket]``
        reads and writes any atomic bucket, and all writes take effect or none. Transactions and
        plain atomic calls together are strictly serializable.

        Args:
            fn: is called again after a conflict, so it should have no other effects. If it raises
                an exception, nothing is written.
            timeout: seconds for all attempts.

        Raises:
            Overloaded: no attempt succeeded within the timeout. Nothing was written.
            Unavailable, ReadFailed: a key lacks a majority of its owners. Nothing was written.
            Indeterminate: the commit was not confirmed. All writes may take effect, or none.
            UsageError: the transaction has broken one of the following rules, and nothing was
                written through ``tx``. It may use at most 100 keys, and write at most 4 MiB. ``fn``
                must wait for each of its writes. After reading a key with ``tx``, ``fn`` must not
                write it without ``tx``. The arguments, defaults and closure of ``fn`` must not
                contain an iterator or a readable file, which a second attempt would find empty.
                Transactions must not be nested.
        """
        from dynamokv.api.transactions.transactions import transact

        result: T = self._run(transact(self, fn, arguments, timeout))
        return result

    def sets(
        self,
        name: Key,
        *,
        ttl: Duration | None = None,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> SetBucket:
        """Return the bucket ``name`` for sets, with ``add``, ``discard`` and ``get``. Concurrent
        changes of a set merge. The options are those of ``bucket``."""
        from dynamokv.api.sets.blocking import SetBucket

        # With this resolver, a listing shows each key that has any live sibling.
        scope = self._scope.within(name, "keep_all", ttl, consistency, timeout)
        self._refuse_nesting("sets", name)
        return SetBucket(self._run, scope, self._session)

    def counters(
        self,
        name: Key,
        *,
        ttl: Duration | None = None,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> CounterBucket:
        """Return the counters of the bucket ``name``, with ``incr``, ``decr`` and ``get``.
        Concurrent increments add up, at every consistency level. The options are those of
        ``bucket``. An ordinary bucket of the same name neither sees nor changes the counters."""
        from dynamokv.api.counters.blocking import CounterBucket

        scope = self._scope.within(name, "latest", ttl, consistency, timeout).counters()
        self._refuse_nesting("counters", name)
        return CounterBucket(self._run, scope, self._session)

    def lock(
        self, name: Key, *, ttl: Duration = 30.0, on_lost: Callable[[], object] | None = None
    ) -> Lock:
        """Return a distributed lock called ``name``. To acquire it, use ``with lock:``.
        Names are the same for the whole ring.

        Args:
            ttl: seconds after which the lock expires if its holder crashes or is cut off.
            on_lost: a function that is called if the lock is lost while held. Unless this process
                is paused, the call comes before another holder can acquire the lock. A blocking
                store calls it on a new thread. An asyncio store calls it on the event loop, and
                also accepts a coroutine function.

        Raises:
            InvalidKey: the name is not 1 to 1,024 bytes of ``str`` or ``bytes``.
        """
        from dynamokv.api.locks.blocking import Lock

        lock = Lock(self, name, ttl, on_lost)
        self._refuse_nesting("lock", name)
        return lock

    def elect(
        self, name: Key, *, ttl: Duration = 10.0, on_lost: Callable[[], object] | None = None
    ) -> Election:
        """Return a candidate for the leader election ``name``, which has one leader at a time.
        Inside ``with kv.elect("scheduler") as election``, ``election.held`` says whether this
        candidate is the leader. Arguments and errors are those of ``lock``."""
        from dynamokv.api.locks.blocking import Election

        election = Election(self, name, ttl, on_lost)
        self._refuse_nesting("elect", name)
        return election

    def cached(
        self,
        ttl: Duration | None = None,
        *,
        key: Callable[..., object] | None = None,
        name: str | None = None,
        lock_ttl: Duration = 10.0,
        max_wait: Duration | None = None,
        evict: bool = True,
    ) -> CacheDecorator:
        """Return a decorator that caches the results of a function, method or coroutine function.
        When many callers miss at once, one of them computes for the whole ring. If the ring is
        unreachable, the function runs. ``function.invalidate(...)`` discards one result, and
        ``function.invalidate_all()`` all of them.

        Call it on a bucket of your application's own, as in ``@kv.bucket("shop").cached(ttl=60)``.
        The bucket keeps your results apart from those of other applications in the ring. Without a
        bucket, the function needs a ``name``.

        Args:
            ttl: seconds until a result expires. None uses the bucket's default; without one,
                results never expire.
            key: takes the function's arguments, and returns what identifies the result. By default,
                all arguments together identify it.
            name: identifies the function in all processes that use this bucket. By default, its
                module and name do.
            lock_ttl: seconds after which another caller takes over from one that has crashed.
            max_wait: seconds after which a caller stops waiting for another one, and runs the
                function itself. None waits for as long as the other computes.
            evict: whether the ring may evict results when it needs room.

        Raises:
            UsageError: an option is invalid, the function cannot be cached, or it needs a bucket
                or a ``name``.
        """
        from dynamokv.api.cached.decorator import CacheDecorator

        return CacheDecorator(self, ttl, key, name, lock_ttl, max_wait, evict)


class OrderedBucketMethods[V = Any](BlockingStoreMethods[V]):
    """The methods that ``OrderedBucket`` has from ``AsyncOrderedBucket``."""

    @overload
    def keys(
        self,
        prefix: str = "",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        through: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[str]: ...
    @overload
    def keys(
        self,
        prefix: bytes,
        *,
        start: Key | None = None,
        stop: Key | None = None,
        through: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[bytes]: ...
    def keys(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        through: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[Key]:
        """Iterate over the keys in the order of their bytes. The result is not a snapshot. If the
        quorums of reads and writes overlap, a key that exists throughout the iteration is yielded
        exactly once, and a key that was deleted before the call is never yielded.

        Args:
            prefix: only keys that start with it. If it is bytes, all keys are yielded as bytes.
            start, stop: only keys with ``start <= key < stop``, in either direction.
            through: like ``stop``, but this key is included. If it was made by
                ``sort_key("a", 1)``, longer keys such as ``sort_key("a", 1, 5)`` are included too.
            after: the last key of the previous page; the range continues after it.
            limit: the maximum number of keys. You get fewer only at the end of the range.
            reverse: begin with the greatest key.
            consistency, timeout: as for ``get``. The timeout applies to each request.

        Raises:
            ReadFailed, Unavailable: too few owners answered. Even the sloppy levels need owners
                here: a majority of them at ``SLOPPY_QUORUM``, and one at ``ANY``.
        """
        wanted = prefix, start, stop, after, limit, reverse, consistency, timeout, through
        return self._paged(RangePages(self._scope, *wanted), RangePages.keys)

    @overload
    def items(
        self,
        prefix: str = "",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        through: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[tuple[str, V]]: ...
    @overload
    def items(
        self,
        prefix: bytes,
        *,
        start: Key | None = None,
        stop: Key | None = None,
        through: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[tuple[bytes, V]]: ...
    def items(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        through: Key | None = None,
        after: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Level | None = None,
        timeout: Duration | None = None,
    ) -> Iterator[tuple[Key, V]]:
        """Iterate over (key, value) pairs in the order of the keys' bytes. Arguments and errors are
        those of ``keys``."""
        wanted = prefix, start, stop, after, limit, reverse, consistency, timeout, through
        return self._paged(RangePages(self._scope, *wanted), RangePages.items)

    def estimated_count(self) -> int:
        """Return the number of keys under this partition key, by listing them all."""
        return self._run(RangePages(self._scope).count(self._session))

    def clear(self, prefix: Key = "") -> int:
        """Delete the keys that start with ``prefix``, by default all, and return their number. Keys
        that are written during the call may remain. After an error, call ``clear`` again."""
        return self._run(RangePages(self._scope, prefix).clear(self._session))
