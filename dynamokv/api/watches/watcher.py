"""The watcher of one key: it waits until the key's state differs from what a caller has seen.

The watcher runs on the scheduler, which does the background work of a member or client. The
process's long poll reports the key's record after each change (``on_state``). A report need not be
news to a caller: it may repeat what the caller has seen, or be older. So each state has a
``StateMark``, and a caller passes the mark of the last state that it has got.

A ``Call`` is a generator that the scheduler runs. It yields a request to get the reply, or a number
to sleep for that many seconds. A record comes with its *seal*, a checksum that the caller needs to
write with the record's context.

Rules:
    - The caller, not the watcher, remembers the last state that it has got, the *seen* state. So a
      call that is cancelled or interrupted loses nothing.
    - A state from before the seen one is skipped. The watch can lag in this way, because the
      caller's read may have seen a write before a majority had it. But if the ring has lost the
      seen state, as after a start from older copies of its data, the earlier state is a change. A
      read of the key decides which of the two cases applies.
    - An expiry is not a write, and the ring does not report it, so a timer notices it. When the
      ring later frees the expired value, the key's context advances, but no second change is
      reported.
    - A timeout is reported as "no change" only while the ring keeps confirming the state. If the
      ring stays silent, the caller gets an error. A process that was paused has no recent
      confirmation, so it waits for the next confirmation, or for that error.
    - Values are decoded by the caller: its serializer never runs on the scheduler.
"""

from __future__ import annotations

import abc
from collections.abc import Callable
from math import inf
from typing import Any, Final

from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Call, Key, Scope
from dynamokv.api.plumbing.drivers import Future, settle
from dynamokv.api.plumbing.polls.keys import WatchedKeys
from dynamokv.api.plumbing.polls.subscriptions import (
    CHECK_SECONDS,
    SILENT_SECONDS,
    PollSubscription,
)
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.scheduler import Scheduler, Task
from dynamokv.api.receipts import Entry, Receipt
from dynamokv.causality.vector_clock import Context, Dot, covers, dominates
from dynamokv.errors import ClosedError, DynamoKVError, ReadFailed, UsageError
from dynamokv.records import record as records
from dynamokv.records.context import context_in, token_of
from dynamokv.types import Consistency
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import messages as m

RECHECK_SECONDS: Final = 0.1
"""The pause before the watcher checks again, in these cases:

- A read of an atomic key has failed.
- The key should have expired, but the member's clock has not reached that time yet. This pause
  starts at a tenth of the value, and grows (``_until``).
- The reported state is older than the one that the caller has seen.
- The ring's confirmation of the state is overdue.
"""

CHECK_LOSS_SECONDS: Final = 1.0
"""The longest wait for the read that decides whether the ring has lost a state, and the pause
before the next one."""

MAY_BE_LOST: Final = (
    "a majority of the key's owners has an earlier state than the seen one, and the others do not "
    "answer: read the key again, and wait with that entry"
)

NO_MAJORITY: Final = "no majority of the key's owners has confirmed the watch for {:.1f} s"


class StateMark(NamedTuple):
    """What tells the states of a key apart.

    Attributes:
        values: the number of its values; 0 if it does not exist.
        version: the version, if the key is atomic.
        context: the vector clock, if the key is ordinary.
        is_agreed: a majority of the owners is known to have had this state. That is not known if
            the state came from a read, and not from a watch.
        dots: the ids of the writes that made an ordinary key's versions. Empty in the mark of an
            entry that the caller has passed, because an entry does not have them.
    """

    values: int
    version: int = 0
    context: Context = {}  # noqa: RUF012
    is_agreed: bool = True
    dots: tuple[Dot, ...] = ()


class WatchedState(NamedTuple):
    """A state of a key. ``entry`` takes the default for a missing key, and returns the decoded
    entry. ``expires_ms`` is the wall clock time at which the next of its values expires; 0 for
    never.
    """

    mark: StateMark
    entry: Callable[[Any], Any]
    expires_ms: int


class Watcher(abc.ABC):
    """Follows one key from its first ``wait`` to ``close`` or an error. Any thread may call these
    two methods; all others run on the scheduler."""

    def __init__(self, scheduler: Scheduler, scope: Scope, key: Key) -> None:
        self.scheduler = scheduler
        self._scope = scope
        self._key = key
        self._name = scope.name(key)
        self._now = scope.clock.monotonic
        # For how many seconds after a confirmation a timeout may still mean "no change".
        self._silence_max = SILENT_SECONDS + scope.budget_ms / 1000
        self._keys: WatchedKeys | None = None  # the process's watches; None unless this one listens
        self._latest: tuple[bytes, bytes] | None = None  # the last reported record, and its seal
        self._subscription: PollSubscription | None = None
        self._callers: list[_WaitingCaller] = []

    @staticmethod
    @abc.abstractmethod
    def mark_of(entry: Any, name: bytes) -> StateMark:
        """The mark of an entry of this key. Raises ``UsageError`` for anything else."""

    @abc.abstractmethod
    def _state(self, record: bytes, seal: bytes) -> Call[WatchedState]:
        """The present state, given the latest record."""

    def wait(
        self, seen: StateMark | None, timeout: float | None, future: Future
    ) -> Callable[[], None]:
        """Give the future the next state, None after the timeout, or an error. Returns a function
        that gives up waiting."""
        caller = _WaitingCaller(future)
        caller.task = Task(self.scheduler, self._serve(caller, seen, timeout))
        self.scheduler.post(caller.task.start)
        return lambda: self.scheduler.post_if_open(lambda: caller.end(None))

    def close(self) -> None:
        """Stop following the key. Callers that wait get a ``ClosedError``."""
        self.scheduler.post_if_open(lambda: self.on_error(ClosedError("this watch was closed")))

    def on_state(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """Called when the long poll reports the key's record."""
        self._latest = (record, seal)
        self._subscription = subscription
        for caller in self._callers:
            caller.wake()

    def on_silence(self, seconds: float, why: str) -> None:
        """Called when the ring has confirmed nothing for these seconds. A silence of up to
        ``CHECK_SECONDS`` is ignored, because the first check may come right after the watch has
        begun.
        """
        if seconds > CHECK_SECONDS and seconds >= self._scope.budget_ms / 1000:
            self.on_error(ReadFailed(1, 0, [why] if why else [], NO_MAJORITY.format(seconds)))

    def on_error(self, error: DynamoKVError) -> None:
        """The watch has ended. Callers that wait get the error. The next wait begins to follow the
        key again, because the ring may have recovered by then."""
        if self._keys is not None:
            self._keys.unlisten(self._name, self)
        self._keys = self._latest = self._subscription = None
        for caller in self._callers:
            caller.end(error)

    def _serve(
        self, caller: _WaitingCaller, seen: StateMark | None, timeout: float | None
    ) -> Call[None]:
        deadline = inf if timeout is None else self._now() + timeout
        self._callers.append(caller)
        if self._keys is None:
            self._keys = WatchedKeys.of(self.scheduler, self._now)
            self._keys.listen(self._name, self)
        try:
            caller.end((yield from self._next_state(caller, seen, deadline)))
        except DynamoKVError as error:
            self.on_error(error)
        self._callers.remove(caller)

    def _next_state(
        self, caller: _WaitingCaller, seen: StateMark | None, deadline: float
    ) -> Call[WatchedState | None]:
        behind_since = inf  # since when the state has been earlier than the seen one
        while not caller.is_over:
            caller.has_news = False
            pause = inf
            if self._latest is not None and self._subscription is not None:
                # Take the time of the last confirmation first. While ``_state`` waits, a later
                # state may be reported and confirmed.
                holds_until = self._subscription.confirmed + self._silence_max
                state = yield from self._state(*self._latest)
                if seen is None:
                    return state
                if not _differs(state.mark, seen):
                    behind_since = inf
                    pause = self._until(state.expires_ms)
                elif not _is_earlier(state.mark, seen):
                    return state
                elif behind_since == inf:
                    behind_since = self._now()
                    yield RECHECK_SECONDS
                    continue
                # The state is still older than the seen one. It is a change if the key has no
                # record at all (its tombstone was collected), or if the ring has lost the seen
                # state.
                elif not state.mark.context or (yield from self._is_lost(seen, behind_since)):
                    return state
                else:
                    pause = CHECK_LOSS_SECONDS
                now = self._now()
                # The timeout means "no change" only while the last confirmation is recent enough.
                if deadline <= now <= holds_until:
                    return None
                pause = min(pause, deadline - now if now < deadline else RECHECK_SECONDS)
            if not caller.has_news:
                yield pause
        return None

    def _is_lost(self, seen: StateMark, since: float) -> Call[bool]:
        """Read the key, to learn whether the ring has lost the state that the caller has seen.
        Raises ``ReadFailed`` if such reads keep failing for as long as the store's timeout.
        """
        scope = self._scope
        # Any quorum overlaps a majority that has had the state. A read's result may be on a single
        # owner, so only all owners can show that it is lost.
        level = Consistency.QUORUM if seen.is_agreed else Consistency.ALL
        patience = scope.budget_ms / 1000
        reply = yield calls.get_request(scope, self._key, level, min(patience, CHECK_LOSS_SECONDS))
        if type(reply) is m.GetDone:
            return not dominates(records.context_of(reply.records[0]), seen.context)
        if self._now() >= since + patience:
            raise ReadFailed(1, 0, [str(error_of(reply))], MAY_BE_LOST)
        return False

    def _until(self, expires_ms: int) -> float:
        """Seconds until an expiry. If it is overdue, the pause before the next look, which grows
        with the delay, up to one second."""
        if not expires_ms:
            return inf
        left = (expires_ms - self._scope.clock.wall_ms()) / 1000
        return left if left > 0 else min(1.0, max(RECHECK_SECONDS / 10, -left))


class _WaitingCaller:
    """One call that waits."""

    task: Task

    def __init__(self, future: Future) -> None:
        self.has_news = self.is_over = False
        self._future = future

    def wake(self) -> None:
        self.has_news = True
        self.task.wake()

    def end(self, result: WatchedState | DynamoKVError | None) -> None:
        if not self.is_over:
            self.is_over = True
            settle(self._future, result)
            self.wake()


def _differs(mark: StateMark, seen: StateMark) -> bool:
    """Whether a state is a change. A key that was absent and still is has not changed. Nor has a
    key changed if its vector clock has merely advanced, while it gained no new version and lost no
    value.
    """
    if mark.dots and mark.values == seen.values and dominates(mark.context, seen.context):
        return bool(mark.values) and not all(covers(seen.context, dot) for dot in mark.dots)
    is_same = (mark.values, mark.version, mark.context) == (seen.values, seen.version, seen.context)
    return not is_same and bool(mark.values or seen.values)


def _is_earlier(mark: StateMark, seen: StateMark) -> bool:
    """Whether a state has only a part of the writes that the seen one has."""
    return mark.context != seen.context and dominates(seen.context, mark.context)


class KeyWatcher(Watcher):
    """The watcher of an ordinary key."""

    @staticmethod
    def mark_of(entry: Any, name: bytes) -> StateMark:
        """``Watcher.mark_of``."""
        if not isinstance(entry, Entry) or entry._name != name:
            raise UsageError(not_an_entry(entry, Entry))
        values = len(entry.values) if entry.exists else 0
        # A read needs at least one reply. ``_state`` gives the entries of a watch ``needed=0``.
        is_watched = not entry.receipt.needed
        return StateMark(values, context=context_in(entry.context), is_agreed=is_watched)

    def _state(self, record: bytes, seal: bytes) -> Call[WatchedState]:
        scope = self._scope
        wall_ms = scope.clock.wall_ms()
        alive = [it for it in records.newest_first(record) if it.alive(wall_ms)] if record else []
        # Under the resolver ``latest``, a key whose newest version is deleted or expired does not
        # exist (``is_shown_at``), even if older siblings are alive.
        values = len(alive) if alive and calls.is_shown_at(scope, record, wall_ms) else 0
        receipt = Receipt(context=token_of(record, seal), needed=0, replicas=())
        dots = tuple(records.dots_of(record)) if record else ()
        yield from ()  # a call without a request
        return WatchedState(
            StateMark(values, context=records.context_of(record), dots=dots),
            lambda default: calls.entry_of(scope, self._name, record, receipt, default, wall_ms)[0],
            min((it.expires_ms for it in alive if it.expires_ms), default=0),
        )


def not_an_entry(seen: object, kind: type) -> str:
    """The message for a ``seen`` that is not an entry of the watched key."""
    what = "an entry of another key" if isinstance(seen, kind) else type(seen).__name__
    return f"seen must be None, or the result of read(), wait() or watch() for this key, not {what}"
