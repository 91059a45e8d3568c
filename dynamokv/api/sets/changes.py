"""The writes of sets: ``add``, ``discard`` and ``delete``. An add wins over a concurrent discard.

A set is one value of an ordinary key, so a change has to read the set, and write all of it::

    wait for its turn -> read and merge the siblings -> put the result with the read's context

If 100 tasks did that at once, they would leave 100 siblings, each a whole set. So the changes that
one handle (a member or client object) makes to one key take turns. The caller whose turn it is also
includes the waiting changes in its put (group commit). Such a put is a *shared* write.

A set keeps its items under the random ids of their adds, and also lists the ids of its ``recent``
adds. By those ids, a caller can find out whether a put without an answer was applied.

The methods that return a ``Call`` are generators for a driver. They yield a request and receive its
reply, or yield the seconds of a pause.

Rules:
    - A change is written even if the read shows its result already, as for the add of an item that
      is there. That result may come from a write that only one replica has, and an add has to win
      over a concurrent discard.
    - An empty set is written as a value that has expired, not as a tombstone. A tombstone cannot
      say which adds its writer had seen, so a concurrent add would bring all items back.
    - One deadline covers the whole change, and is at most ``CHANGE_MS_MAX`` away. A slower change
      could write back items that were removed meanwhile, after the ring has forgotten their
      removal.
    - If a shared write fails or its caller is cancelled, the next caller reads the set, and looks
      for the id of the write's add. The request is sent again only if that id is missing, and later
      adds cannot have pushed it off the list of recent ids. A caller that gives up on a shared
      write raises ``Indeterminate``.
    - Two callers may send the same write, if the first was so slow that it lost its turn. If the
      request of one caller is refused, that caller waits for the answer to the other's request.

At ``SLOPPY_QUORUM`` and ``ANY``:
    - An add goes ahead even if its read fails. It then writes a sibling that has seen no other add,
      and so removes no items.
    - A read that no owner has answered may show only a part of the set. A delete is then refused,
      and so is the discard of an item that it does not show: the owners would bring the item back.
    - A write without an answer is sent again. Both copies have the same add id, so a merge counts
      them as one add. There is one exception: the set may have forgotten that id by the time the
      copies are merged. An item that was discarded after the first copy then comes back.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection
from math import ceil
from typing import Any, Final, Self

from dynamokv import errors, limits
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Call, Key, Level, Scope
from dynamokv.api.plumbing.replies import error_of, receipt_in
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.turns import TURN_SECONDS, Turn
from dynamokv.api.sets import stored
from dynamokv.api.sets.calls import SET_BYTES_MAX, encode_items, items_of, set_of
from dynamokv.api.sets.matching import forms_of
from dynamokv.causality.add_wins_set import RECENT_ADDS_MAX, SetState
from dynamokv.records.context import NOTHING_SEEN, token_of
from dynamokv.records.record import LONG_AGO_MS
from dynamokv.util import forks
from dynamokv.util.classes import NamedTuple
from dynamokv.util.durations import Duration
from dynamokv.wire import messages as m

CHANGE_MS_MAX: Final = round(limits.TOMBSTONE_GRACE_SECONDS * 1000)
"""The longest timeout of a change: the time for which a ring remembers a delete by default."""

BUDGET_STEPS: Final = 50
"""A request gets the time that is left of its change's timeout, rounded up to a multiple of 1/50 of
that timeout. Rounding helps because only requests with equal timeouts can share a message.
"""

POLL_SECONDS: Final = 0.005
"""The pause while a change polls. It polls for another caller's answer to a shared write. After a
write was refused for too many siblings, it also polls until a read shows these siblings.
"""

RETRIES_MAX: Final = 4
"""How often a write at ``SLOPPY_QUORUM`` or ``ANY`` is sent again. That is enough even if three
owners and a fallback member fail in turn as its coordinator. Each attempt may leave a sibling.
"""

_TOO_SLOW: Final = (
    f"a change of a set may take at most {CHANGE_MS_MAX // 1000} s, or it could bring back items "
    "whose removal the ring has forgotten: pass a shorter timeout"
)

_IN_DOUBT: Final = (
    "the change is part of a write that got no answer, and the set does not show whether that "
    "write was applied"
)

_NEEDS_OWNER: Final = (
    "no owner of the set that this level asks is reachable, and items that only the owners hold "
    "cannot be removed: retry when an owner is back, or discard only items that get() returns"
)

_UNAVAILABLE: Final = (m.FailedCode.UNAVAILABLE, m.FailedCode.NO_COPY)
_NOT_APPLIED: Final = (*_UNAVAILABLE, m.FailedCode.OVERLOADED, m.FailedCode.RATE_LIMITED)
_NOT_READ: Final = (*_UNAVAILABLE, m.FailedCode.READ_FAILED)

_sharing_lock = threading.RLock()
"""Held while changes become part of a write. It is reentrant, because a signal handler may change a
set while its thread holds the lock.
"""


@forks.in_child
def _forget_parent() -> None:
    global _sharing_lock
    _sharing_lock = threading.RLock()


class _SetRead(NamedTuple):
    """The read that a change builds on. ``has_owner``: an owner of the key has answered it."""

    record: bytes
    context: bytes
    has_owner: bool


_UNREAD: Final = _SetRead(b"", NOTHING_SEEN, has_owner=False)


class _Put:
    """The put of one or more changes. Each of their callers may send it.

    Attributes:
        recent: the id of its add and those of the adds before it; empty if it adds nothing.
        uncertain: the number of times that it was sent without a definite refusal.
        senders: the changes whose callers wait for an answer to it.
        is_done: it was acknowledged.
        is_refused: it was not applied, because the key has too many siblings.
    """

    def __init__(self, request: m.PutRequest, recent: list[bytes]) -> None:
        self.request = request
        self.recent = recent
        self.uncertain = 0
        self.senders: set[SetChange] = set()
        self.is_done = self.is_refused = False


class _Turn(Turn):
    """The place of a change in the queue of its key."""

    __slots__ = ("change",)

    def __init__(self, connection: object, name: bytes, change: SetChange) -> None:
        super().__init__(connection, name)
        self.change = change

    def others(self) -> list[SetChange]:
        """The other changes in the queue."""
        return [it.change for it in self._queue[:] if isinstance(it, _Turn) and it is not self]

    def dismiss_written(self) -> None:
        """End the waits of the changes that a write has included."""
        for it in self._queue[:]:
            if isinstance(it, _Turn) and it.change.is_written:
                it.dismiss()


class SetChange:
    """One ``add``, ``discard`` or ``delete``, with checked arguments. Run it inside ``with``.

    Args:
        added: the items to add.
        removed: the items to remove; None for all.
    """

    def __init__(
        self,
        scope: Scope,
        key: Key,
        added: Collection[Any],
        removed: Collection[Any] | None,
        ttl: Duration | None,
        consistency: Level | None,
        timeout: Duration | None,
    ) -> None:
        self._scope = scope
        self._name = scope.name(key)
        self._options = calls.writing(scope, ttl, consistency, timeout=timeout)
        if self._options.budget_ms > CHANGE_MS_MAX:
            if timeout is not None:
                raise errors.UsageError(_TOO_SLOW)
            self._options = self._options._replace(budget_ms=CHANGE_MS_MAX)
        # In a rolling upgrade, an item may be stored without a detail such as its time zone.
        self._added = encode_items(added, scope.serializer, scope.catalogs.is_upgrading)
        # Checked like added items, or ``discard(key, generator)`` would silently remove nothing.
        self._removed = (
            None
            if removed is None
            else encode_items(removed, scope.serializer, scope.catalogs.is_upgrading)
        )
        self._deadline: float | None = None
        self._put: _Put | None = None
        # ``_was_shared``: a write has included both this change and another caller's.
        self._was_shared = self._has_ended = False
        self._retries = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        """End the call, so that no later write includes it. An error must not say that nothing was
        written if another caller, or an earlier attempt, may have sent this change."""
        with _sharing_lock:
            self._has_ended = True
        if (self._was_shared or self._retries) and isinstance(error, errors.DynamoKVError):
            detail = f"the change is part of a write that may take effect; its call ended: {error}"
            # Here and below, ``1, 0, ()`` means: one reply needed, none got, no replica to name.
            if isinstance(error, errors.ClosedError):
                raise errors.ClosedDuringWrite(1, 0, (), detail) from error
            if not isinstance(error, errors.Indeterminate):
                raise errors.Indeterminate(1, 0, (), detail) from error

    def in_turn(self, session: Access) -> Call[None]:
        """``run``, after the earlier changes of this key through the same connection, or as a part
        of their write."""
        turn = _Turn(session.connection, self._name, self)
        try:
            if not turn.enter():
                # A caller ahead loses its turn after ``TURN_SECONDS``.
                yield from turn.wait(
                    TURN_SECONDS, capped=lambda seconds: min(seconds, self._seconds_left() / 2)
                )
            if not self.is_written:
                yield from self.run(turn.others)
                if self._was_shared:
                    turn.dismiss_written()
        finally:
            turn.leave()

    def run(self, waiting: Callable[[], list[SetChange]] = list) -> Call[None]:
        """Read the set, and write it with this change. If the write is refused because the key has
        too many siblings, read again, so that the next write has seen these siblings and replaces
        them. ``waiting`` returns other changes of the key, which the write may include.
        """
        if not self._added and self._removed is not None and not self._removed:
            return
        while not self.is_written:
            put = self._put
            if put is None or put.is_refused:
                # Collect the waiting changes before the read. The read then sees every write that
                # was acknowledged before any of these changes began.
                others = waiting()
                read = yield from self._read(is_optional=bool(self._added))
                if read.has_owner and not read.record and not self._added:
                    return  # the key has no record, so there is nothing to remove
                if put is not None and not read.record:
                    # The put was refused, and the read shows no siblings that a new put could
                    # replace. Wait for another caller's write to replace them.
                    yield min(limits.QUEUE_SECONDS, self._seconds_left())
                elif put is not None and [read.context] == put.request.contexts:
                    # The read shows nothing new: the siblings that caused the refusal are not
                    # durable yet, and reads show only durable ones.
                    yield min(POLL_SECONDS, self._seconds_left())
                self._prepare(read, others)
                continue
            if put.uncertain and put.recent:
                self._avoid_second_add(put, (yield from self._read(is_optional=True)))
            yield from self._send(put)

    def _read(self, *, is_optional: bool) -> Call[_SetRead]:
        """Read the key. At a sloppy level, an optional read that fails returns ``_UNREAD``."""
        reply = yield m.GetRequest(
            id=0,  # ``id`` and ``version`` are filled in when the request is sent
            version=0,
            budget_ms=self._budget_ms(),
            level=self._options.level,
            sealed=True,  # also return the checksum that makes the context valid for a put
            names=[self._name],
        )
        if type(reply) is m.GetDone:
            record = reply.records[0]
            return _SetRead(record, token_of(record, reply.seals[0]), reply.has_owner)
        if is_optional and self._options.sloppy and reply.code in _NOT_READ and self._has_time():
            return _UNREAD
        raise error_of(reply)

    def _avoid_second_add(self, put: _Put, read: _SetRead) -> None:
        """Make sure that a put whose outcome is unknown does not add its items a second time."""
        found = _set_to_change(self._scope, read.record)
        ids = put.recent
        recent = found.state.recent
        if put.is_done or put.is_refused or not ids:
            return  # another caller has learnt more meanwhile
        # ``ids[0]`` is the id of the put's own add. If the set knows it, the put was applied.
        if ids[0] in recent or ids[0] in found.state.adds:
            # The put may have reached only one replica. So write the set again as it was just read,
            # without a new add.
            put.request = self._new_put(found, read.context, []).request
            put.recent = []
        elif self._options.sloppy:
            # Sending the add again is safe. The call has not returned, so every discard so far is
            # concurrent with it, and the add may win.
            return
        # The id is missing. But if ``recent`` is full, later adds may have pushed the id off that
        # list. They cannot have done so if all ids in the list, except the last, are older than the
        # put.
        elif len(recent) == RECENT_ADDS_MAX and not {*recent[:-1]} <= {*ids}:
            raise errors.Indeterminate(1, 0, (), _IN_DOUBT)

    def _send(self, put: _Put) -> Call[None]:
        """Send the put. If it is refused while another attempt may have applied it, wait for the
        answers that other callers get. Raises ``Indeterminate`` if those do not settle it."""
        try:
            put.senders.add(self)
            yield from self._attempt(put)
        except errors.Indeterminate as error:
            if not self._may_retry(error):
                raise
            self._retries += 1
            return
        finally:
            put.senders.discard(self)
        while put.senders and not (put.is_refused or put.is_done):
            yield min(POLL_SECONDS, self._seconds_left())
        if not (put.is_refused or put.is_done):
            raise errors.Indeterminate(1, 0, (), _IN_DOUBT)

    def _may_retry(self, error: errors.Indeterminate) -> bool:
        is_lasting = error.no_room or isinstance(error, errors.ClosedError)
        has_attempts = self._options.sloppy and self._retries < RETRIES_MAX
        return has_attempts and not is_lasting and self._has_time()

    def _attempt(self, put: _Put) -> Call[None]:
        """Make one attempt, and note its outcome in ``put``. A refusal for too many siblings counts
        only if no other attempt may have been applied."""
        request = put.request._replace(budget_ms=self._budget_ms())
        with _sharing_lock:
            if put.is_done or put.is_refused:
                return
            put.uncertain += 1
        reply = yield request
        is_refused = type(reply) is m.PutDone and reply.errors == [m.PutError.SIBLINGS]
        with _sharing_lock:
            if is_refused or (type(reply) is m.Failed and reply.code in _NOT_APPLIED):
                put.uncertain -= 1
            put.is_refused = is_refused and not put.uncertain
        if not is_refused:
            receipt_in(reply, duration=0.0, request=request)  # raises for a failure
            put.is_done = True

    @property
    def is_written(self) -> bool:
        """Whether a write that includes this change was acknowledged."""
        return self._put is not None and self._put.is_done

    @property
    def _needs_write(self) -> bool:
        put = self._put
        return not self._has_ended and (put is None or (put.is_refused and not put.is_done))

    def _prepare(self, read: _SetRead, others: list[SetChange]) -> None:
        """Build the put for this change, and include as many of the ``others`` as possible. If the
        set would become too large, try again with half as many changes.
        """
        # A delete (``_removed`` is None) has to succeed even if the set cannot be decoded.
        record = read.record if self._removed is not None else stored.without_malformed(read.record)
        found = _set_to_change(self._scope, record)
        context = read.context
        changes = [self, *filter(self._can_include, others)]
        if not read.has_owner:
            shown = items_of(found.state, self._scope.serializer)
            # No owner has answered, so a change can remove only items that the read shows. The
            # other changes are left out. Each makes its own read later, and may fail by itself.
            changes = [change for change in changes if change._removes_only(shown)]
            if self._needs_write and self not in changes:
                raise errors.Unavailable(1, 0, (), _NEEDS_OWNER)
        while self in changes and self._needs_write:
            changes = [change for change in changes if change._needs_write]
            try:
                put = self._new_put(found, context, changes)
            except errors.ValueTooLarge:
                if len(changes) == 1:
                    raise
                del changes[len(changes) // 2 :]
                continue
            with _sharing_lock:
                if all(change._needs_write for change in changes):
                    for change in changes:
                        change._put = put
                        change._was_shared |= len(changes) > 1

    def _removes_only(self, items: set[Any]) -> bool:
        """Whether every item that this change removes is among ``items``. False for a delete."""
        return self._removed is not None and items.issuperset(self._removed)

    def _can_include(self, other: SetChange) -> bool:
        ours = self._options
        theirs = other._options
        is_alike = (ours.ttl_ms, ours.level) == (theirs.ttl_ms, theirs.level)
        return is_alike and self._scope.serializer is other._scope.serializer

    def _new_put(self, found: stored.StoredSet, context: bytes, changes: list[SetChange]) -> _Put:
        """The put that replaces the set ``found`` by the set with these changes."""
        after = self._applied(found.state, changes)
        value = stored.encode(after)
        options = self._options
        grows = any(change._added for change in changes)
        self._check_size(len(value), grows=grows)
        if not after.adds:
            options = options._replace(ttl_ms=0, expires_ms=LONG_AGO_MS)
        elif not options.ttl_ms:
            options = options._replace(expires_ms=found.expires_ms)
        recent = after.recent if grows else []
        return _Put(options.request([self._name], [value], [context]), recent)

    def _applied(self, state: SetState, changes: list[SetChange]) -> SetState:
        """The state after these changes. They are concurrent, so their adds win."""
        if any(change._removed is None for change in changes):
            state = state._replace(adds={})
        added = {item: data for it in reversed(changes) for item, data in it._added.items()}
        removed = {item: data for it in changes for item, data in (it._removed or {}).items()}
        # The stored items that equal an added or removed one, each by its stored bytes.
        replaced = forms_of(removed | added, state.items, self._scope.serializer)
        for data, item in reversed(replaced.items()):
            if item in added:
                added[item] = data  # as in a Python set, True does not take the place of 1
        if replaced:
            state = state.without({*replaced})
        return state.adding(os.urandom(stored.ID_BYTES), [*added.values()])

    def _check_size(self, size: int, *, grows: bool) -> None:
        if grows and size > SET_BYTES_MAX:
            raise errors.ValueTooLarge(
                f"the set would have {size:,} bytes encoded, the limit is "
                f"{SET_BYTES_MAX:,}: discard some items, or spread them over several keys"
            )
        if size > limits.VALUE_BYTES_MAX:
            raise errors.ValueTooLarge(
                f"after concurrent adds, the set would still have {size:,} bytes "
                f"encoded, and at most {limits.VALUE_BYTES_MAX:,} can be written: discard more "
                "items in one call, or delete the key"
            )

    def _seconds_left(self) -> float:
        """The seconds until the deadline. The first call of this method sets the deadline."""
        seconds = self._options.budget_ms / 1000
        now = self._scope.clock.monotonic()
        if self._deadline is None:
            self._deadline = now + seconds
        # A write that is begun in the last moment would end as ``Indeterminate``.
        if self._deadline - now <= seconds / BUDGET_STEPS:
            raise errors.Overloaded(
                f"the timeout of {seconds:g} s passed before the set could be "
                "changed: nothing was written. Pass a longer timeout, or many items in one call"
            )
        return self._deadline - now

    def _has_time(self) -> bool:
        """Whether there is time for another request. If not, the caller raises the error of its
        last request, which tells more than a timeout error would.
        """
        try:
            return self._seconds_left() > 0
        except errors.Overloaded:
            return False

    def _budget_ms(self) -> int:
        whole_ms = self._options.budget_ms
        steps = min(BUDGET_STEPS, ceil(self._seconds_left() * 1000 / whole_ms * BUDGET_STEPS))
        return ceil(whole_ms * steps / BUDGET_STEPS)


def _set_to_change(scope: Scope, record: bytes) -> stored.StoredSet:
    """Like ``set_of``, but refuses a record with any ordinary value among its siblings. The write
    of a change replaces all siblings, so it would destroy that value.
    """
    found = set_of(scope, record)
    if found.others:
        raise errors.SerializationError(
            "a key holds an ordinary value beside its set, so the set was not changed: move that "
            "value to a bucket of another name, and delete the key with kv.bucket(name)"
        )
    return found
