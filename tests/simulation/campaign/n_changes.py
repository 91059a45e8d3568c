"""The operator who changes ``n``, and repeats the last wish until the ring has it."""

from __future__ import annotations

from collections import Counter
from typing import Final

from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import RaiseLevel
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
        self._calls: list[tuple[int, int]] = []  # unanswered: each ``n``, and until when

    def change_n(self, n: int) -> None:
        """From now on the operator wants this one."""
        self.wished.append(n)
        self._ask_for_n()

    def tend(self) -> None:
        """Also ask for ``n`` again."""
        record = self.record()
        if record and record.n != self.wished[-1] and self.now_ns >= self._repeats_ns:
            self._ask_for_n()
        super().tend()

    def _ask_for_n(self) -> None:
        n, user = self.wished[-1], self.pick(self.random)
        if user not in self.callers():
            return
        self._repeats_ns = self.now_ns + nanoseconds(AGAIN_SECONDS)
        call = n, self.now_ns + nanoseconds(CALL_SECONDS)
        self._calls.append(call)
        numbers = [str(n), str(user.state.ring.epoch)]
        request = m.ManageRequest(0, 0, CALL_MS, m.Management.CHANGE_N, numbers)
        self.workload.manage(user, request, lambda reply: self._on_answer(user, call, reply))

    def _on_answer(self, user: Process, call: tuple[int, int], reply: m.Message) -> None:
        self._calls.remove(call)
        if type(reply) is m.Failed:
            self.happened["refused to change n"] += 1
        elif level := codec.decode(reply.document).get("needs_level"):
            self.after(0.0, lambda: self._raise_level(user, level))
        else:
            self.happened["done: change n"] += 1
            self._check_answer(user, call[0])

    def _raise_level(self, user: Process, level: int) -> None:
        """As ``change_n`` does, before it asks again."""

        def done(reply: m.Message) -> None:
            if type(reply) is not m.Failed:
                self._repeats_ns = 0
            elif reply.code == m.FailedCode.UNSUPPORTED:
                self.happened["n kept for an earlier release"] += 1

        if user in self.callers():
            self.workload.ask(user, RaiseLevel(0, 0, self.plan.budget_ms, level), done)

    def _check_answer(self, user: Process, n: int) -> None:
        record = user.state.ring.record
        sizes = [Counter(map(self.region_of.__getitem__, it)).values() for it in record.owners]
        if record.n != n or max(map(max, sizes)) > n:
            text = f"{user.name} says that the owners match n={n}, in epoch {record.epoch}"
            self.history.report(Rule.MEMBERSHIP, b"", text)

    def unfinished(self, record: RingRecord) -> list[int]:
        """The partitions that lack ``n`` owners in each region, or one on each of its members if
        those are fewer. Members that go do not count."""
        staying = {it.node_id for it in record.members if it.state is MemberState.UP}
        sizes = Counter(self.region_of[it] for it in staying)
        wanted = {region: min(size, record.n) for region, size in sizes.items()}
        return [
            partition
            for partition, owners in enumerate(record.owners)
            if not staying.issuperset(owners)
            or Counter(map(self.region_of.__getitem__, owners)) != wanted
        ]

    def copies_rest(self) -> bool:
        """Whether the ring has the last ``n`` that was asked for, and its owners match."""
        record, n = self.record(), self.wished[-1]
        if any(self.now_ns < ns for other, ns in self._calls if other != n):
            return False  # that call may still take effect
        return record is not None and record.n == n and not self.unfinished(record)
