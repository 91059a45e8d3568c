"""One call of a cached function: it finds the result, waits for it, or computes and stores it.

Rules:
    - A miss returns the result as it is read back. Otherwise a program could work until its first
      hit, or only during an outage.
    - The function runs outside of all error handling. So it runs at most once in a call, and its
      own errors of dynamokv reach the caller.
    - A caller never waits for a claim of its own.
    - A ring that sheds load, or has answered this call before, is asked again after a failure. The
      stampede may be the cause, and every caller that gave up would compute.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager
from contextvars import ContextVar
from typing import Any, Final

from dynamokv.api.atomic.calls import ask
from dynamokv.api.atomic.turns import Steps, Wait, run_steps, run_steps_async
from dynamokv.api.cached.breaker import BACKOFF_SECONDS, Breaker
from dynamokv.api.cached.claims import Claim, is_claim, log
from dynamokv.api.cached.waiting import await_change
from dynamokv.api.calls import Call, Scope
from dynamokv.api.feeds.watch import Store
from dynamokv.api.values import decode_value, encode_value
from dynamokv.errors import Overloaded, QuorumError, SerializationError
from dynamokv.runtime.thread import ThreadFuture
from dynamokv.wire.atomic import VALUE, Action

NESTED_WAIT: Final = 6
"""A cached function that calls another waits this many lifetimes of a claim for another caller, and
then computes. The two might be waiting for each other."""

_MISSING: Final[Any] = object()

_own_claims: ContextVar[tuple[bytes, ...]] = ContextVar("own_claims", default=())
"""The claims of the computations that the present code is a part of."""


def _or_failure(call: Call[object]) -> Call[object]:
    try:
        return (yield from call)
    except (QuorumError, Overloaded) as error:
        return error


class Lookup:
    """One call.

    Args:
        store: runs the requests. It is blocking for ``call``, and for asyncio for ``call_async``.
        scope: of the cache.
    """

    def __init__(
        self, store: Store, breaker: Breaker, scope: Scope, key: str, claim_ttl_ms: int
    ) -> None:
        self._run, self._session, self._scope = store._run, store._session, scope
        self._breaker = breaker
        self._key = key
        self._claim_ttl_ms = claim_ttl_ms
        self._claim: Claim | None = None
        self._pause = 0.0
        self._was_answered = False
        self._value: Any = _MISSING
        self._began = scope.clock.monotonic()

    def call(self, compute: Callable[[], Any]) -> Any:
        """The result, on this thread."""
        with contextlib.closing(self):
            if self._breaker.admits(self._session):
                with self._tolerating_outages():
                    while seen := run_steps(self._look_patiently(), self._run, self._session):
                        self._wait(seen)
            if self._value is _MISSING:
                with self._computing():
                    result = compute()
                if storing := self._keep(result):
                    with self._tolerating_outages():
                        self._run(storing)
            return self._value

    async def call_async(self, compute: Callable[[], Awaitable[Any]]) -> Any:
        """The result, in this task."""
        with contextlib.closing(self):
            if self._breaker.admits(self._session):
                with self._tolerating_outages():
                    while seen := await run_steps_async(
                        self._look_patiently(), self._run, self._session
                    ):
                        await self._wait_async(seen)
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

    def _wait(self, seen: int) -> None:
        scheduler, future = self._session.scheduler(), ThreadFuture()
        await_change(scheduler, self._scope, self._key, seen, future)
        self._after_wait(has_changed=scheduler.wait(future, None))

    async def _wait_async(self, seen: int) -> None:
        scheduler = self._session.scheduler()
        future = scheduler.new_future()
        await_change(scheduler, self._scope, self._key, seen, future)
        self._after_wait(has_changed=await scheduler.wait_async(future, None))

    def _after_wait(self, *, has_changed: bool) -> None:
        """If the watch has failed, the next look comes after a pause, and finds out why."""
        if has_changed:
            self._pause = 0.0
        else:
            self._back_off()

    def _look_patiently(self) -> Steps:
        """``_look``, repeated for a while if it fails although the ring is there."""
        now = self._scope.clock.monotonic
        began = now()
        while True:
            if self._pause:
                yield Wait(self._pause * (0.5 + self._session.scheduler().rng.random()))
            outcome = yield _or_failure(self._look())
            if not isinstance(outcome, Exception):
                return outcome
            self.close()
            if self._was_answered:
                patience_ms = max(self._scope.budget_ms, self._claim_ttl_ms)
            else:
                patience_ms = self._scope.budget_ms if isinstance(outcome, Overloaded) else 0
            if now() >= began + patience_ms / 1000:
                raise outcome
            self._back_off()

    def _back_off(self) -> None:
        first, longest = BACKOFF_SECONDS
        self._pause = min(2 * self._pause or first, longest)

    def _look(self) -> Call[int | None]:
        """Take the result or the claim, or return the version of another caller's claim."""
        found = yield from ask(self._scope, self._key, None, Action.READ)
        self._was_answered = True
        while not is_claim(found.content):
            if found.content and self._accepts(found.content):
                return None
            self.close()
            scheduler = self._session.scheduler()
            self._claim = Claim(scheduler, self._scope, self._key, self._claim_ttl_ms)
            found = yield from self._claim.take(found.version if found.content else 0)
            if found.applied:
                return None
        own, waited_ms = _own_claims.get(), (self._scope.clock.monotonic() - self._began) * 1000
        if found.content in own or (own and waited_ms >= NESTED_WAIT * self._claim_ttl_ms):
            return None
        return found.version

    def _accepts(self, content: bytes) -> bool:
        """Take a stored result, unless its type or its serializer has changed since."""
        try:
            self._value = decode_value(content[1:], self._scope.serializer)
        except SerializationError as error:
            log.warning("the cached result for %s is computed again: %s", self._key, error)
            return False
        return True

    def _keep(self, result: object) -> Call[None] | None:
        """Take the function's result. Returns the call that stores it, if the caller should wait
        for one."""
        data = encode_value(result, self._scope.serializer)
        self._value = decode_value(data, self._scope.serializer)
        # A claim that was not confirmed may take effect late, after an invalidation.
        if self._claim is None or not self._claim.was_taken:
            return None
        storing = self._claim.fulfil(VALUE + data)
        return storing if self._breaker.admits(self._session) else None

    @contextlib.contextmanager
    def _computing(self) -> Iterator[None]:
        ours = (self._claim.content,) if self._claim else ()
        token = _own_claims.set(_own_claims.get() + ours)
        try:
            yield
        finally:
            # A task that is never finished is closed in the context of the garbage collector.
            with contextlib.suppress(ValueError):
                _own_claims.reset(token)

    def _tolerating_outages(self) -> AbstractContextManager[None]:
        return self._breaker.tolerating(self._session, self._scope, self._key)
