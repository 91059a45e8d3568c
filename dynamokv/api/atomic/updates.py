"""``update`` and ``pop`` of atomic keys: read, then write if the version is still the same.

Only one of several concurrent attempts could win. So the callers of one key in a process queue up,
and take *turns* (``plumbing/turns.py``). A caller may skip its read, and start from the value that
the caller before it has written. A turn also ends if the call's generator is closed, as it is after
a cancellation.

Rules:
    - One deadline covers the wait for a turn, all attempts, and the backoff between them. The
      default timeout begins again whenever a caller ahead is served, so a long queue alone makes no
      call time out.
    - A request that an overloaded member refuses is repeated, because these very callers may have
      caused the load.
    - No write is begun just before the deadline. It would time out as ``Indeterminate``, and leave
      its caller unsure whether it took effect. In a long queue, the same would happen to each
      further caller.
    - Callers that start from each other's writes leave no gap in which another process could read
      and write. So they pause after ``STREAK_MAX`` writes.
    - Each attempt gets a fresh copy of the stored value or of the default, because the function may
      change its argument.
    - The write keeps the stored fields that the bucket's class lacks (``typed/revisions.py``).
"""

from __future__ import annotations

from collections.abc import Callable
from inspect import iscoroutine
from random import Random
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.own_writes import OwnWrites
from dynamokv.api.plumbing import updates
from dynamokv.api.plumbing.calls import Call, Key, Scope, milliseconds
from dynamokv.api.plumbing.markers import changeable, refuse_lost_class
from dynamokv.api.plumbing.replies import is_shed
from dynamokv.api.plumbing.single_use import refuse_single_use
from dynamokv.api.plumbing.turns import TURN_SECONDS, Seen, Turn, next_number
from dynamokv.api.serializers.values import PLAIN, TypedSerializer
from dynamokv.api.typed.revisions import revised
from dynamokv.util.durations import Duration
from dynamokv.wire.messages.atomic import Action, AtomicDone

STREAK_MAX: Final = 32
PAUSE_IN_WRITES: Final = 3
"""After ``STREAK_MAX`` writes in a row, the callers pause for as long as this many writes take.
Another process needs the time of two writes for its read and its write. The pauses lower the rate
of updates by about a tenth."""

BACKOFF_SECONDS_MIN: Final = 0.001
BACKOFF_SECONDS_MAX: Final = 0.05
"""After a lost attempt, a caller pauses for a random time up to a limit, which lies between these
two values. The limit starts at the duration of the write, and doubles after each of the first three
lost attempts. The default timeout leaves room for a hundred attempts and more."""

BUDGET_STEPS: Final = 50
"""A request's timeout is the time that its call has left, rounded up to a multiple of 1/50 of the
call's timeout. Rounding helps, because only requests with equal timeouts can share a message. The
price is that a request without an answer may end late, by up to 2 % of the timeout."""

RESERVE_SECONDS_MAX: Final = 0.25
"""No request is begun in the *reserve*, the last tenth of the timeout. The reserve is at most this
long."""


type Change = Callable[[bytes], tuple[bytes | None, Any]]
"""Takes the content of a key, which is empty if it has no value. Returns the content to write, and
the result of the call. Empty content deletes the key, and None writes nothing."""


def update(
    session: object,
    scope: Scope,
    key: Key,
    fn: Callable[[Any], Any],
    default: Any,
    ttl: Duration | None,
    timeout: Duration | None,
    renew: bool = False,
    must_exist: bool = False,
) -> Call[Any]:
    """Replace the value by ``fn(value)``, and return that. An existing value keeps its expiry,
    unless ``renew`` is set."""
    if not callable(fn):
        raise errors.UsageError(f"fn of update() must be a function, not {errors.repr_of(fn)}")
    refuse_single_use("update", fn)
    if type(default) not in PLAIN:
        refuse_lost_class(default, scope.serializer)
    is_typed = type(scope.serializer) is TypedSerializer
    guard = OwnWrites(session, scope, key)

    def value_of(content: bytes) -> Any:
        """A fresh copy of the stored value, or of the default."""
        return calls.decode(scope, content) if content else changeable(default, scope.serializer)

    def change(content: bytes) -> tuple[bytes, Any]:
        if must_exist and not content:
            raise KeyError(key)
        found = value_of(content)
        unknown = calls.unknown_of(scope, content, found) if is_typed else None
        # ``apply`` returns the argument and the result of ``fn``. It raises if ``fn`` itself writes
        # this key in more than one attempt, because every attempt would lose to that write.
        found, value = guard.apply(fn, found, default, exists=bool(content))
        # ``PLAIN`` types are immutable, so the function cannot have changed them in place.
        if value is None and type(found) not in PLAIN:
            before = updates.encoded(value_of(content), scope.serializer)
            updates.refuse_change_in_place(found, before, scope.serializer)
        elif type(value) not in PLAIN and iscoroutine(value):
            value.close()
            raise errors.UsageError(
                "update() does not await its function, so nothing was written. For async code, "
                "read() the key, and call compare_and_set() with the .version of that read"
            )
        return calls.encode(scope, revised(value, unknown) if unknown else value), value

    ttl_ms = scope.ttl_ms if ttl is None else milliseconds("ttl", ttl)
    return Attempts(session, scope, key, timeout).run(change, ttl_ms, keeps_expiry=not renew)


def pop(
    session: object, scope: Scope, key: Key, default: Any, timeout: Duration | None
) -> Call[Any]:
    """Delete the value, and return it."""

    def change(content: bytes) -> tuple[bytes | None, Any]:
        return (b"", calls.decode(scope, content)) if content else (None, default)

    return Attempts(session, scope, key, timeout).run(change, ttl_ms=0)


class Attempts:
    """The attempts of one call. ``session`` only identifies the member or client: callers share a
    queue if they have the same session and the same key."""

    def __init__(self, session: object, scope: Scope, key: Key, timeout: Duration | None) -> None:
        self._scope = scope
        self._key = key
        self._timeout = timeout
        self._now = scope.clock.monotonic
        self._seconds = seconds = scope.budget_of(timeout) / 1000
        self._deadline = self._now() + seconds
        self._reserve = min(seconds / 10, RESERVE_SECONDS_MAX)
        self._lost = 0  # attempts whose write has lost to another writer
        self._queue = session, scope.name(key)

    def run(self, change: Change, ttl_ms: int, keeps_expiry: bool = True) -> Call[Any]:
        """Read, apply ``change``, and write, until no other write comes in between. Returns the
        result of the last ``change``."""
        # Created here, because a generator that never starts does not run its ``finally``.
        turn = Turn(*self._queue, self._now)
        try:
            seen = None
            # ``enter`` joins the queue, and returns whether it was empty.
            if not turn.enter():
                seen = yield from self._wait_for_turn(turn)
            while True:
                if seen is not None:  # an earlier caller's state saves the read
                    version = seen.version
                    old_content = seen.content
                    streak = seen.streak
                else:
                    number = next_number()
                    done = yield from self._ask(Action.READ)
                    version = done.version
                    old_content = done.content
                    streak = 0
                    # Offer this state to the waiting callers. Each uses it only if ``number`` shows
                    # that the request was sent after its own call began.
                    turn.pass_on(number, version, old_content, seconds=0.0, streak=streak)
                content, result = change(old_content)
                if content is None:
                    return result
                number = next_number()
                began = self._now()
                turn.forget()  # withdraws the offered state, which this write outdates
                done = yield from self._ask(Action.WRITE, content, version, ttl_ms, keeps_expiry)
                seconds = self._now() - began
                if done.applied:
                    version = done.version if content else 0
                    turn.pass_on(number, version, content, seconds, streak + 1)
                    return result
                yield self._backoff(seconds)
                seen = None
        finally:
            turn.leave()

    def _ask(self, action: Action, *options: Any) -> Call[AtomicDone]:
        """Send a request. While time is left, repeat it whenever it is refused because of overload.
        The ``options`` of a write are its content, the expected version, ``ttl_ms`` and
        ``keeps_expiry``."""
        while True:
            budget = self._budget()
            try:
                return (yield from calls.ask(self._scope, self._key, budget, action, *options))
            except errors.Overloaded as error:
                spare = self._deadline - self._now() - self._reserve
                if not is_shed(error) or spare <= BACKOFF_SECONDS_MAX:
                    raise
            yield BACKOFF_SECONDS_MAX

    def _wait_for_turn(self, turn: Turn) -> Call[Seen | None]:
        """Wait for this caller's turn. Returns the state of the key that an earlier caller has
        passed on, or None if this caller has to read the key itself."""
        is_renewed = self._timeout is None

        def follow_queue() -> None:
            """The default timeout begins again whenever a caller ahead is served."""
            if is_renewed:
                self._deadline = max(self._deadline, turn.answered_at + self._seconds)

        def capped(seconds: float) -> float:
            follow_queue()
            return self._capped(seconds)

        yield from turn.wait(TURN_SECONDS, capped, is_renewed=is_renewed)
        follow_queue()
        seen = turn.seen
        if seen is not None and seen.streak >= STREAK_MAX:
            yield self._capped(min(PAUSE_IN_WRITES * seen.seconds, TURN_SECONDS / 2))
            return None
        return seen

    def _budget(self) -> Duration | None:
        """The timeout of the next request: the time that is left, rounded up to a step."""
        spent_steps = int((1 - self._left() / self._seconds) * BUDGET_STEPS)
        return self._seconds * (1 - spent_steps / BUDGET_STEPS) if spent_steps else self._timeout

    def _left(self) -> float:
        """Seconds until the deadline. Raises ``Overloaded`` if they are too few for a request."""
        left = self._deadline - self._now()
        if left <= self._reserve:
            raise errors.Overloaded(
                f"the timeout of {self._seconds:g} s passed before the key could "
                f"be changed ({self._lost} attempts lost to other writers): nothing was written. "
                "Pass a longer timeout, make the function quicker, or use incr() for a counter"
            )
        return left

    def _capped(self, seconds: float) -> float:
        """Shorten a wait so that it ends at the latest in the middle of the reserve, the last part
        of the timeout."""
        return min(seconds, self._left() - self._reserve / 2)

    def _backoff(self, write_seconds: float) -> float:
        longest = max(write_seconds, BACKOFF_SECONDS_MIN) * 2 ** min(self._lost, 3)
        self._lost += 1
        # Seeded by the clock, so that a run in virtual time can be repeated.
        return self._capped(Random(self._now()).random() * min(longest, BACKOFF_SECONDS_MAX))
