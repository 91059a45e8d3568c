"""``tx[bucket]``: an atomic bucket whose requests are answered by the workspace of one attempt.

It is an ordinary atomic bucket, except that its ``Scope`` (the bucket's settings) has an
``intercept`` function. That function gets each request in place of the ring, and answers from the
transaction's private copies (``workspace.py``). There are four classes: blocking or awaited, and
plain or ordered. Their write methods are wrapped at the end of this file, to note which writes are
still under way.

Rule: a function that returns must have seen the outcome of each of its writes, and of each key of
its batches. Otherwise the transaction would commit without the writes that are unfinished or have
failed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial, wraps
from typing import Any, Final, NoReturn, cast

from dynamokv import errors
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.asynchronous import AsyncAtomicBucket, AsyncOrderedAtomicBucket
from dynamokv.api.atomic.blocking import AtomicBucket, OrderedAtomicBucket
from dynamokv.api.indexes.index_upkeep import REFUSALS, IndexUpkeep
from dynamokv.api.plumbing import drivers
from dynamokv.api.plumbing.atomic_batch import Answer, answer_of
from dynamokv.api.plumbing.atomic_request import TO_PREFIX_BYTES
from dynamokv.api.plumbing.calls import ITEM, Call, Key, Scope
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.turnstile import Turnstile
from dynamokv.api.plumbing.sessions.view import for_tasks, for_threads
from dynamokv.api.transactions.workspace import KeyCopy, Workspace
from dynamokv.api.typed.revisions import may_lack_fields, revised
from dynamokv.wire.messages.atomic import (
    ANY_VERSION,
    Action,
    AtomicBatch,
    AtomicDone,
    AtomicRequest,
    decode_call,
)
from dynamokv.wire.schema import is_write

_RESERVED: Final = "dynamokv."

_WRITES: Final = (
    *("put", "delete", "add", "compare_and_set", "pop", "incr", "decr"),
    *("expire", "update", "batch_put", "batch_delete"),
)


class PrivateSession(Access):
    """The session of one attempt's buckets. It has no local reads, listings or polls.

    Attributes:
        writes: the coroutine of each asyncio write, and a None for each blocking write under way.
        changes: for each write of the transaction's function, the bucket's settings, the key's
            name, and the key's new state.
    """

    opened = True
    turnstile = Turnstile()  # the tasks that wait for a session to open: here always none

    def __init__(self, store: BaseStore, space: Workspace) -> None:
        self._store = store
        self._space = space
        self.writes: list[Any] = []
        self.changes: list[tuple[Scope, bytes, KeyCopy]] = []

    def bucket_for(self, bucket: object, kinds: tuple[type[Any], type[Any]]) -> Any:
        """Return ``tx[bucket]``. ``kinds`` are the classes for a plain and an ordered bucket."""
        if not isinstance(bucket, (AtomicBucket, AsyncAtomicBucket)):
            raise errors.UsageError(
                f"a transaction takes buckets of kv.atomic(name), not {errors.repr_of(bucket):.60}"
                ": only atomic keys can change together"
            )
        store = self._store
        scope = bucket._scope
        if bucket._session is not self:
            if bucket._session.connection is not store._session.connection:
                raise errors.UsageError(
                    "the bucket belongs to another member, client or transaction: get it from the "
                    "object whose transact() you call"
                )
            if scope.bucket.startswith(_RESERVED):
                raise errors.UsageError(
                    f"names that begin with {_RESERVED!r} are reserved: use a bucket of another "
                    "name"
                )
            answer = partial(self._answer, scope)
            scope = scope._replace(intercept=answer)
        plain, ordered = kinds
        return (ordered if scope.kind is ITEM else plain)(store._run, scope, self, store._session)

    def unseen_failure(self, *, has_raised: bool) -> Exception | None:
        """An error if the function has returned while one of its writes was still under way."""
        # A coroutine has a frame until it has ended.
        if has_raised or not [it for it in self.writes[:] if it is None or it.cr_frame]:
            return None
        return errors.UsageError(
            "the transaction's function has returned before one of its writes had ended, so "
            "nothing was written: await each call of tx[bucket], and wait for tasks and threads"
        )

    def _answer(self, scope: Scope, request: AtomicRequest | AtomicBatch) -> Call[Any]:
        """The call that answers a request of this bucket from the workspace."""
        if isinstance(request, AtomicBatch):
            return self._answer_batch(scope, request)
        call = self._space.run(partial(self._step, scope, request, None))
        if not request.action:  # ``READ`` is 0
            return call
        # A write may have to change index entries in two cases: the bucket object declares
        # ``indexes``, or this process has cached the stored index definitions of some bucket.
        if scope.indexes or scope.catalogs:
            call = self._answer_with_indexes(scope, request)
        return self._space.in_order(request.names[0], call)

    def _answer_batch(self, scope: Scope, batch: AtomicBatch) -> Call[list[Answer]]:
        """Answer each call of a batch. For a batch of reads, the keys that the attempt has not read
        yet are fetched from the ring together.
        """
        answers: dict[bytes, Answer] = {}
        if not is_write(batch):
            answers |= yield from self._space.read_all(batch.names)
        each = {
            name: answer_of(self._answer(scope, decode_call(name, call, budget_ms=batch.budget_ms)))
            for name, call in zip(batch.names, batch.calls, strict=True)
            if name not in answers
        }
        answers.update(zip(each, (yield from together([*each.values()])), strict=True))
        return [answers[name] for name in batch.names]

    def _answer_with_indexes(self, scope: Scope, request: AtomicRequest) -> Call[AtomicDone]:
        """Answer a write, and change its index entries too. If an index refuses the write, the
        cached definitions may be outdated. So they are read again, and the write is repeated if
        they have changed."""
        upkeep = IndexUpkeep(scope)
        until = scope.clock.monotonic() + request.budget_ms / 1000
        yield from upkeep.refresh() if upkeep.is_due() else ()
        while True:
            try:
                return (yield from self._space.run(partial(self._step, scope, request, upkeep)))
            except REFUSALS:
                if not (yield from upkeep.reload(until)):
                    raise

    def _step(self, scope: Scope, request: AtomicRequest, upkeep: IndexUpkeep | None) -> AtomicDone:
        """Apply a request to the workspace. ``Workspace.run`` repeats this step after fetching each
        key that it needs and that is still unread, so the step must write last."""
        space = self._space
        name = request.names[0]
        # ``named`` are the keys that the transaction's function has asked for so far.
        if name in space.named and request.content and may_lack_fields(scope.serializer):
            request = _revising(scope, request, space)
        done, after = space.decide(request)  # the answer, and the key's new state if it gets one
        if after is not None:
            if upkeep is not None:
                upkeep.write(space, name, after)
            else:
                space.writes[name] = after
                # A name is one byte, the bucket's name, and the key. The byte is 128 plus the
                # length of the bucket's name: for "shop", 132, and the slice is ``[1:5]``.
                bucket_name = name[1 : name[0] - TO_PREFIX_BYTES]
                # Note that this write assumed version 0 of the bucket's index definitions, which
                # means that the bucket has no stored indexes.
                space.note_catalog(bucket_name, 0)
            self.changes += [(scope, name, after)]
        return done

    def _refuse(self, *arguments: object, **options: object) -> NoReturn:
        raise errors.UsageError(
            "a transaction reads and writes single keys: list, query or watch without tx, and pass "
            "it the keys"
        )

    # Listings, queries and watches need one of these methods of ``Access``.
    running = scheduler = call_all = admit_thread = _refuse


def _revising(scope: Scope, request: AtomicRequest, space: Workspace) -> AtomicRequest:
    """In a bucket with ``type=``, keep the stored fields that the class does not declare, by adding
    them to a put. This is done only if the transaction has read or written the key. A write that
    expects a certain version has these fields already.
    """
    name = request.names[0]
    is_put = request.action == Action.WRITE and request.expected == ANY_VERSION
    is_read = name in space.reads or name in space.writes
    if not (is_put and is_read and (unknown := calls.unknown_of(scope, space[name].content))):
        return request
    value = calls.decode(scope, request.content)
    return request._replace(content=calls.encode(scope, revised(value, unknown)))


class _Private:
    """What the four classes share.

    Args:
        run: the driver, which runs a call's generator to its end, by blocking or as a coroutine.
        carrier: the session that takes its reads to the ring.
    """

    _run: Any
    _scope: Scope
    _session: Any

    def __init__(self, run: Any, scope: Scope, session: PrivateSession, carrier: Access) -> None:
        self._run = run
        self._scope = scope
        self._session = session
        self._carrier = carrier

    def _ordered(self, kind: type[Any], partition_key: Key) -> Any:
        return kind(self._run, self._scope.ordered(partition_key), self._session, self._carrier)

    def _twin(self, kinds: tuple[type[Any], type[Any]], run: Any, view: Access) -> Any:
        """The asyncio version of this bucket if it is blocking, and the other way round. ``kinds``
        are the plain and the ordered class of that other API, ``run`` is its driver, and ``view``
        is the carrier as that API uses it."""
        plain, ordered = kinds
        kind = ordered if self._scope.kind is ITEM else plain
        return kind(partial(run, view), self._scope, self._session, view)


class _PrivateBucket[V = Any](_Private, AtomicBucket[V]):
    @property
    def asyncio(self) -> AsyncAtomicBucket[V]:
        twin = self._twin(AWAITED, drivers.run_async, for_tasks(self._carrier))
        return cast("AsyncAtomicBucket[V]", twin)

    def ordered(self, partition_key: Key) -> OrderedAtomicBucket[V]:
        return cast("OrderedAtomicBucket[V]", self._ordered(_PrivateItems, partition_key))


class _AsyncPrivateBucket[V = Any](_Private, AsyncAtomicBucket[V]):
    @property
    def blocking(self) -> AtomicBucket[V]:
        twin = self._twin(BLOCKING, drivers.run, for_threads(self._carrier))
        return cast("AtomicBucket[V]", twin)

    def ordered(self, partition_key: Key) -> AsyncOrderedAtomicBucket[V]:
        return cast("AsyncOrderedAtomicBucket[V]", self._ordered(_AsyncPrivateItems, partition_key))


class _PrivateItems[V = Any](_PrivateBucket[V], OrderedAtomicBucket[V]):  # type: ignore[misc]
    pass


class _AsyncPrivateItems[V = Any](_AsyncPrivateBucket[V], AsyncOrderedAtomicBucket[V]):  # type: ignore[misc]
    pass


BLOCKING: Final = _PrivateBucket, _PrivateItems
AWAITED: Final = _AsyncPrivateBucket, _AsyncPrivateItems


def _blocking_write(name: str) -> Callable[..., Any]:
    @wraps(getattr(AtomicBucket, name))
    def write(self: Any, *arguments: Any, **options: Any) -> Any:
        self._session.writes.append(None)
        try:
            return getattr(AtomicBucket, name)(self, *arguments, **options)
        finally:
            self._session.writes.remove(None)

    return write


def _awaited_write(name: str) -> Callable[..., Any]:
    @wraps(getattr(AsyncAtomicBucket, name))
    def write(self: Any, *arguments: Any, **options: Any) -> Any:
        coroutine = getattr(AsyncAtomicBucket, name)(self, *arguments, **options)
        self._session.writes.append(coroutine)
        return coroutine

    return write


for _name in _WRITES:
    setattr(_PrivateBucket, _name, _blocking_write(_name))
    setattr(_AsyncPrivateBucket, _name, _awaited_write(_name))
