"""One call of a cached function: it finds the result, waits for it, or computes and stores it.

The call's atomic key holds one of three things:

    a result    the call returns it
    a *claim*   another caller is computing, so the call waits for a change, and looks again
    nothing     the call writes a claim of its own, computes, and replaces the claim by the result

The methods that return a ``Call`` are generators, which ``_run`` drives on a thread or in a task.
They yield a request and receive its reply, yield the seconds of a pause, or yield an ``Until`` and
receive the result of that wait.

Rules:
    - A miss returns the result as a hit would: encoded and decoded again. Otherwise a program that
      depends on the difference would work until its first hit, or only during an outage.
    - The function runs outside of all error handling. So it runs at most once in a call, and a
      ``DynamoKVError`` that it raises itself reaches the caller, and is not taken for an outage of
      the cache.
    - A caller never waits for a claim of its own.
    - A caller that stops waiting runs the function without a claim, and so stores nothing.
    - A call ends its claim by running ``close`` twice. An exception from a signal handler may
      interrupt one of the two runs, and without the other the claim would be renewed forever.
    - A failed request is repeated if the ring is overloaded, or has answered this call before. The
      cause may be a stampede, in which many callers miss at once. If they all gave up, each of them
      would compute the result. A request is not repeated if the ring is full.
    - A result over 1 MiB is stored in parts (``api/large/``). One that is too large even for that
      is returned, and not cached.
    - The ring may evict a result, which has the same effect as its expiry. It never evicts a claim,
      because that is an integer, nor the tombstone that an invalidation leaves. So an eviction can
      never cause a stale result to be stored.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.atomic.calls import ask, content_here
from dynamokv.api.cached.breaker import BACKOFF_SECONDS, Breaker
from dynamokv.api.cached.changes import await_change
from dynamokv.api.cached.claims import ResultClaim, is_claim, log
from dynamokv.api.large import heads
from dynamokv.api.large.calls import LargeEntries
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.drivers import Until
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.replies import lacks_room
from dynamokv.api.plumbing.tracing import traced
from dynamokv.api.serializers.values import decode_value, encode_value
from dynamokv.errors import Overloaded, QuorumError, SerializationError, ValueTooLarge
from dynamokv.records import evictable
from dynamokv.util.backoff import Backoff
from dynamokv.wire.messages.atomic import VALUE, Action

NESTED_WAIT: Final = 6
"""If one cached function calls another, the inner call waits for another caller's claim for at most
this many times ``lock_ttl``, and then computes. The two callers might be waiting for each other."""

CLAIMS_AWAITED_MAX: Final = 2
"""A caller waits for at most this many computations by other callers, and then computes the result
itself. With 1, a single failed computation would make all waiting callers compute at once. Without
a limit, the callers of a function that keeps failing would queue up, and fail one after the
other."""

_MISSING: Final[Any] = object()
_RESULTS: Final = (evictable.VALUE, VALUE)
"""The first byte of a key's content is one of these if the rest is a whole encoded result."""

_own_claims: ContextVar[tuple[bytes, ...]] = ContextVar("own_claims", default=())
"""The claims of the computations that the present code is a part of."""


@traced(reads="call call_async")
class Lookup:
    """One call.

    Args:
        store: runs the requests. ``call`` needs a blocking store, and ``call_async`` an asyncio
            store.
        breaker: a circuit breaker. While the ring would make calls wait for a timeout, it
            ``admits`` none, and the function runs without its cache.
        scope: the settings of the cache's bucket.
        wait_seconds_max: how long the call may wait for other callers.
    """

    def __init__(
        self,
        store: BaseStore,
        breaker: Breaker,
        scope: Scope,
        key: str,
        claim_ttl_ms: int,
        wait_seconds_max: float,
    ) -> None:
        self._run = store._run
        self._session = store._session
        self._scope = scope
        self._breaker = breaker
        self._key = key
        self._claim_ttl_ms = claim_ttl_ms
        self._claim: ResultClaim | None = None
        self._pause = 0.0  # before the next attempt
        self._was_answered = False
        self._value: Any = _MISSING
        self._awaited: set[bytes] = set()  # the claims that this call has met in the key
        if _own_claims.get():
            wait_seconds_max = min(wait_seconds_max, NESTED_WAIT * claim_ttl_ms / 1000)
        self._deadline = scope.clock.monotonic() + wait_seconds_max

    def call(self, compute: Callable[[], Any]) -> Any:
        """The result, on this thread."""
        if self._take_from_read_table():
            return self._value
        with contextlib.closing(self), contextlib.closing(self):
            if self._breaker.admits(self._session):
                with self._tolerating_outages():
                    self._run(self._find())
            if self._value is _MISSING:
                with self._computing():
                    result = compute()
                if storing := self._keep(result):
                    with self._tolerating_outages():
                        self._run(storing)
            return self._value

    async def call_async(self, compute: Callable[[], Awaitable[Any]]) -> Any:
        """The result, in this task."""
        if self._take_from_read_table():
            return self._value
        with contextlib.closing(self), contextlib.closing(self):
            if self._breaker.admits(self._session):
                with self._tolerating_outages():
                    await self._run(self._find())
            if self._value is _MISSING:
                with self._computing():
                    result = await compute()
                if storing := self._keep(result):
                    with self._tolerating_outages():
                        await self._run(storing)
            return self._value

    def close(self) -> None:
        """End the claim, if there is one."""
        if self._claim is not None:
            self._claim.end()

    def _take_from_read_table(self) -> bool:
        """Take the result from local memory, and return whether it was there."""
        scope = self._scope
        content = content_here(self._session, scope, scope.name(self._key))
        if content and content[:1] in _RESULTS:
            try:
                self._value = decode_value(content[1:], scope.serializer)
            except SerializationError:
                return False
            scope.lookups.hits += 1
        return self._value is not _MISSING

    def _find(self) -> Call[None]:
        """Look for the result, and again after each wait for another caller's claim."""
        self._backoff = Backoff(*BACKOFF_SECONDS)
        while claim_version := (yield from self._attempt_patiently()):
            yield from self._wait(claim_version)

    def _wait(self, claim_version: int) -> Call[None]:
        """Wait until the key has another version than that of the claim. If the watch fails, the
        next attempt comes after a pause, and finds out why."""
        scheduler = self._session.scheduler()
        seconds = self._seconds_left()
        begin = partial(await_change, scheduler, self._scope, self._key, claim_version, seconds)
        # The result is True after a change or after ``seconds``, and False if the watch has failed.
        if (yield Until(scheduler, begin)):
            self._pause = 0.0
            self._backoff.reset()
        else:
            self._pause = self._backoff.take()

    def _seconds_left(self) -> float:
        return self._deadline - self._scope.clock.monotonic()

    def _attempt_patiently(self) -> Call[int | None]:
        """``_attempt``, repeated for a while if it fails although the ring is reachable."""
        now = self._scope.clock.monotonic
        began = now()
        while True:
            if self._pause:
                yield self._pause * (0.5 + self._session.scheduler().rng.random())
            try:
                return (yield from self._attempt())
            except (QuorumError, Overloaded) as error:
                failure = error
            self.close()
            # Keep trying if the ring has answered this call before, or is merely overloaded.
            if self._was_answered:
                patience_ms = max(self._scope.budget_ms, self._claim_ttl_ms)
            else:
                patience_ms = self._scope.budget_ms if isinstance(failure, Overloaded) else 0
            if lacks_room(failure) or now() >= min(began + patience_ms / 1000, self._deadline):
                raise failure
            self._pause = self._backoff.take()

    def _attempt(self) -> Call[int | None]:
        """One look at the key. Returns the version of another caller's claim to wait for, or None
        if this call has found the result, or has to compute it."""
        found = yield from ask(self._scope, self._key, None, Action.READ)
        self._was_answered = True
        # Take the stored result, or else try to claim the key. If another caller has changed the
        # key first, look at its new content in the same way.
        while not is_claim(found.content):
            # The result is stored in parts, so fetch those.
            if found.content[:1] in heads.KINDS:
                found = yield from LargeEntries(self._session, self._scope).whole(self._key, found)
                continue
            if found.content and self._take_stored(found.content):
                return None
            self.close()
            scheduler = self._session.scheduler()
            self._claim = ResultClaim(scheduler, self._scope, self._key, self._claim_ttl_ms)
            # A compare-and-set, in which 0 means no value. If it is refused, ``found`` is what the
            # key holds instead.
            found = yield from self._claim.take(found.version if found.content else 0)
            if found.applied:
                return None
        self._awaited.add(found.content)
        has_waited_enough = len(self._awaited) > CLAIMS_AWAITED_MAX or self._seconds_left() <= 0
        return None if has_waited_enough or found.content in _own_claims.get() else found.version

    def _take_stored(self, content: bytes) -> bool:
        """Take a stored result, unless its type or its serializer has changed since."""
        try:
            self._value = decode_value(content[1:], self._scope.serializer)
        except SerializationError as error:
            log.warning("the cached result for %s is computed again: %s", self._key, error)
            return False
        self._scope.lookups.hits += 1
        return True

    def _keep(self, result: object) -> Call[None] | None:
        """Remember the function's result as the value to return. Returns the call that stores the
        result in the ring, which the caller must run. Returns None if the result is not to be
        stored. It also returns None while the breaker is open, and the claim's background task then
        stores the result."""
        # During a rolling upgrade, a value whose details (such as its time zone) cannot be stored
        # is encoded without them, as the previous release does.
        serializer, is_upgrading = self._scope.serializer, self._scope.catalogs.is_upgrading
        try:
            data = encode_value(result, serializer, heads.BYTES_MAX, is_upgrading=is_upgrading)
        except ValueTooLarge as error:
            log.warning("the result for %s is not cached: %s", self._key, str(error))
            self._value = result
            return None
        self._value = decode_value(data, serializer)
        # Store nothing without a confirmed claim. An unconfirmed claim may take effect late, after
        # an invalidation, and would then let this outdated result be stored.
        if self._claim is None or not self._claim.was_taken:
            return None
        if len(data) > limits.VALUE_BYTES_MAX:
            storing = self._store_large(self._claim, data)
        else:
            storing = self._claim.fulfil((evictable.VALUE if self._scope.evict else VALUE) + data)
        return storing if self._breaker.admits(self._session) else None

    def _store_large(self, claim: ResultClaim, data: bytes) -> Call[None]:
        large = LargeEntries(self._session, self._scope)
        ttl = self._scope.ttl_ms / 1000
        # ``fulfil`` replaces the claim by the head, which names the parts. To an earlier release
        # that knows no parts, the head is ``UNDECODABLE``, so it computes the result again.
        return large.write(self._key, data, ttl, claim.fulfil, heads.UNDECODABLE)

    @contextlib.contextmanager
    def _computing(self) -> Iterator[None]:
        """Count a miss, and list the claim in ``_own_claims`` while the function runs."""
        self._scope.lookups.misses += 1
        outer = _own_claims.get()
        inner = (*outer, self._claim.content) if self._claim else outer
        try:
            _own_claims.set(inner)
            yield
        finally:
            # If a task is abandoned, the garbage collector runs this block in another context,
            # whose variable must not be changed.
            if _own_claims.get() is inner:
                _own_claims.set(outer)

    def _tolerating_outages(self) -> AbstractContextManager[None]:
        """An outage of the ring ends the block without an error, and may open the breaker."""
        return self._breaker.tolerating(self._session, self._scope, self._key)
