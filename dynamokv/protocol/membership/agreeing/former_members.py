"""Former members: the connections to members that have left are kept for a while.

A member that leaves is the last to learn of it, and coordinates writes until then. If the others
closed their connections to it at once, it would miss the replicas' answers, and the topology that
removes it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dynamokv.protocol.base.effects import Disconnect, Effect
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.types import NodeId

LINGER_SECONDS: Final = 5.0
"""How long a link is kept, for the answers to requests under way."""


class FormerMembers:
    """The members that have left lately, with the time until which their connections are kept.
    ``Lifecycle`` adds them with each new topology, and calls ``tick``."""

    def __init__(self, state: ProcessState) -> None:
        self.state = state
        self._until: dict[NodeId, float] = {}

    def add(self, peers: Iterable[NodeId]) -> None:
        """Note that these peers have left the ring."""
        until = self.state.clock.monotonic() + LINGER_SECONDS
        self._until.update(dict.fromkeys(peers, until))

    def tick(self, now: float) -> list[Effect]:
        """Disconnect from the former members whose time is over, and forget what was known
        of them.
        """
        over = [peer for peer, until in self._until.items() if until <= now]
        for peer in over:
            del self._until[peer]
            self.state.forget_member(peer)
        return [Disconnect(peer) for peer in over]
