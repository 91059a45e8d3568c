"""Founder election: the seeds choose by Paxos which of them founds the ring.

So any majority of the seeds founds a ring, and two of them never found one each. The seeds vote by
address, in epoch 0 of the register that later chooses the records (``ballots``).

Rules:
    - The value is the founder's address, not its record. A record that another seed completed could
      name a process that has ended, and no ring could be changed without that member.
    - The least seed stands at once. Another one stands when all before it have been silent for a
      while, so that a seed that restarts is waited for.
    - A seed that learns of another winner says so. The winner may have restarted since it stood,
      and would wait for the lesser seed for ever.
    - There is no election if the application says how many members it expects, because these need
      be no majority. Nor is there one among the processes behind a shared name, whose addresses
      change. Then the least seed founds (``joining``).
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from dynamokv.protocol.effects import Effect
from dynamokv.protocol.membership.ballots import Ballots
from dynamokv.protocol.node_state import NodeState

SILENT_SECONDS: Final = 5.0
"""How long all lesser seeds are silent before a seed stands as the founder: enough to restart."""


class FounderElection:
    """One seed's part in the election.

    Attributes:
        winner: the address of the elected seed; empty while this process does not know it.
    """

    def __init__(self, state: NodeState, ballots: Ballots) -> None:
        self.winner = ""
        self._state = state
        self._ballots = ballots
        self._began = state.clock.monotonic()
        self._heard_at: dict[bytes, float] = {}

    @property
    def is_held(self) -> bool:
        """Whether the founder of these seeds is elected."""
        state = self._state
        is_fixed = all(addresses == (seed,) for seed, addresses in state.seeds.items())
        return is_fixed and state.settings.expect_members is None

    def heard(self, seed: bytes) -> None:
        """This seed has answered."""
        self._heard_at[seed] = self._state.clock.monotonic()

    def is_turn_of(self, own: Collection[str], now: float) -> bool:
        """Whether the process with these addresses has won, or stands in for silent seeds."""
        if self.winner:
            return self.winner in own
        if not self.is_held:
            return False
        for seed in sorted(self._state.seeds):
            if now - self._heard_at.get(seed.encode(), self._began) < SILENT_SECONDS:
                return False
            if seed in own:
                return True
        return False

    def stand(self, others: Collection[bytes]) -> list[Effect]:
        """Ask the other seeds for their votes, unless an attempt is in progress."""
        ballots = self._ballots
        if ballots.is_busy:
            return []
        ballots.seeds = (self._state.node_id, *others)
        return ballots.propose(self._state.settings.address.encode())
