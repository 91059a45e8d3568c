"""The leader's part in emptying a cache: adds clear marks to the topology, and removes them again.

A *mark* is a range tombstone: it hides the values with a key prefix that were written before it.
The coordinator of a clear asks the leader for one (``WantClear``). Each member then deletes the
hidden values in repeated passes over its store, and reports whether a pass was *clean*: whether it
found none (``Swept``). A *round* ends when every owner has reported a clean pass.

Whenever the leader has no other change to propose, it asks ``next_record``.

Rules:
    - A request or a report counts only while the topology still has the epoch (the serial number)
      that the message names. Otherwise a late request would clear what was written after its call
      had returned.
    - The marks are removed after several rounds in a row with only clean passes, provided that no
      partition is moving. One round is not enough, because repair may copy a hidden value into a
      range that an owner's pass has already read.
    - Even if a hidden value is copied to an owner after the marks are gone, it cannot come back,
      provided that it was ever acknowledged or read. A majority of the owners held such a value,
      and each of them reports a clean pass only once it stores a later Paxos write of the key.
      Every quorum sees that later write, and prefers it. If that write is a tombstone, it is
      garbage-collected in the end, but by then the owners refuse a copy as old as the hidden value.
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
"""How many clean rounds must end before the marks are removed. With three, each pass of the last
round begins after all passes of the first round have ended."""


class ClearProposals:
    """The requests for marks and the reports of passes that this member has received under the
    present topology. ``wake`` prompts the leader to propose its next topology."""

    def __init__(self, ring: RingMap, wake: Callable[[], None]) -> None:
        self._ring = ring
        self._wake = wake
        self.reset()

    def reset(self) -> None:
        """Forget all requests and reports, because the topology has changed."""
        self._wanted: set[Selection] = set()  # the marks to add, as (prefix, key lengths)
        self._absent: set[bytes] = set()  # the members for which the clears will not wait
        # The members that have reported a clean pass in the present round.
        self._clean: set[bytes] = set()
        # The number of rounds since the last pass that was not clean.
        self._rounds = 0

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
        """The next topology to propose, or ``None``. It adds the wanted marks, or it removes all
        marks once their hidden values are deleted."""
        if self._wanted:
            return topology.cleared(self._wanted, self._absent)
        if self._rounds >= CLEAN_ROUNDS and not any(topology.moves):
            return topology.swept()
        return None
