"""Applications that make many calls at one moment, as ``asyncio.gather`` does: calls that are alike
reach the ring as one request (``simulation/process.py``).

Knows: the keys of the workload, and how it reads and writes. Must not know: what is joined.

Rules:
    - Each call is a request of its own for its caller: so the history hears of it, and so all
      checkers look at it.
    - Most calls of a burst are alike. Some ask for another level, have a context, or come twice for
      one key.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.workload import LEVELS, Workload

if TYPE_CHECKING:
    from tests.simulation.campaign.process_manager import ProcessManager

BURSTS_PER_REQUEST: Final = 0.02
"""Bursts for each request of the other users."""

CALLS: Final = (2, 3, 5, 10, 40)
"""Of one burst. The last ones are more than one batch takes."""

ALIKE_SHARE: Final = 0.9
CONTEXT_SHARE: Final = 0.1
DELETE_SHARE: Final = 0.2
"""Of the writes."""


class Gathers(Application):
    """All of one run."""

    name = "gathers"
    users = 1
    evidence = "gathered calls"

    def begin(self) -> None:
        for number in range(self.count):
            Gatherer(self.world, number).rest()


class Gatherer:
    """One application, in another process each time."""

    def __init__(self, world: ProcessManager, number: int) -> None:
        self.world = world
        self.workload: Workload = world.workload
        self.random = Random(f"{world.plan.seed} gather {number}")
        self.number = number
        self._values = 0

    def rest(self) -> None:
        """Ask again after a while."""
        pause = 1 / (BURSTS_PER_REQUEST * self.world.plan.operations_per_second)
        self.world.during_chaos(pause * self.random.uniform(0.2, 1.8), self._ask)

    def _ask(self) -> None:
        users = self.world.callers()
        if users:
            user = self.random.choice(users)
            usual = self.random.getrandbits(32)
            self.workload.together = True
            for _ in range(self.random.choice(CALLS)):
                if user.alive:
                    alike = self.random.random() < ALIKE_SHARE
                    self._call(user, Random(usual if alike else self.random.getrandbits(32)))
            self.workload.together = False
        self.rest()

    def _call(self, user: Process, options: Random) -> None:
        """One with these options: the same ones make the same call, of some key."""
        name = self.random.choice(self.workload.hot + self.workload.cold)
        self.world.happened[Gathers.evidence] += 1
        level = options.choice(LEVELS)
        if options.random() < 0.5:
            self.workload.read(user, [name], level, dice=self.random)
            return
        tokens = self.workload.tokens.get((user.name, name), [b""])
        token = tokens[-1] if self.random.random() < CONTEXT_SHARE else b""
        value = b"" if options.random() < DELETE_SHARE else self._value()
        dice = self.random
        self.workload.write(user, [name], [value], [token], level, dice=dice, options=options)

    def _value(self) -> bytes:
        """Like no other."""
        self._values += 1
        value = b"g%d.%d" % (self.number, self._values)
        return value.ljust(self.random.randint(1, self.world.plan.values_bytes), b".")
