"""Frees expired values while a member is down, because garbage collection cannot run then.

Normally, garbage collection deletes expired values together with old tombstones. But it needs all
members. Without this sweep, the store of a cache would grow for as long as any member is down.

The sweep goes through the partitions. Each partition has an *expiry index*, which says where its
expired rows are. The index *lists* some rows by key, and knows the other rows only by *spans*, key
ranges that have to be scanned. Each ``step`` reads a few of these rows, or has the ``Remover`` turn
the expired values among them into tombstones at all owners.

Rules:
    - A value is freed ``tombstone_grace`` after its expiry, as collection would do.
    - Of a value's owners that are up, the first one frees the value at all owners.
    - The sweep reads only the rows that the index leads to. A freed row stays in the index until it
      is collected, so the sweep remembers how far it has got. It reads a listed row once after the
      row has expired, and again only if a removal has failed.
    - The sweep gives way to requests, and rests far longer than it reads.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from itertools import islice
from math import inf

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.errors import StorageError
from dynamokv.ports import Range
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.extensions.eviction.candidates import Candidate, candidate_of
from dynamokv.protocol.extensions.eviction.evictor import REST_SCANS
from dynamokv.protocol.extensions.eviction.removal import VICTIMS_MAX, Remover
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.replica.background_task import BackgroundTask, BorrowedPage
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of


class ExpirySweep(BackgroundTask):
    """The sweep of one member.

    The base class calls ``step`` at the time ``due``. Between two sweeps, ``sleep`` has set ``due``
    to ``inf``. The methods ``look_up`` and ``scan`` of the base class read one page, and call
    ``on_damage`` if that fails.
    """

    name = "freeing"
    state: ExtendedState

    def __init__(self, state: ExtendedState, remover: Remover) -> None:
        super().__init__(state)
        self._remover = remover
        # What this sweep has yet to read: further partitions, and the listed rows and the ranges of
        # the present partition.
        self._partitions: deque[int] = deque()
        self._keys: list[bytes] = []
        self._ranges: list[Range] = []
        self._partition = 0
        # This sweep frees the values that had expired by this wall time.
        self._before_ms = 0
        # By partition, the expiry (a hybrid-clock time) up to which its listed rows have been read.
        self._read_up_to: dict[int, int] = {}
        # The values to free. They are kept by row, because the index may lead to a row twice: by
        # its list, and by spans that overlap.
        self._expired: dict[bytes, Candidate] = {}
        self._began = 0.0
        self._next_at = inf

    def begin_if_needed(self, now: float) -> None:
        """Begin a sweep, if a member has been away for a while. It is called once a second."""
        state = self.state
        # While all members are up, and at the first call, keep putting off the first sweep.
        if state.peers.up.issuperset(state.ring.member_ids) or self._next_at == inf:
            self._next_at = now + limits.COLLECT_SECONDS
            self._read_up_to.clear()
        if self.due == inf and now >= self._next_at:
            self._before_ms = state.clock.wall_ms() - round(state.settings.tombstone_grace * 1000)
            # The partitions that have a Merkle tree here. ``trees`` also has their expiry indexes.
            self._partitions = deque(state.trees.by_partition)
            self._began = self.due = now

    def step(self, now: float) -> list[Effect]:
        if self._remover.victims:  # a removal is under way
            return self._poll(now)
        if self._expired:
            keys = [*islice(self._expired, VICTIMS_MAX)]
            return self._remover.begin([*map(self._expired.pop, keys)], now)
        if not self._seek_rows():
            self.sleep()
            # The sweep is over. Rest for at least ``REST_SCANS`` times as long as it took.
            self._next_at = now + max(limits.COLLECT_SECONDS, REST_SCANS * (now - self._began))
        elif self.has_turn(now):  # the rate limit of background work allows it
            self._read()
        return []

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        """Skip the rest of a partition that cannot be read. The next sweep begins it anew."""
        self._read_up_to.pop(partition, None)
        self._keys = []
        self._ranges = []
        return super().on_damage(partition, error)

    def _poll(self, now: float) -> list[Effect]:
        """Poll the removal. If it has failed for some values, the next sweep reads their rows
        again."""
        remover = self._remover
        victims = remover.victims
        effects = remover.poll(now)
        # ``changed`` counts the victims that are gone, or were written meanwhile.
        if not remover.victims and remover.changed < len(victims):
            for victim in victims:
                self._read_up_to.pop(partition_of(victim.key), None)
        return effects

    def _read(self) -> None:
        """Find the values to free among the next rows."""
        left = limits.COLLECT_STEP_ROWS
        while left > 0 and self._seek_rows() and (page := self._page(left)):
            left -= page.cost  # the time that the read took, as a number of small rows
            for key, record in page.rows:
                # ``is_passing`` is a quick test, without decoding, that each version of the record
                # has an expiry or is a tombstone.
                value = candidate_of(key, record) if record and records.is_passing(record) else None
                # A small value is left to collection, because its tombstone would free no room.
                if value is not None and value.has_expired(self._before_ms) and not value.is_small:
                    self._expired[key] = value

    def _page(self, count: int) -> BorrowedPage | None:
        """The next rows, listed ones first; ``None`` if they cannot be read now."""
        if self._keys:
            if page := self.look_up(self._partition, self._keys[:count], heads=False):
                del self._keys[: len(page.rows)]
            return page
        start, end = self._ranges[0]
        if page := self.scan(self._partition, partial(self.state.reader.scan, start, end), count):
            # Keep the rest of the range, from the key ``following`` the page, if there is any.
            self._ranges[:1] = [(page.following, end)] if page.following else []
        return page

    def _seek_rows(self) -> bool:
        """Go on to the next partition in which this member may have rows to free, unless the
        present partition has rows left. Returns whether there are rows to read."""
        state = self.state
        horizon = time_at(max(0, self._before_ms))
        while self._partitions and not (self._keys or self._ranges):
            self._partition = partition = self._partitions.popleft()
            index = state.trees.expiry_index(partition)
            # The ``coordinator`` of a partition is its first owner that is up.
            if index is not None and state.proposer.coordinator(partition) == state.node_id:
                # The listed rows that have expired by ``horizon``, without those read before.
                self._keys = index.dead(horizon, self._read_up_to.get(partition, -1))
                self._read_up_to[partition] = horizon
                # Spans are scanned only if they promise enough expired rows. ``at`` is the earliest
                # expiry in a span.
                is_worth = index.is_worth_sweeping(horizon, state.settings.tombstone_grace)
                spans = index.spans() if is_worth else ()
                self._ranges = [span.within(partition) for span in spans if span.at <= horizon]
        return bool(self._keys or self._ranges)
