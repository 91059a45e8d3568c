"""Users of a web application behind a load balancer: a user makes one request after the other,
each by another process than the last, and their writes carry no context.

Knows: requests, replies, keys of its own. Must not know: faults; what may be shown afterwards.

Rules:
    - A user's next request leaves only after the answer to the last one, and mostly at once: its
      owners may not all have the last write yet. If no answer comes, the user goes on later.
    - No two users share a key, but for the last two, whose writes may be concurrent. No context
      writer shares any.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from dynamokv.protocol.coordinator.batch import group
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency, replicas_needed
from dynamokv.wire.messages import Message
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.workload import BATCH_SHARE, Workload

if TYPE_CHECKING:
    from tests.simulation.campaign.process_manager import ProcessManager

VISITS_PER_REQUEST: Final = 0.04
"""Visits that a user makes for each request of the other users."""

REQUESTS_MAX: Final = 8
"""Of one visit."""

WRITE_SHARE: Final = 0.7
DELETE_SHARE: Final = 0.3
"""Of the writes."""

THINK_SECONDS: Final = (0.0, 0.0, 0.001, 0.01)
"""Between an answer and the next request: a browser that follows a redirect takes none."""

ANY_MAJORITY: Final = -1
"""The number of replicas that is a majority of the owners."""

LEVELS: Final = (*[Consistency.QUORUM] * 6, Consistency.ALL, ANY_MAJORITY, Consistency.ONE)
"""Only ``ONE`` promises nothing."""


class Sessions(Application):
    """All of one run."""

    name = "sessions"
    users = 3
    evidence = "answers in sessions"

    def begin(self) -> None:
        for number in range(self.count):
            shared = self.count > 2 and number == self.count - 1
            Session(self.world, number, number - shared).rest()


class Session:
    """One user.

    Attributes:
        names: of the two keys that it writes, alone or in a batch.
        last: the process that made its last request.
    """

    def __init__(self, world: ProcessManager, number: int, account: int) -> None:
        self.world = world
        self.workload: Workload = world.workload
        self.random = Random(f"{world.plan.seed} session {number}")
        self.number = number
        self.names = [name_of(b"", b"user%d %s" % (account, what)) for what in (b"login", b"cart")]
        self.last: Process | None = None
        self._left = 0
        self._turn = 0
        self._values = 0

    def rest(self) -> None:
        """Come back after a while."""
        self._left = self.random.randint(2, REQUESTS_MAX)
        pause = 1 / (VISITS_PER_REQUEST * self.world.plan.operations_per_second)
        self._later(pause * self.random.uniform(0.2, 1.8))

    def _later(self, seconds: float) -> None:
        """Ask then, unless this user does something else before."""
        self._turn += 1
        turn = self._turn

        def ask() -> None:
            if self._turn == turn:
                self._ask()

        self.world.during_chaos(seconds, ask)

    def _ask(self) -> None:
        ready = self.world.callers()
        others = [one for one in ready if one is not self.last]
        budget_seconds = self.world.plan.budget_ms / 1_000
        if not others:
            self._later(budget_seconds)
            return
        self.last = user = self.random.choice(others)
        # An answer is lost with the process that waits for it.
        self._later(2 * budget_seconds)
        turn = self._turn

        def answered(_: Message) -> None:
            if self._turn != turn:
                return
            self.world.happened[Sessions.evidence] += 1
            self._left -= 1
            if self._left:
                self._later(self.random.choice(THINK_SECONDS))
            else:
                self.rest()

        names, level = self._names(user), self._level(user)
        if self._left == 1 or self.random.random() >= WRITE_SHARE:
            self.workload.read(user, names, level, answered, self.random)
        else:
            delete = self.random.random() < DELETE_SHARE
            values = [b"" if delete else self._value() for _ in names]
            tokens = [b""] * len(names)
            self.workload.write(user, names, values, tokens, level, answered, self.random)

    def _names(self, user: Process) -> list[bytes]:
        """The first key, or a batch of both, if they have the same owners."""
        if self.random.random() >= BATCH_SHARE:
            return self.names[:1]
        return [self.names[at] for at in group(user.state, self.names, [0] * len(self.names))[0]]

    def _level(self, user: Process) -> int:
        level = self.random.choice(LEVELS)
        if level != ANY_MAJORITY:
            return level
        return replicas_needed(Consistency.QUORUM, len(user.state.ring.locate(self.names[0])[1]))

    def _value(self) -> bytes:
        """Like no other."""
        self._values += 1
        value = b"u%d.%d" % (self.number, self._values)
        return value.ljust(self.random.randint(1, self.world.plan.values_bytes), b".")
