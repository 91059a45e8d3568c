"""Automatic removals: whenever one is chosen, ``n`` members stay, or three if ``n`` is larger.
The other checkers find a write that is lost by it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from dynamokv.protocol.membership.leaving.lost_owners import lost_members
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.simulation.process import Process


class RemovalChecks:
    """Those of a run in which no operator removes a member."""

    def __init__(self, report: Callable[[str], None], happened: Counter[str]) -> None:
        self._report = report
        self._happened = happened
        self._latest: RingRecord | None = None

    def watch(self, process: Process, *_: object) -> None:
        before, record = self._latest, process.state.ring.topology
        if record is None or (before is not None and record.epoch <= before.epoch):
            return
        self._latest = record
        if before is None or record.recoveries or not lost_members(record) - lost_members(before):
            return
        self._happened["removed by the ring"] += 1
        staying = sum(member.state is MemberState.UP for member in record.members)
        if staying < min(record.n, 3):
            self._report(f"epoch {record.epoch} removes a member, and only {staying} stay")
