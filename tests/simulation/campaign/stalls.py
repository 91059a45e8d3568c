"""What a ring has to do while disks stall, and afterwards.

Rules:
    - If one disk hangs and nothing else is wrong, no call fails that begins five seconds later,
      also on the stalled member. Only calls that need more than a majority may.
    - If all disks are slow and nothing else is wrong, no such call with a long timeout fails.
    - After healing, each member takes part again without a restart, and all others know that.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import TYPE_CHECKING, Final

from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND, nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

NOTICE_SECONDS: Final = 5.0
RETURN_SECONDS: Final = 10.0

PATIENT_MS: Final = 15_000
"""A timeout that outlasts slow disks."""

RARE_STATES: Final = (
    "disk_stalls",
    "withdrawals",
    "returns without a restart",
    "calls judged: hanging disk",
    "calls judged: all disks slow",
    "calls judged on a withdrawn member",
    "power cuts during a stall",
    "power cuts of a withdrawn member",
    "cold reads",
    "cold reads that hung",
    "trees replayed from their journal",
    "reads with an owner away",
    "atomic histories",
)
"""What the runs of slow and hanging disks have to reach."""

_WITHIN_A_MAJORITY: Final = (Consistency.ONE, Consistency.QUORUM)


class StallChecks:
    """The checks of one run."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._withdrawn: set[Process] = set()
        self._fault, self._served_from_ns = "", inf

    def begin(self) -> None:
        """Watch all members and calls, if the plan has stalls."""
        if self.world.plan.has_stalls:
            self.world.cluster.watchers.append(self._count_withdrawals)
            self.world.workload.observers.append(self._observe)
            self.world.application("atomic keys").on_end = self._judge

    def demand_service(
        self, fault: str, after_seconds: float, budget_ms: int = 1_500
    ) -> Callable[[], None]:
        """If this is the run's only fault, calls that begin so much later, and have this timeout,
        must succeed. Returns a function that ends the demand."""

        def end() -> None:
            self._served_from_ns = inf

        plan = self.world.plan
        is_roomy = (
            plan.in_flight_max > 8 and plan.cold_read_ms <= 50 and plan.budget_ms >= budget_ms
        )
        if len(plan.families) == 1 and min(plan.n, plan.members) >= 3 and is_roomy:
            self._fault = fault
            self._served_from_ns = self.world.now_ns + nanoseconds(after_seconds)
        return end

    def _observe(self, user: Process, asked: m.Message) -> Callable[[m.Message], None]:
        began_ns, had_withdrawn = self.world.now_ns, {*self._withdrawn}

        def on_answer(reply: m.Message) -> None:
            # Of many slow disks, one recovers last. Its member withdraws, and so cannot finish the
            # writes that it coordinates.
            is_open = type(reply) is m.Failed and reply.code == m.FailedCode.INDETERMINATE
            has_withdrawn = self._fault == "all disks slow" and self._withdrawn - had_withdrawn
            if not (is_open and has_withdrawn):
                self._on_answer(user, asked, began_ns, reply)

        return on_answer

    def _on_answer(self, user: Process, asked: m.Message, began_ns: int, reply: m.Message) -> None:
        # An atomic call may repeat its request, so it is judged as a whole.
        if type(asked) in (m.GetRequest, m.PutRequest) and asked.level in _WITHIN_A_MAJORITY:
            self._judge(user, type(asked).__name__, began_ns, type(reply) is m.Failed and reply)

    def _judge(self, user: Process, call: str, began_ns: int, error: object) -> None:
        if began_ns < self._served_from_ns:
            return
        self.world.happened[f"calls judged: {self._fault}"] += 1
        self.world.happened["calls judged on a withdrawn member"] += user in self._withdrawn
        if error:
            which = f"{call} of {user.name} from {began_ns / SECOND:.3f} s"
            self._report(f"with the fault {self._fault!r} alone, the {which} failed: {error!r}")

    def _count_withdrawals(self, process: Process, _: Event | None, __: list[Effect]) -> None:
        had_withdrawn = process in self._withdrawn
        if process.committer is not None and process.state.health.stalled != had_withdrawn:
            self._withdrawn ^= {process}
            name = "returns without a restart" if had_withdrawn else "withdrawals"
            self.world.happened[name] += 1

    def check(self) -> None:
        """All is healed: wait until no member knows of a stall."""
        self.world.cluster.wait(lambda: not self._believers(), RETURN_SECONDS)
        for name in self._believers():
            self._report(f"{name} still knows of a stall, {RETURN_SECONDS} s after healing")

    def _believers(self) -> list[str]:
        members = self.world.members()
        return [it.name for it in members if it.state.peers.stalled or it.state.health.stalled]

    def _report(self, text: str) -> None:
        self.world.history.report(Rule.STALLS, b"", text)
