"""Gets, puts and deletes of ordinary keys, which every run has."""

from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from tests.simulation.campaign.application import Application


class Keys(Application):
    """The calls are those of ``workload.py``, and the checkers of all keys judge them."""

    name = "keys"
    evidence = "PutDone"

    def begin(self) -> None:
        self.world.workload.begin()

    def busiest(self) -> bytes:
        return self.world.workload.hot[0]

    def write(self, at: Process, level: int = Consistency.QUORUM) -> None:
        workload = self.world.workload
        workload.write(at, [self.busiest()], [workload.value()], [b""], level)

    def delete(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self.world.workload.write(at, [self.busiest()], [b""], [b""], level)

    def read(self, at: Process, level: int = Consistency.QUORUM) -> None:
        self.world.workload.read(at, [self.busiest()], level)
