"""Read barrier: a member agrees to the collection of tombstones only when the reads that it began
earlier have ended, like the grace period of read-copy-update (RCU).

A read merges answers of different moments. Without the barrier, one answer could show a value whose
deletion had not reached its owner yet. Another could come from after the tombstone was dropped.
Merged, the two answers would give the deleted value.

One member leads a collection, and asks all members to agree before any tombstone is dropped. The
last step before the deletion is ``ADOPT`` (``round.py``). Each member's tombstone collector delays
its answer to that step (``Agreed``) in this barrier: it calls ``hold``, and then ``release`` on its
ticks. Tombstones are dropped only in the partitions that every member's answer lists. Safety
depends on no clock: a read may take any time, and a member that is paused does not answer.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from typing import Protocol

from dynamokv import limits
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.rounds import Agreed


class PendingReads(Protocol):
    def partitions_read(self, partitions: Collection[int], before: int) -> set[int]:
        """The partitions, among these, that unanswered reads with ids below ``before`` need.

        It must also end the earlier reads of these partitions that have replied, and only wait to
        repair stale owners. Such a repair could write a deleted value back.
        """


class _HeldAnswer(NamedTuple):
    """An answer to ``peer`` that waits for the reads with ids below ``before``. It waits no longer
    than until the monotonic time ``until``."""

    peer: bytes
    answer: Agreed
    before: int
    until: float


class ReadBarrier:
    """The answers that a member delays until its earlier reads have ended.

    Attributes:
        due: when ``release`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, reads: PendingReads, new_id: Callable[[], int]) -> None:
        self.due = math.inf
        self._reads = reads
        self._new_id = new_id
        self._held: list[_HeldAnswer] = []

    def hold(self, peer: bytes, answer: Agreed, now: float) -> None:
        """Delay this answer until all reads that are in progress now have ended."""
        until = now + limits.READ_BARRIER_SECONDS
        # Request ids rise, so all reads in progress have ids below a new one.
        self._held.append(_HeldAnswer(peer, answer, self._new_id(), until))
        self.due = now

    def release(self, now: float) -> list[tuple[bytes, Agreed]]:
        """Answers that are due, each with the peer that it is for."""
        if now < self.due:
            return []
        released = []
        waiting = []
        for held in self._held:
            peer, (id, partitions), before, until = held
            read = self._reads.partitions_read(partitions, before)
            if read and now < until:
                waiting.append(held)
            else:
                # After the time limit, agree without the partitions that are still being read. So a
                # read with a timeout of minutes delays the collection only in its own partitions.
                released.append((peer, Agreed(id, [p for p in partitions if p not in read])))
        self._held = waiting
        self.due = now + limits.COLLECT_STEP_SECONDS if waiting else math.inf
        return released
