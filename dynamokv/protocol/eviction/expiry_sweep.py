"""Active expiry while a member is away: frees the values that collection would have deleted.

Tombstone collection needs all members. Without this sweep, the store of a cache would grow for as
long as one is down.

Rules:
    - A value is freed ``tombstone_grace`` after its expiry, as collection would do.
    - Of the owners that are up, the first one frees it for all.
    - The sweep gives way to requests, and rests far longer than it reads.
"""

from __future__ import annotations

from math import inf

from dynamokv import limits
from dynamokv.protocol.atomic.operation import first_up
from dynamokv.protocol.effects import Effect
from dynamokv.protocol.eviction.candidates import Candidate, candidate_of
from dynamokv.protocol.eviction.evictor import REST_SCANS
from dynamokv.protocol.eviction.removal import VICTIMS_MAX, Remover
from dynamokv.protocol.eviction.sampling import RowScanner
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire import record as records


class ExpirySweep:
    """The sweep of one member.

    Attributes:
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: NodeState, remover: Remover) -> None:
        self.due = inf
        self._state, self._remover = state, remover
        self._scanner = RowScanner(state)
        self._expired: list[Candidate] = []
        self._began, self._next_at = 0.0, inf

    def upkeep(self, now: float) -> None:
        """Begin a sweep, if a member has been away for a while."""
        state = self._state
        if state.up.issuperset(state.member_ids) or self._next_at == inf:
            self._next_at = now + limits.COLLECT_SECONDS
        is_due = self.due == inf and now >= self._next_at
        if is_due and any(map(state.trees.passing, range(len(state.owners)))):
            self._scanner, self._began, self.due = RowScanner(state), now, now

    def tick(self, now: float) -> list[Effect]:
        """Take the next step."""
        if now < self.due:
            return []
        self.due = now + limits.COLLECT_STEP_SECONDS
        if self._remover.victims:
            return self._remover.poll(now)
        if self._expired:
            victims, self._expired = self._expired[:VICTIMS_MAX], self._expired[VICTIMS_MAX:]
            return self._remover.begin(victims, now)
        background_rate = self._state.load.background_rate
        if self._scanner.turns:
            self.due = inf
            self._next_at = now + max(limits.COLLECT_SECONDS, REST_SCANS * (now - self._began))
        elif background_rate.turn(now, "freeing"):
            self._scan()
        else:
            self.due = now + background_rate.pause(now)
        return []

    def _scan(self) -> None:
        state = self._state
        before_ms = state.clock.wall_ms() - round(state.settings.tombstone_grace * 1000)
        for key, record in self._scanner.page():
            it = candidate_of(key, record) if records.is_passing(record) else None
            is_due = it is not None and it.has_expired(before_ms) and not it.is_small
            if it is not None and is_due and first_up(state, it.name) == state.node_id:
                self._expired.append(it)
