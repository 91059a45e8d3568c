"""Applications that extend the expiry of values which others write.

Knows: the keys of the workload. Must not know: what may be shown afterwards.

Rules:
    - A touch may take effect whatever its answer says. Only what an answer has promised is held.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from dynamokv.records import record as records
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Message
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.key_history import KeyHistory
from tests.simulation.campaign.workload import Workload

if TYPE_CHECKING:
    from tests.simulation.campaign.process_manager import ProcessManager

TOUCHES_PER_REQUEST: Final = 0.3
"""First touches for each request of the other users."""

TTLS_MS: Final = (1, 200, 200, 500, 3_000, 86_400_000)

RENEWALS_MAX: Final = 10

RENEWED_AT: Final = (0.5, 0.9, 1.0, 1.05)
"""After this share of its time to live a value is touched again: in time, or a little too late."""


class Touches(Application):
    """All of one run."""

    name = "touches"
    users = 1
    evidence = "touches"

    def begin(self) -> None:
        for number in range(self.count):
            Toucher(self.world, number).rest()


class Toucher:
    """One application, in another process each time."""

    def __init__(self, world: ProcessManager, number: int) -> None:
        self.world = world
        self.workload: Workload = world.workload
        self.random = Random(f"{world.plan.seed} toucher {number}")

    def rest(self) -> None:
        """Ask again after a while."""
        pause = 1 / (TOUCHES_PER_REQUEST * self.world.plan.operations_per_second)
        self.world.during_chaos(pause * self.random.uniform(0.2, 1.8), self._ask)

    def _ask(self) -> None:
        name = self.random.choice(self.workload.hot + self.workload.cold[:10])
        self._touch(name, self.random.choice(TTLS_MS), self.random.randrange(RENEWALS_MAX))
        self.rest()

    def _touch(self, name: bytes, ttl_ms: int, renewals: int) -> None:
        users = self.world.callers()
        if not users:
            return
        user = self.random.choice(users)
        history = self.workload.history.of(user.state.ring.locate(name)[0])
        history.begin_touch()
        budget_ms = self.world.plan.budget_ms
        request = m.Touch(0, 0, budget_ms, Consistency.QUORUM, ttl_ms, name)

        def done(reply: Message) -> None:
            if type(reply) is m.GetDone and reply.records[0]:
                self._note(history, reply.records[0])

        self.workload.ask(user, request, done, self.random)
        if renewals:
            pause = ttl_ms / 1_000 * self.random.choice(RENEWED_AT)
            self.world.during_chaos(pause, lambda: self._touch(name, ttl_ms, renewals - 1))

    def _note(self, history: KeyHistory, record: bytes) -> None:
        """What an answer promises."""
        self.workload.happened["touches"] += 1
        for version in records.decode(record).versions:
            until_ms = max(version.expires_ms, history.lives_until.get(version.dot, 0))
            history.lives_until[version.dot] = until_ms
