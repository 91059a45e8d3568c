"""The leader's part in emptying a cache: adds clear marks to the topology, and removes them again.

A *mark* is a range tombstone: it hides the values with a key prefix that were written before it.
The coordinator of a clear asks the leader for one (``WantClear``). Each member then deletes the
hidden values in repeated passes over its store, and reports whether a pass was *clean*: whether it
found none (``Swept``). A *round* ends when every owner has reported a clean pass.

Whenever the leader has no other change to propose, it asks ``next_record``.

Rules:
    - A request or a report counts only under the epoch that it names. A late request would clear
      what was written after its call had returned.
    - The marks go when every owner has found no cleared value, for several rounds, and no partition
      moves. One round is not enough, because repair may copy a value behind an owner's sweep.
    - A copy that comes later still cannot bring back a value that was acknowledged or read. A
      majority held that value, and each of them is clean only once it stores a later Paxos write of
      the key. Every quorum sees that write, and prefers it. By the time it is collected as a
      tombstone, the owners refuse so old a copy.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.ring.record import RingRecord, Selection
from dynamokv.wire.messages.clears import Swept, WantClear

CLEAN_ROUNDS: Final = 3
"""Each pass of the third round begins after all passes of the first have ended."""


class ClearProposals:
    """What one member has heard under the present epoch. ``wake`` has the next record proposed."""

    def __init__(self, ring: RingMap, wake: Callable[[], None]) -> None:
        self._ring = ring
        self._wake = wake
        self.reset()

    def reset(self) -> None:
        """Another epoch begins."""
        self._wanted: set[Selection] = set()  # the marks to add, as (prefix, key lengths)
        self._absent: set[bytes] = set()  # the members for which the clears will not wait
        self._clean: set[bytes] = set()  # those with a clean pass in the present round
        self._rounds = 0  # since the last pass that was not clean

    def on_want(self, _: bytes, want: WantClear) -> list[Effect]:
        wanted = self._wanted | {(want.prefix, tuple(want.lengths))}
        count = len(wanted.union(mark.selection for mark in self._ring.clears))
        if want.epoch == self._ring.epoch and count <= limits.CLEAR_MARKS_MAX:
            self._wanted = wanted
            self._absent.update(want.absent)
            self._wake()
        return []

    def on_swept(self, peer: bytes, report: Swept) -> list[Effect]:
        if not report.is_clean:
            self._clean = set()
            self._rounds = 0
        elif report.epoch == self._ring.epoch:
            self._clean.add(peer)
            if all(map(self._clean.issuperset, self._ring.owners)):
                self._clean = set()
                self._rounds += 1
        return []

    def next_record(self, topology: RingRecord) -> RingRecord | None:
        """The topology with the wanted marks, or without any once they are swept; else None."""
        if self._wanted:
            return topology.cleared(self._wanted, self._absent)
        if self._rounds >= CLEAN_ROUNDS and not any(topology.moves):
            return topology.swept()
        return None
