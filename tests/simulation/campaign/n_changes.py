"""The operator who changes ``n``, and repeats the last wish until the ring has promised it."""

from __future__ import annotations

from collections import Counter
from typing import Final

from dynamokv.limits import SAFE_COPIES
from dynamokv.ring.record import MemberState, RingMember, RingRecord
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from tests.simulation.campaign.checkers.wishes import N
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.region_changes import RegionChanges
from tests.simulation.campaign.ring_changes import CALL_SECONDS

AGAIN_SECONDS: Final = 1.0
CALL_MS: Final = round(CALL_SECONDS * 1_000)


class NChanges(RegionChanges):
    """What ``n`` is to be.

    Attributes:
        wished: ``n`` at the founding, and each one that the operator has asked for since.
    """

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self.wished = [plan.first_n]
        self._repeats_ns = 0

    def change_n(self, n: int) -> None:
        """From now on the operator wants this one."""
        self.wished.append(n)
        self._ask_for_n()

    def tend(self) -> None:
        """Also ask for ``n`` again."""
        record = self.record()
        if record and self.now_ns >= self._repeats_ns:
            is_open = not self._is_promised() and not self.wishes.waiting(N)
            if is_open or record.n != self.wished[-1]:
                self._ask_for_n()
        super().tend()

    def _is_promised(self) -> bool:
        return len(self.wished) == 1 or self.wishes.is_certain(N, self.wished[-1])

    def _ask_for_n(self) -> None:
        n, user = self.wished[-1], self.pick(self.random)
        if user not in self.callers():
            return
        self._repeats_ns = self.now_ns + nanoseconds(AGAIN_SECONDS)
        numbers = [str(n), str(user.state.ring.epoch)]
        request = m.ManageRequest(0, 0, CALL_MS, m.Management.CHANGE_N, numbers)
        self.ask_for(N, n, user, request, lambda reply: self._on_answer(user, n, reply))

    def _on_answer(self, user: Process, n: int, reply: m.Message) -> None:
        if type(reply) is m.Failed:
            self.happened["refused to change n"] += 1
        else:
            self.happened["done: change n"] += 1
            self._check_answer(user, n)

    def _check_answer(self, user: Process, n: int) -> None:
        record = user.state.ring.record
        sizes = [Counter(map(self.region_of.__getitem__, it)).values() for it in record.owners]
        if record.n != n or max(map(max, sizes)) > n:
            text = f"{user.name} says that the owners match n={n}, in epoch {record.epoch}"
            self.history.report(Rule.MEMBERSHIP, b"", text)

    def unfinished(self, record: RingRecord) -> list[int]:
        """The partitions that lack their number of owners in some region, or have one that goes."""
        staying = {it.node_id: it for it in record.members if it.state is MemberState.UP}
        wanted = {
            region: copies_among(
                [it for it in staying.values() if self.region_of[it.node_id] == region], record
            )
            for region in map(self.region_of.__getitem__, staying)
        }
        # No region gets more extra copies than the first.
        if first := record.regions and wanted.get(record.regions[0]):
            least, most = max(SAFE_COPIES, first[0]), max(SAFE_COPIES, first[-1])
            wanted = {
                region: range(min(its[0], least), min(its[-1], most) + 1)
                for region, its in wanted.items()
            }

        def is_finished(owners: tuple[NodeId, ...]) -> bool:
            has = Counter(map(self.region_of.__getitem__, owners))
            return staying.keys() >= {*owners} and all(has[it] in wanted[it] for it in wanted)

        return [at for at, owners in enumerate(record.owners) if not is_finished(owners)]

    def copies_rest(self) -> bool:
        """Whether the ring has the last ``n`` that was asked for, and its owners match."""
        record = self.record()
        is_asked = record is not None and record.n == self.wished[-1] and self._is_promised()
        return is_asked and not self.unfinished(record)


def copies_among(members: list[RingMember], record: RingRecord) -> range:
    """The numbers of copies that the manual allows a key on these members of one region.

    That is ``n``, or one on each member. Copies beyond the third need a disk, if the ring has any.
    Among three or more zones, those may be missing that would give one zone half of them.
    """
    takers = [it for it in members if it.durable or not record.durable]
    most = min(record.n, max(len(takers), min(len(members), SAFE_COPIES)))
    zones = Counter(it.zone or it.node_id for it in takers).values()
    least = most
    while (
        least > SAFE_COPIES <= len(zones) and sum(min(it, (least - 1) // 2) for it in zones) < least
    ):
        least -= 1
    return range(least, most + 1)
