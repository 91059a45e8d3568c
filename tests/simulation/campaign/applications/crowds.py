"""Crowds: many concurrent callers in each of several processes, which contend for a few keys.

Rules:
    - Callers come in waves, so that faults meet full batches and a run stays short.
    - Each caller makes its next call when the last one is answered. All calls pass the batcher.
    - Under read leases, all local copies of a key are judged as soon as a write of it is answered.
"""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Final

from dynamokv.runtime.calls.batcher import LOAD_CALLS
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire.messages import Message, PutDone
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.findings import Rule

WAVE_SECONDS: Final = 0.75
"""The mean time between two waves of a single crowd. Larger waves are also more frequent."""

CALLERS: Final = (LOAD_CALLS, LOAD_CALLS, 2 * LOAD_CALLS)
"""Of one process."""

CALLS: Final = 3
"""Of one caller."""

CLAIMED_READS: Final = 10_000
"""Extra reads that each lease holder counts in a wave, so that it keeps its leases under writes."""

LEVELS: Final = (*[Consistency.QUORUM] * 8, Consistency.ONE, Consistency.ALL)
HOT_SHARE: Final = 0.6
WRITE_SHARE: Final = 0.6
DELETE_SHARES: Final = (0.0, 0.0, 0.0, 0.4)
CONTEXT_SHARES: Final = (0.0, 0.0, 0.4, 1.0)
"""Of the writes of one crowd."""


class Crowds(Application):
    """All of one run. Each wave has ``count`` of them."""

    name = "crowds"
    users = 1
    evidence = "answers to crowds"

    def begin(self) -> None:
        self._rest()

    def _rest(self) -> None:
        self.world.during_chaos(
            WAVE_SECONDS / self.count * self.random.uniform(0.2, 1.8), self._wave
        )

    def check(self) -> None:
        for process in (*self.world.users(), *self.world.workers):
            if left := len(process.calls._batcher._under_way):
                text = f"{process.name} still waits for {left} batches"
                self.world.history.report(Rule.LIVENESS, b"", text)

    def _wave(self) -> None:
        for member in self.world.members():
            if holder := member.core.read_leases.holder:
                member.do(partial(holder.on_borrowed, CLAIMED_READS))
        users = self.world.callers()
        for user in self.random.sample(users, min(self.count, len(users))):
            crowd = _Crowd(self, user)
            for _ in range(self.random.choice(CALLERS)):
                crowd.call(CALLS)
        self._rest()


class _Crowd:
    """The callers of one process in one wave. Their calls have equal options, to share batches."""

    def __init__(self, crowds: Crowds, user: Process) -> None:
        self._world, self._user = crowds.world, user
        self._random = random = crowds.random
        self._level, self._options = random.choice(LEVELS), random.getrandbits(32)
        self._context_share = random.choice(CONTEXT_SHARES)
        self._delete_share = random.choice(DELETE_SHARES)

    def call(self, left: int) -> None:
        """Make the next call of a caller that has ``left`` calls to go."""
        workload, user, random = self._world.workload, self._user, self._random
        if not (left and user in self._world.callers()):
            return
        name = random.choice(
            workload.hot if random.random() < HOT_SHARE else workload.cold or workload.hot
        )
        then = partial(self._on_answer, name, left)
        workload.together = True
        if random.random() < WRITE_SHARE:
            tokens = workload.tokens.get((user.name, name), [b""])
            token = random.choice(tokens[-2:]) if random.random() < self._context_share else b""
            value = b"" if random.random() < self._delete_share else workload.value()
            options = Random(self._options)
            workload.write(user, [name], [value], [token], self._level, then, random, options)
        else:
            workload.read(user, [name], self._level, then, random)
        workload.together = False

    def _on_answer(self, name: bytes, left: int, reply: Message) -> None:
        self._world.happened[Crowds.evidence] += 1
        if type(reply) is PutDone and self._world.plan.read_lease:
            self._world.local_reads.look(names=[name])
        self._world.during_chaos(0, partial(self.call, left - 1))
