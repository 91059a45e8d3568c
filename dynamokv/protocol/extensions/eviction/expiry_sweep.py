"""Active expiry while a member is away: frees the values that collection would have deleted.

Tombstone collection needs all members. Without this sweep, the store of a cache would grow for as
long as one is down.

Rules:
    - A value is freed ``tombstone_grace`` after its expiry, as collection would do.
    - Of the owners that are up, the first one frees it for all.
    - It reads only what the expiry index (``replica/expiry_index.py``) leads to. The rows stay in
      the index until they are collected, so a listed one is read by the first sweep after it died,
      and again only if a removal has failed.
    - The sweep gives way to requests, and rests far longer than it reads.
"""

from __future__ import annotations

from collections import deque
from math import inf

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.errors import StorageError
from dynamokv.ports import Range, WouldBlock
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.read_budget import RowPage
from dynamokv.protocol.extensions.eviction.candidates import Candidate, candidate_of
from dynamokv.protocol.extensions.eviction.evictor import REST_SCANS
from dynamokv.protocol.extensions.eviction.removal import VICTIMS_MAX, Remover
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import partition_of


class ExpirySweep:
    """The sweep of one member.

    Attributes:
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: ExtendedState, remover: Remover) -> None:
        self.due = inf
        self._state, self._remover = state, remover
        # What this sweep has yet to read: partitions, and the rows and ranges of the present one.
        self._partitions: deque[int] = deque()
        self._keys: list[bytes] = []
        self._ranges: list[Range] = []
        self._partition = 0
        # The time by which these rows have expired.
        self._before_ms = 0
        # By partition, the horizon up to which its listed rows have been read.
        self._read_up_to: dict[int, int] = {}
        self._expired: list[Candidate] = []
        self._began, self._next_at = 0.0, inf

    def upkeep(self, now: float) -> None:
        """Begin a sweep, if a member has been away for a while."""
        state = self._state
        if state.peers.up.issuperset(state.ring.member_ids) or self._next_at == inf:
            self._next_at = now + limits.COLLECT_SECONDS
            self._read_up_to.clear()
        if self.due == inf and now >= self._next_at:
            self._before_ms = state.clock.wall_ms() - round(state.settings.tombstone_grace * 1000)
            self._partitions = deque(state.trees.by_partition)
            self._began = self.due = now

    def tick(self, now: float) -> list[Effect]:
        """Take the next step."""
        if now < self.due:
            return []
        self.due = now + limits.COLLECT_STEP_SECONDS
        if self._remover.victims:
            return self._poll(now)
        if self._expired:
            victims, self._expired = self._expired[:VICTIMS_MAX], self._expired[VICTIMS_MAX:]
            return self._remover.begin(victims, now)
        background_rate = self._state.load.background_rate
        if not self._finds_rows():
            self.due = inf
            self._next_at = now + max(limits.COLLECT_SECONDS, REST_SCANS * (now - self._began))
        elif background_rate.turn(now, "freeing"):
            self._read()
        else:
            self.due = now + background_rate.pause(now)
        return []

    def _poll(self, now: float) -> list[Effect]:
        remover, victims = self._remover, self._remover.victims
        effects = remover.poll(now)
        if not remover.victims and remover.changed < len(victims):
            for victim in victims:
                self._read_up_to.pop(partition_of(victim.key), None)
        return effects

    def _read(self) -> None:
        """Find the values to free among the next rows."""
        left = limits.COLLECT_STEP_ROWS
        while left > 0 and self._finds_rows():
            try:
                page = self._page(left)
            except WouldBlock:
                return
            except StorageError:
                self._state.health.on_failed_read([self._partition])
                self._read_up_to.pop(self._partition, None)
                self._keys, self._ranges = [], []
                continue
            left -= page.cost
            for key, record in page.rows:
                it = candidate_of(key, record) if record and records.is_passing(record) else None
                if it is not None and it.has_expired(self._before_ms) and not it.is_small:
                    self._expired.append(it)

    def _page(self, count: int) -> RowPage:
        reader, budget = self._state.reader, self._state.read_budget
        if self._keys:
            page = budget.look_up("freeing", reader.newest, self._keys[:count])
            self._keys = self._keys[len(page.rows) :]
            return page
        start, end = self._ranges[0]
        page = budget.page("freeing", reader.scan(start, end), count)
        self._ranges[:1] = [] if page.is_last else [(page.following, end)]
        return page

    def _finds_rows(self) -> bool:
        """Go on to the next partition in which this member may have dead rows to free, if any."""
        state, horizon = self._state, time_at(max(0, self._before_ms))
        while self._partitions and not (self._keys or self._ranges):
            self._partition = partition = self._partitions.popleft()
            index = state.trees.expiry_index(partition)
            if index is not None and state.proposer.coordinator(partition) == state.node_id:
                self._keys = index.dead(horizon, self._read_up_to.get(partition, -1))
                self._read_up_to[partition] = horizon
                self._ranges = [it.within(partition) for it in index.spans() if it.at <= horizon]
        return bool(self._keys or self._ranges)
