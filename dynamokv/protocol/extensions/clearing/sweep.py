"""The background sweep, which turns cleared values into tombstones, and so frees their space.

Clearing a cache only adds a *mark* to the topology: a range tombstone that hides the atomic keys
with a prefix. Any Paxos round on such a key *decides* the clearing: it writes the key without its
value. So while there are marks, each member scans their ranges in *passes*, and starts a round for
each hidden value. It tells the leader whether a pass was *clean*, that is, found none. When all
are, the leader removes the marks.

The base class calls ``step``, which goes on only when the last step's requests have ended, and so
have left ``pending.by_ticket``. The base class's ``has_turn`` asks the rate limit of background
work. Its ``scan`` reads a page, or returns ``None`` while that is fetched from the disk. A page's
``following`` is the key at which the next begins; empty after the last.

``ring.clears`` lists the marks, and ``has_cleared_value`` says whether one of them hides a row's
value. ``ring.holds`` is true for a partition of which this member keeps a copy, and
``ring.stored_epoch`` is the epoch of the topology on its disk. ``store.watched`` has the rows that
applications watch, and ``store.peek`` returns a row's newest record. A large entry is stored as a
*head* that lists its *parts* (``parts_of``), each under a key of its own.

Rules:
    - The round is started by a delete whose condition never holds. So the round removes a hidden
      value, and the delete itself spares one that was written meanwhile.
    - A key that a transaction holds (its content is an ``INTENT``) refuses deletes. Its round is
      started by a release that names no transaction, and so does nothing by itself either.
      Otherwise a dead caller would keep the mark for ever.
    - The first owner that is up deletes for all. The others only report what they still hold, and
      anti-entropy brings them level.
    - Watched keys come first, and do not wait for the background rate: a watcher reads its key
      again only after a write.
    - The parts of a large entry go after its head, because the caller of the clear may have exited.
      They stay if the key still holds that head, which a repeated write may have stored again.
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
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.background_task import BackgroundTask
from dynamokv.records.intents import INTENT, Release
from dynamokv.records.keys import ROW_PREFIX_BYTES, partition_of, prefix_range
from dynamokv.records.part_names import parts_of
from dynamokv.records.registers import latest
from dynamokv.wire.messages import Message, atomic
from dynamokv.wire.messages.atomic import Action, AtomicBatch, AtomicRequest
from dynamokv.wire.messages.clears import Swept

ROWS_AT_ONCE: Final = 64
"""Rows of one step. Their deletes keep an owner busy for a few milliseconds."""

PARTS_AT_ONCE: Final = 4

STEP_SECONDS: Final = 0.004
BUDGET_MS: Final = 1000

START_SECONDS: Final = 0.5
"""The delay of the first pass, which would slow down the rest of the call that clears. A full
member does not wait, because it refuses writes meanwhile."""

REST_SECONDS: Final = 3.0
"""The pause between two passes."""

AWAY_SECONDS: Final = 60.0
"""The pause after a clean pass while a member is away, so that the marks have to stay."""

WATCH_SECONDS: Final = 1.0
"""Time between two checks of the watched keys, whose first delete may have failed."""


class ClearSweep(BackgroundTask):
    """The sweep of one member. ``coordinate`` begins a request of this process."""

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
        # Two stacks: what the pass has yet to read, and rows to delete, in one batch or not.
        self._ranges: list[Range] = []
        self._deletes: list[tuple[list[bytes], bool]] = []
        # The names of parts: by the row of a head that is being deleted, and those without a head.
        self._heads: dict[bytes, list[bytes]] = {}
        self._orphans: list[bytes] = []
        self._tickets: list[int] = []  # of the requests that were sent last
        # The epoch under which the present pass began, and whether it has found nothing so far.
        self._epoch = 0
        self._is_clean = False
        # When the next pass begins, and when the watched keys are checked next.
        self._pass_at = self._watch_at = 0.0

    def reschedule(self) -> None:
        """The topology is new. A pass goes on, or frequent clears would keep it from its end."""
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
            return []
        if now >= self._watch_at and not self._deletes:
            self._watch_at = now + WATCH_SECONDS
            keys = [*filter(self._is_own_to_sweep, self.state.store.watched)]
            starts = range(0, len(keys), ROWS_AT_ONCE)
            self._deletes = [(keys[at : at + ROWS_AT_ONCE], False) for at in starts]
        # ``has`` says whether rows are in memory. If not, they are fetched for a later step.
        has = self.state.reader.working_set.has
        while self._deletes:
            if not has(self._deletes[-1][0]):
                return []
            keys, is_batch = self._deletes.pop()
            if keys := self._victims(keys):
                return self._delete(keys, is_batch=is_batch)
        if has([*self._heads]) and (parts := self._next_orphans()):
            return self._send([self._request(it, atomic.ANY_VERSION) for it in parts])
        if self._heads or self._orphans:
            return []  # their rows are being fetched
        if self._ranges:
            return self._read(now) if self.has_turn(now) else []
        if now >= self._pass_at:
            self._begin_pass(now)
        else:
            self.due = min(self._pass_at, self._watch_at)
        return []

    def _begin_pass(self, now: float) -> None:
        ring = self.state.ring
        held = filter(ring.holds, range(len(ring.owners)))
        self._ranges = [prefix_range(it, mark.prefix) for it in held for mark in ring.clears]
        self._epoch = ring.stored_epoch
        self._is_clean = True
        self._pass_at = now + REST_SECONDS

    def _read(self, now: float) -> list[Effect]:
        """Find the cleared values in the next page."""
        state = self.state
        (start, end) = self._ranges[-1]
        partition = partition_of(start)
        rows = partial(state.reader.scan_visible, start, end)
        if not (page := self.scan(partition, rows, ROWS_AT_ONCE, limits.SCAN_PAGE_BYTES)):
            return []
        self._ranges[-1:] = [(page.following, end)] if page.following else []
        keys = [key for key, row in page.rows if has_cleared_value(state.ring.clears, key, row)]
        state.load.background_rate.spend(now, 0, 1 + len(keys))
        # A copy that is unfit for listings may lack rows, so finding nothing in it proves nothing.
        if keys or state.health.why_not(eligibility.LIST, [partition]):
            self._is_clean = False
        # Taken from the end. First one key alone, because only a single request can win the Paxos
        # ballot that a batch needs. Then the batch. Then singly whatever is left, because a batch
        # is refused as a whole.
        self._deletes = [(keys, False), (keys, True), (keys[:1], False)] if keys else []
        return self._end_pass_if_done()

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        self._ranges = self._ranges[:-1]
        self._is_clean = False
        return super().on_damage(partition, error) + self._end_pass_if_done()

    def _end_pass_if_done(self) -> list[Effect]:
        if self._ranges:
            return []
        state = self.state
        now = self.state.clock.monotonic()
        is_in_vain = self._is_clean and not state.peers.up.issuperset(state.ring.member_ids)
        # If the topology has changed during the pass, ``reschedule`` has set the next one.
        if self._epoch == state.ring.epoch:
            self._pass_at = now + (AWAY_SECONDS if is_in_vain else REST_SECONDS)
        return self._tell_leader(Swept(self._epoch, self._is_clean))

    def _victims(self, keys: list[bytes]) -> list[bytes]:
        """Those of these rows that this member has yet to delete."""
        state = self.state
        return [
            key
            for key in keys
            if self._is_own_to_sweep(key)
            and has_cleared_value(state.ring.clears, key, state.store.peek(key) or b"")
        ]

    def _is_own_to_sweep(self, key: bytes) -> bool:
        """Whether a clear covers this row, and this member coordinates it."""
        state = self.state
        name = key[ROW_PREFIX_BYTES:]
        is_covered = any(mark.covers(name) for mark in state.ring.clears)
        return is_covered and state.proposer.coordinator_of(name) == state.node_id

    def _parts_of(self, key: bytes) -> list[bytes]:
        return parts_of(self.state.store.peek(key) or b"")

    def _next_orphans(self) -> list[bytes]:
        """Take some parts whose heads have gone."""
        while self._heads:
            key, parts = self._heads.popitem()
            if self._parts_of(key) != parts:
                self._orphans += parts
        rows = [self.state.ring.locate(name)[0] for name in self._orphans[:PARTS_AT_ONCE]]
        if not self.state.reader.working_set.has(rows):
            return []
        taken = self._orphans[:PARTS_AT_ONCE]
        self._orphans = self._orphans[PARTS_AT_ONCE:]
        return taken

    def _delete(self, keys: list[bytes], *, is_batch: bool) -> list[Effect]:
        self._heads.update({key: parts for key in keys if (parts := self._parts_of(key))})
        names = [key[ROW_PREFIX_BYTES:] for key in keys]
        requests: list[Any] = [*map(self._clearing_request, keys)]
        if is_batch:
            calls = [*map(atomic.encode_call, requests)]
            requests = [
                AtomicBatch(
                    id=0, version=0, budget_ms=BUDGET_MS, names=names, calls=calls, confirmed=[]
                )
            ]
        return self._send(requests)

    def _send(self, requests: list[Any]) -> list[Effect]:
        self._tickets = [BACKGROUND_TICKETS - self.state.new_id() for _ in requests]
        effects: list[Effect] = []
        for ticket, request in zip(self._tickets, requests, strict=True):
            effects += self._coordinate(Origin(LOCAL, ticket), request)
        return effects

    def _clearing_request(self, key: bytes) -> AtomicRequest:
        """A request that changes nothing by itself, and that the row does not refuse."""
        name = key[ROW_PREFIX_BYTES:]
        register = latest(self.state.store.peek(key) or b"")
        if register is None or not register.content.startswith(INTENT):
            return self._request(name)
        call = (Action.RELEASE, b"", Release.UNDO.value, 0, False, atomic.NO_TOKEN, False)
        return AtomicRequest(0, 0, BUDGET_MS, [name], *call)

    def _request(self, name: bytes, expected: int = 0) -> AtomicRequest:
        """A delete of the version ``expected``. With 0, its condition never holds."""
        state = self.state
        token = atomic.dated_token(state.clock.wall_ms(), state.rng.randbytes(atomic.UNIQUE_BYTES))
        # The fields: action, content, expected version, ttl_ms, keeps_expiry, token, again.
        call = (Action.WRITE, b"", expected, 0, False, token, False)
        return AtomicRequest(0, 0, BUDGET_MS, [name], *call)
