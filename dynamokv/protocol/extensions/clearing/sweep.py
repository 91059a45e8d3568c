"""The background sweep, which turns cleared values into tombstones, and so frees their space.

Clearing a cache only adds a *mark* to the topology: a range tombstone that hides the atomic keys
with a prefix. Any Paxos round on such a key writes the key again without its value. So while there
are marks, each member scans the marked key ranges in *passes*, and starts a Paxos round for each
hidden value. It tells the leader whether a pass was *clean*, that is, found no hidden value. When
the passes of all members are clean, the leader removes the marks.

Each ``step`` waits until the requests of the previous step have ended. It then does the first of
these tasks for which there is work:

1. Delete the hidden values that were found.
2. Delete the parts of large entries whose heads were deleted (see the rules).
3. Read the next page of the pass.
4. Begin a pass.

Rules:
    - The sweep starts a Paxos round by sending a delete whose condition never holds. The round
      removes a hidden value in any case, and the delete does no harm to a value that was written
      meanwhile.
    - A key that a transaction holds (its content is an ``INTENT``) refuses deletes. For such a key,
      the sweep starts the round by a request to release the key. That request names no transaction,
      and so does no harm either. Without it, a transaction whose caller has died would keep the
      mark in the topology for ever.
    - The first owner of a key that is up deletes the value for all owners. The other owners only
      report whether they still hold hidden values, and anti-entropy brings them up to date.
    - Keys that applications watch come first, and are exempt from the rate limit on background
      work. A watcher reads its key again only after a write, so it misses the clear until then.
    - A large entry is stored as a *head* that lists its *parts*, each under a key of its own. The
      sweep deletes the parts after the head, because the caller of the clear may have exited. The
      parts stay if the key still holds the same head, which a repeated write may have stored again.
    - A pass is clean only if it has read all of this member's copies under one stored topology.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any, Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import Range
from dynamokv.protocol.base.cleared import has_cleared_value
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.retries import BACKGROUND_TICKETS
from dynamokv.protocol.extensions.eviction.removal import BUDGET_MS, batch_of, conditional_delete
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.background_task import BackgroundTask
from dynamokv.records.intents import INTENT, Release
from dynamokv.records.keys import ROW_PREFIX_BYTES, partition_of, prefix_range
from dynamokv.records.part_names import parts_of
from dynamokv.records.registers import latest
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import Message, atomic
from dynamokv.wire.messages.atomic import Action, AtomicRequest
from dynamokv.wire.messages.clears import Swept

ROWS_AT_ONCE: Final = 64
"""Rows of one step. Their deletes keep an owner busy for a few milliseconds."""

PARTS_AT_ONCE: Final = 4
"""Parts of large entries that one step deletes."""

STEP_SECONDS: Final = 0.004

START_SECONDS: Final = 0.5
"""The delay of the first pass, which would slow down the rest of the call that clears. A full
member does not wait, because it refuses writes meanwhile."""

REST_SECONDS: Final = 3.0
"""The pause between two passes."""

AWAY_SECONDS: Final = 60.0
"""The pause after a clean pass while a member is down. The marks have to stay until that member
returns, so there is no hurry."""

WATCH_SECONDS: Final = 1.0
"""Time between two checks of the watched keys, whose first delete may have failed."""


class _Deletes(NamedTuple):
    """Rows to delete in one step: by one batch, or by one request each."""

    keys: list[bytes]
    as_batch: bool


class ClearSweep(BackgroundTask):
    """The sweep of one member. ``coordinate`` begins a request of this process.

    The base class calls ``step`` at the time ``due``, and then every ``step_seconds``, unless the
    step sets ``due`` itself. Its ``scan`` reads a page, and calls ``on_damage`` if that fails.
    """

    name = "clearing"
    step_seconds = STEP_SECONDS
    state: ExtendedState

    def __init__(
        self,
        state: ExtendedState,
        pending: PendingRequests[ExtendedState],
        coordinate: Callable[[Origin, Any], list[Effect]],
        tell_leader: Callable[[Message], list[Effect]],
    ) -> None:
        super().__init__(state)
        self._pending = pending
        self._coordinate = coordinate
        self._tell_leader = tell_leader
        # The ranges that the pass has yet to read, and the deletes that it has yet to send. Both
        # lists are worked off from the end.
        self._ranges: list[Range] = []
        self._deletes: list[_Deletes] = []
        # By the row of a head that is being deleted, the names of its parts.
        self._heads: dict[bytes, list[bytes]] = {}
        self._orphans: list[bytes] = []  # the names of parts whose heads have gone
        # The tickets (local ids) of the requests that the last step has sent.
        self._tickets: list[int] = []
        # The epoch of the topology under which the present pass began.
        self._epoch = 0
        self._is_clean = False  # the pass has found nothing so far
        # When the next pass begins, and when the watched keys are checked next.
        self._pass_at = self._watch_at = 0.0

    def reschedule(self) -> None:
        """React to a new topology. A pass in progress is not restarted, or frequent clears would
        keep it from ever ending."""
        self.due = self._watch_at = now = self.state.clock.monotonic()
        # A full member begins at once. Others wait a moment, unless a pass is about to begin.
        if self.state.health.memory_full:
            self._pass_at = now
        elif not now < self._pass_at < now + START_SECONDS:
            self._pass_at = now + START_SECONDS
        if not self.state.ring.clears:
            self.due = inf
            self._ranges = []
            self._deletes = []

    def step(self, now: float) -> list[Effect]:
        if any(ticket in self._pending.by_ticket for ticket in self._tickets):
            return []  # a request of the last step is still running
        if now >= self._watch_at and not self._deletes:
            self._watch_at = now + WATCH_SECONDS
            keys = [*filter(self._is_own_to_sweep, self.state.store.watched)]
            starts = range(0, len(keys), ROWS_AT_ONCE)
            self._deletes = [
                _Deletes(keys[at : at + ROWS_AT_ONCE], as_batch=False) for at in starts
            ]
        # If rows are not in memory, ``has`` starts to fetch them from the disk for a later step.
        in_memory = self.state.reader.working_set.has
        while self._deletes:
            if not in_memory(self._deletes[-1].keys):
                return []
            keys, as_batch = self._deletes.pop()
            if keys := self._victims(keys):
                return self._delete(keys, as_batch=as_batch)
        # The *orphans* are the parts of large entries whose heads have been deleted.
        if in_memory([*self._heads]) and (parts := self._take_orphans()):
            return self._send(
                [conditional_delete(self.state, it, expected=atomic.ANY_VERSION) for it in parts]
            )
        if self._heads or self._orphans:
            return []  # their rows are being fetched
        if self._ranges:
            # ``has_turn``: the rate limit of background work lets this task read now.
            return self._read(now) if self.has_turn(now) else []
        if now >= self._pass_at:
            self._begin_pass(now)
        else:
            self.due = min(self._pass_at, self._watch_at)
        return []

    def _begin_pass(self, now: float) -> None:
        ring = self.state.ring
        held = filter(ring.holds, range(len(ring.owners)))  # the partitions that are stored here
        self._ranges = [prefix_range(it, mark.prefix) for it in held for mark in ring.clears]
        self._epoch = ring.stored_epoch  # the latest topology that is on this member's disk
        self._is_clean = True
        self._pass_at = now + REST_SECONDS

    def _read(self, now: float) -> list[Effect]:
        """Find the cleared values in the next page."""
        state = self.state
        start, end = self._ranges[-1]
        partition = partition_of(start)
        rows = partial(state.reader.scan_visible, start, end)
        if not (page := self.scan(partition, rows, ROWS_AT_ONCE, limits.SCAN_PAGE_BYTES)):
            return []  # the page is being fetched from the disk, or ``on_damage`` has skipped it
        # Keep the rest of the range, from the key ``following`` the page, unless it was the last.
        self._ranges[-1:] = [(page.following, end)] if page.following else []
        keys = [key for key, row in page.rows if has_cleared_value(state.ring.clears, key, row)]
        # Charge the background rate no bytes, but one row for the page, and one for each delete.
        state.load.background_rate.spend(now, 0, 1 + len(keys))
        # A copy that may not serve listings may lack rows, so finding nothing in it proves nothing.
        if keys or state.health.why_not(eligibility.LIST, [partition]):
            self._is_clean = False
        # Delete the keys in three attempts. Each attempt skips the keys that are deleted by then.
        attempts = [
            _Deletes(keys[:1], as_batch=False),  # wins the Paxos ballot, which a batch cannot
            _Deletes(keys, as_batch=True),
            _Deletes(keys, as_batch=False),  # what is left, because a batch is refused as a whole
        ]
        self._deletes = attempts[::-1] if keys else []
        return self._end_pass_if_done()

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        self._ranges = self._ranges[:-1]
        self._is_clean = False
        return super().on_damage(partition, error) + self._end_pass_if_done()

    def _end_pass_if_done(self) -> list[Effect]:
        if self._ranges:
            return []
        state = self.state
        now = state.clock.monotonic()
        # The marks have to stay while a member is away, so there is no hurry then.
        is_in_vain = self._is_clean and not state.peers.up.issuperset(state.ring.member_ids)
        # If the topology has changed during the pass, ``reschedule`` has set the next one.
        if self._epoch == state.ring.epoch:
            self._pass_at = now + (AWAY_SECONDS if is_in_vain else REST_SECONDS)
        return self._tell_leader(Swept(self._epoch, self._is_clean))

    def _victims(self, keys: list[bytes]) -> list[bytes]:
        """Those of these rows that this member has yet to delete."""
        return [
            key
            for key in keys
            if self._is_own_to_sweep(key)
            and has_cleared_value(self.state.ring.clears, key, self.state.store.peek(key) or b"")
        ]

    def _is_own_to_sweep(self, key: bytes) -> bool:
        """Whether a clear covers this row, and this member coordinates it."""
        state = self.state
        name = key[ROW_PREFIX_BYTES:]
        is_covered = any(mark.covers(name) for mark in state.ring.clears)
        return is_covered and state.proposer.coordinator_of(name) == state.node_id

    def _parts_of(self, key: bytes) -> list[bytes]:
        return parts_of(self.state.store.peek(key) or b"")

    def _take_orphans(self) -> list[bytes]:
        """Take some parts whose heads have gone; none while their rows are being fetched."""
        while self._heads:
            key, parts = self._heads.popitem()
            if self._parts_of(key) != parts:
                self._orphans += parts
        names = self._orphans[:PARTS_AT_ONCE]
        if not self.state.reader.working_set.has([self.state.ring.locate(it)[0] for it in names]):
            return []
        del self._orphans[:PARTS_AT_ONCE]
        return names

    def _delete(self, keys: list[bytes], *, as_batch: bool) -> list[Effect]:
        self._heads.update({key: parts for key in keys if (parts := self._parts_of(key))})
        requests = [*map(self._clearing_request, keys)]
        return self._send([batch_of(requests)] if as_batch else requests)

    def _send(self, requests: list[Any]) -> list[Effect]:
        # ``BACKGROUND_TICKETS`` is negative. Tickets below it belong to the member's own requests,
        # so no caller gets their answers.
        self._tickets = [BACKGROUND_TICKETS - self.state.new_id() for _ in requests]
        effects: list[Effect] = []
        for ticket, request in zip(self._tickets, requests, strict=True):
            effects += self._coordinate(Origin(LOCAL, ticket), request)
        return effects

    def _clearing_request(self, key: bytes) -> AtomicRequest:
        """A request that starts a Paxos round on the row, but changes nothing by itself."""
        name = key[ROW_PREFIX_BYTES:]
        register = latest(self.state.store.peek(key) or b"")
        if register is None or not register.content.startswith(INTENT):
            # The delete applies only at version 0, that is, if the key has no value to delete.
            return conditional_delete(self.state, name, expected=0)
        return AtomicRequest(
            id=0,
            version=0,
            budget_ms=BUDGET_MS,
            names=[name],
            action=Action.RELEASE,
            content=b"",  # the id of no transaction
            expected=Release.UNDO.value,
            ttl_ms=0,
            keeps_expiry=False,
            token=atomic.NO_TOKEN,
            again=False,
        )
