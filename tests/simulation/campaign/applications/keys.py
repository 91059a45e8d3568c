"""Gets, puts and deletes of ordinary keys, which every run has."""

from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.quiet_phase import QuietPhase


class Keys(Application):
    """The calls are those of ``workload.py``, and the checkers of all keys judge them."""

    name = "keys"
    evidence = "PutDone"

    def begin(self) -> None:
        self.world.workload.begin()

    def check(self) -> None:
        """Writes without an owner reach the owners, and from then on reads have to know them."""
        history = self.world.history
        if any(it.in_hints for it in history.keys.values()):
            if undelivered := QuietPhase(self.world, lambda *_: None).everything_is_handed_over():
                history.report(Rule.HINTS, b"", undelivered)
            for it in history.keys.values():
                it.in_hints = 0

    def busiest(self) -> bytes:
        return self.world.workload.hot[0]

    def write(self, at: Process, level: int = Consistency.QUORUM) -> None:
        workload = self.world.workload
        workload.write(at, [self.busiest()], [workload.value()], [b""], level)

    def delete(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self.world.workload.write(at, [self.busiest()], [b""], [b""], level)

    def read(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self.world.workload.read(at, [self.busiest()], level)
