"""What any call does when a transaction holds its key: it waits, and if that takes too long, it
finishes or aborts that transaction itself.

While a transaction commits, it holds (locks) each of its keys by storing an *intent* there, with
the old and the new value. To *release* a key is to apply or undo its intent. The transaction's
process may die in between, so waiting alone could last forever. Therefore the intent of one key,
the *primary*, records whether the transaction has committed. Any caller can read it there, and
release the key accordingly. This is the design of Percolator (Peng and Dabek, 2010).

The methods are generators for a driver (``drivers.py``). They yield a request and receive its
reply, or yield the seconds of a pause.

Rules:
    - Only the primary's intent says whether a transaction has committed. The primary is released
      last. So if a key has an intent and the primary no longer does, that intent belongs to an
      aborted attempt.
    - The member that coordinates the requests for the primary aborts a transaction that is
      undecided for too long. So a caller that dies or freezes blocks its keys for a bounded time.
    - The coordinator judges by its wall clock, which a test may have stopped. So a process that has
      itself watched an intent for the transaction's ``patience_ms`` demands the abort, whatever
      that clock says. An abort is always safe: it has no effect after the commit, and prevents a
      later one.
    - A read waits for one transaction at most. If it then finds the intent of a second transaction,
      it returns the old value from that intent. The key had that value between the two
      transactions.
    - A rate limit refuses only the first request of a transaction, and later requests wait until
      the limit allows them. Otherwise each retry of the transaction would use up the limit with its
      first reads, and never reach its commit.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any, Final
from weakref import WeakKeyDictionary

from dynamokv import errors
from dynamokv.api.plumbing.atomic_batch import Answer, Options, all_done, answer_of, ask_all
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.ports import Clock
from dynamokv.records.intents import Release, WriteIntent, intent_in
from dynamokv.util.backoff import Backoff
from dynamokv.wire.messages.atomic import Action, AtomicDone
from dynamokv.wire.messages.causes import Cause

PAUSE_SECONDS_MIN: Final = 0.004
PAUSE_SECONDS_MAX: Final = 0.05
"""The pause between two checks of a held key doubles from the minimum up to this maximum."""

HELP_SECONDS: Final = 0.1
"""Once an intent is this old, a waiting caller looks up its outcome at the primary."""

REQUEST_SECONDS_MIN: Final = 0.5
"""The least timeout of a request, even just before the call's deadline. With less, the request
would time out, and its error would blame healthy owners."""

SEEN_MAX: Final = 1024
"""The most entries of one table in ``_seen``. A full table is emptied."""


_seen: Final[WeakKeyDictionary[Clock, dict[bytes, float]]] = WeakKeyDictionary()
"""When this process first met each attempt of a transaction, by the attempt's id. So several calls
with short timeouts can together wait long enough to abort the attempt. There is a table for each
clock, because each simulated process has its own."""


def is_held(error: errors.DynamoKVError) -> bool:
    """Whether a request has failed because a transaction holds its key."""
    return bool(error.cause & Cause.HELD)


class HeldKeys:
    """The requests of one call for keys that may be held. Keys are given by their storage names.

    Args:
        ask: ``atomic_request.ask``, which uses this class in turn.
        until: the deadline, on the monotonic clock.

    Attributes:
        waits_for_rate: if True, only the first request can raise ``RateLimited`` at once, and later
            requests wait for the rate limit. If False, any request can raise it.
        too_late: the text of the error at the deadline. A caller that knows the cause replaces it.
    """

    waits_for_rate = True
    too_late = "the timeout has passed, and nothing was written: pass a longer timeout"

    def __init__(self, ask: Callable[..., Call[AtomicDone]], scope: Scope, until: float) -> None:
        self.scope = scope.of_all_buckets()
        self._ask = ask
        self.until = until
        self.now = scope.clock.monotonic
        self._is_admitted = False  # a request has passed the rate limit, so later ones wait for it
        self._refusal: errors.RateLimited | None = None

    def send(
        self, name: bytes, action: Action, *options: Any, token: bytes = b"", waits: bool = False
    ) -> Call[AtomicDone]:
        """One request. ``options`` are the arguments of ``ask`` after the action. If a transaction
        holds the key, the request fails at once, unless ``waits`` is set."""
        while (left := self.until - self.now()) > 0:
            request = self._ask(
                self.scope, name, _rounded(left), action, *options, token=token, waits=waits
            )
            try:
                done = yield from request
            except errors.RateLimited as error:
                if not (self._is_admitted and self.waits_for_rate) or error.retry_after >= left:
                    raise
                self._refusal = error
                yield error.retry_after
            else:
                self._is_admitted = True
                return done
        raise self._refusal or errors.Overloaded(self.too_late)

    def send_all(self, calls: dict[bytes, Options], action: Action) -> Call[list[Answer]]:
        """``send`` for several keys. Returns the outcome or the error of each."""
        answers: dict[bytes, Answer] = {}
        if len(calls) > 1 and (left := self.until - self.now()) > 0:
            found = yield from ask_all(
                self._ask, self.scope, calls, action, _rounded(left), waits=False
            )
            answers = dict(zip(calls, found, strict=True))
            self._is_admitted |= AtomicDone in map(type, found)
        # Keys without an answer, or refused by a rate limit, go through ``send``. It waits for the
        # rate limit, and raises the right error at the deadline.
        rest = [it for it in calls if it not in answers or type(answers[it]) is errors.RateLimited]
        each = [answer_of(self.send(name, action, *calls[name])) for name in rest]
        answers.update(zip(rest, (yield from together(each)), strict=True))
        return [*answers.values()]

    def release_all(self, names: list[bytes], id: bytes, how: Release) -> Call[None]:
        """``release`` for several keys. Raises the first error."""
        # The options are a content, an expected version and a ``ttl_ms``. A release puts the
        # intent's id and ``how`` in the first two.
        calls = dict.fromkeys(names, (id, how.value, 0))
        all_done((yield from self.send_all(calls, Action.RELEASE)))

    def release(self, name: bytes, id: bytes, how: Release) -> Call[AtomicDone]:
        """End the intent with this id, if the key still has it. Only with ``UNDO_IF_LATE`` does
        the answer have what the key holds afterwards. No intent has the empty id, so such a release
        with ``b""`` only fetches that."""
        return self.send(name, Action.RELEASE, id, how.value)

    def finish(self, primary: WriteIntent) -> Call[None]:
        """Apply all intents of a committed transaction."""
        yield from self.release_all(primary.others, primary.id, Release.APPLY)
        yield from self.release(primary.primary, primary.id, Release.APPLY)

    def reserve(self, name: bytes, id: bytes, patience_ms: int) -> Call[AtomicDone]:
        """Read a key, and keep it from changing until the attempt with this id holds or releases
        it. Without such a reservation, some other write of a busy key would always come between the
        transaction's read and its lock."""
        # The reservation is an intent without a new value, and the key is its own primary.
        intent = WriteIntent(id, name, [], patience_ms)
        yield from self.send(name, Action.HOLD, intent.encode(), waits=True)
        found = yield from self.release(name, b"", Release.UNDO_IF_LATE)
        held = intent_in(found.content)
        return found if held is None else _state_before(held, found.version)

    def wait_for(self, name: bytes, *, until_free: bool) -> Call[AtomicDone]:
        """Wait for the transaction that holds a key, and return a state that the key has had during
        this call. With ``until_free``, wait until no transaction at all holds the key, and return
        its latest state. Raises ``Overloaded`` at the deadline."""
        backoff = Backoff(PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX)
        awaited_id = b""  # of the attempt that this call waits for
        since = 0.0  # when this process first met that attempt
        cause = ""
        while (left := self.until - self.now()) > 0:
            # Seeded by the clock, so that a run in virtual time can be repeated.
            yield min(backoff.take() * (0.5 + Random(self.now()).random()), left)
            try:
                # No intent has the empty id, so this only fetches what the key holds.
                found = yield from self.release(name, b"", Release.UNDO_IF_LATE)
                if (intent := intent_in(found.content)) is None:
                    return found
                if intent.id != awaited_id:
                    if awaited_id and not until_free:
                        return _state_before(intent, found.version)
                    awaited_id = intent.id
                    since = _first_seen(self.scope.clock, awaited_id)
                age = (self.scope.clock.wall_ms() - intent.began_ms) / 1000
                if max(age, self.now() - since) > HELP_SECONDS:
                    yield from self._resolve(name, intent, since)
            except errors.QuorumError:
                cause = ", and the owners of one of its keys do not answer"
            except errors.Overloaded:
                continue
        raise errors.Overloaded(
            f"a transaction holds the key{cause}, so nothing was changed: try again, or pass a "
            "longer timeout"
        )

    def _resolve(self, name: bytes, intent: WriteIntent, since: float) -> Call[None]:
        """Apply or undo an intent, if its transaction has committed or aborted. Abort the
        transaction if it is overdue. This process first saw the intent at ``since``."""
        # The primary's coordinator aborts the transaction if it is late. In any case, the answer
        # has what the primary holds afterwards.
        found = yield from self.release(intent.primary, intent.id, Release.UNDO_IF_LATE)
        primary = intent_in(found.content)
        if primary is None or primary.id != intent.id:
            yield from self.release(name, intent.id, Release.UNDO)
        elif primary.is_committed and name == primary.primary:
            yield from self.finish(primary)
        elif primary.is_committed:
            yield from self.release(name, intent.id, Release.APPLY)
        elif (self.now() - since) * 1000 > primary.patience_ms:
            yield from self.release(intent.primary, intent.id, Release.UNDO)


def _rounded(seconds: float) -> float:
    """The timeout of a request. It is rounded, because only requests with equal timeouts can share
    a message."""
    return max(round(seconds, 0 if seconds > 4 else 1), REQUEST_SECONDS_MIN)


def _first_seen(clock: Clock, id: bytes) -> float:
    """When this process first met an intent of this attempt, on the monotonic clock."""
    seen = _seen.setdefault(clock, {})
    if len(seen) >= SEEN_MAX and id not in seen:
        seen.clear()
    return seen.setdefault(id, clock.monotonic())


def _state_before(intent: WriteIntent, version: int) -> AtomicDone:
    """The answer that a read would have had just before this intent was stored."""
    exists = bool(intent.old)
    return AtomicDone(
        id=0,
        applied=exists,
        version=version if exists else 0,
        content=intent.old,
        expires_ms=intent.old_expires_ms,
    )
