"""Shedding: a leaving member evicts cache entries if it could not hand them over in time.

A member that leaves has a *grace period* until it is stopped, in which it hands its partitions over
to new owners. Its data is needed only for *orphans*: partitions of which no owner stays. Once the
large cache entries of an orphan are evicted, little is left to copy: small entries, tombstones, and
values that cannot be evicted. Shedding uses ordinary evictions, which leave tombstones, so no older
value returns.

``begin_if_needed`` is called once a second, and the base class then calls ``step``. Each step scans
a page for *marked* values (cache entries), or polls the ``Remover`` that deletes them at all
owners.

Rules:
    - Only as many orphans are shed as would be late at the pace so far. Shedding begins with the
      highest partition, because the new owners begin to copy at the lowest.
    - Of an orphan's owners that are up, the first one evicts the entries at all owners.
    - A small entry stays, because evicting it would take longer than copying it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.limits import KiB
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.extensions.eviction.candidates import Candidate, candidate_of
from dynamokv.protocol.extensions.eviction.removal import POLL_SECONDS, VICTIMS_MAX, Remover
from dynamokv.protocol.extensions.eviction.sampling import STEP_ROWS
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.background_task import BackgroundTask
from dynamokv.records.keys import partition_of, partition_range
from dynamokv.ring.record import MemberState, MovePhase

START_SHARE: Final = 1 / 4
FINISH_SHARE: Final = 2 / 3
"""Shedding begins only after a quarter of the grace period, when the pace of copying is known. It
aims to have all partitions copied after two thirds of the grace period."""

ENTRY_BYTES_MIN: Final = 2 * KiB


class Shedding(BackgroundTask):
    """The shedding of one member.

    Args:
        leaving_since: returns when this member began its hand-over, or ``None`` if it is not
            leaving.
    """

    name = "shedding"
    step_seconds = POLL_SECONDS

    def __init__(
        self, state: NodeState, remover: Remover, leaving_since: Callable[[], float | None]
    ) -> None:
        super().__init__(state)
        self._remover = remover
        self._leaving_since = leaving_since
        # ``_seen`` has the orphans that have waited to be copied at some time. ``_shed`` has the
        # orphans whose shedding has begun.
        self._seen: set[int] = set()
        self._shed: set[int] = set()
        self._cursor = b""  # the next row to scan; empty between two partitions

    def begin_if_needed(self, now: float) -> None:
        if self._leaving_since() is not None:
            self.due = min(self.due, now)

    def step(self, now: float) -> list[Effect]:
        if self._remover.victims:  # a removal is under way
            return self._remover.poll(now)
        if not self._cursor:
            if (partition := self._pick_orphan(now)) is None:
                return self.sleep()  # until the next ``begin_if_needed``
            self._shed.add(partition)
            self._cursor = partition_range(partition)[0]
        return self._remover.begin(self._next_victims(), now)

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        self._cursor = b""
        return super().on_damage(partition, error)

    def _pick_orphan(self, now: float) -> int | None:
        """Note which orphans wait, and return the one to shed next; ``None`` if all would be copied
        in time, or it is too early to tell."""
        began = self._leaving_since()
        grace = self.state.settings.grace_period
        if began is None:
            return None
        waiting = self._orphans() - self._shed
        self._seen |= waiting
        copied = len(self._seen - self._shed - waiting)
        elapsed = now - began
        # Whether more orphans wait than can be copied in the time left, at the pace so far
        # (``copied / elapsed``).
        is_late = len(waiting) * elapsed > copied * (FINISH_SHARE * grace - elapsed)
        return max(waiting, default=None) if is_late and elapsed >= START_SHARE * grace else None

    def _orphans(self) -> set[int]:
        """The orphans that are still being copied, and that this member would shed. These are in
        the first phase of their move, have no owner that is up and not leaving, and have this
        member as their first owner that is up."""
        state = self.state
        record = state.ring.record
        staying = state.peers.up & {m.node_id for m in record.members if m.state is MemberState.UP}
        return {
            partition
            for partition, (owners, move) in enumerate(
                zip(record.owners, record.moves, strict=True)
            )
            if move is not None
            and move.phase is MovePhase.COPYING
            and staying.isdisjoint(owners)
            and next(filter(state.peers.up.__contains__, owners), None) == state.node_id
        }

    def _next_victims(self) -> list[Candidate]:
        """The large cache entries among the next rows of the partition."""
        partition = partition_of(self._cursor)
        rows = partial(self.state.reader.scan, self._cursor, partition_range(partition)[1])
        if not (page := self.scan(partition, rows, STEP_ROWS)):
            return []  # the page is being fetched from the disk
        large = (candidate_of(key, row) for key, row in page.rows if len(row) >= ENTRY_BYTES_MIN)
        marked = (it for it in large if it is not None and it.is_marked)
        # If the page has more than ``VICTIMS_MAX`` such entries, the next page begins at the first
        # entry that is left over.
        victims = [*islice(marked, VICTIMS_MAX)]
        left_over = next(marked, None)
        self._cursor = page.following if left_over is None else left_over.key
        return victims
