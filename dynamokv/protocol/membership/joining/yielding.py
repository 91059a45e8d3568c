"""Yielding: a ring that has never been written to dissolves by two-phase commit, and its members
join the other ring that runs at their seeds.

New hosts that start before the old one cannot know of its ring, and found their own.

Rules:
    - Rings are rivals only if they have the same cluster name and layout, and neither is in memory.
      If both could yield, the one with the lower id does. A member without seeds or without a
      directory never yields.
    - Every member has a veto, because a write at ``ONE`` may be on a single member. Rows, hints,
      writes under way, the horizons of collected rows and a damaged store all count as writes.
    - A member that has agreed is *sealed*: it serves nothing, so no write gets between the check
      and the decision. Nobody is sealed while a member is away, and none after a veto.
    - Calls wait meanwhile, as for owners that restart.
    - A seal lapses, and is lost in a restart. So each member checks its store again at the commit:
      whatever fails, no write is discarded.
    - A member that has missed the commit finds another ring at the addresses of the others, and
      goes on without their votes.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.protocol import effects as e
from dynamokv.protocol.effects import Effect, Send
from dynamokv.protocol.membership.replies import same_name
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire import keys as row_keys
from dynamokv.wire.features import Feature
from dynamokv.wire.rivals import Rival, Yield, YieldStep

ATTEMPT_SECONDS: Final = 2.0
"""An attempt that does not have all votes after this time has failed."""

SEAL_SECONDS: Final = 2 * ATTEMPT_SECONDS
"""A seal outlasts its attempt, and the way of the commit."""

YIELDS: Final = "this ring was never written to, and yields to another one at its seeds"

_TRACES: Final = (
    (b"", row_keys.END_OF_DATA),
    (row_keys.HINTS, row_keys.END_OF_HINTS),
    (row_keys.HORIZONS, row_keys.WATERMARK_ROW),
)


class Yielding:
    """One member's part.

    Args:
        on_yielded: ends this member.

    Attributes:
        is_writing: whether a write is under way here.
        seal: why this member serves nothing for now; empty unless it is sealed.
        successor: an address of the ring that it has yielded to; empty if it has not.
        defectors: members at whose addresses another ring answers.
    """

    def __init__(self, state: NodeState, on_yielded: Callable[[], list[Effect]]) -> None:
        self.state = state
        self.is_writing: Callable[[], bool] = bool
        self.seal = self.successor = ""
        self.defectors: set[bytes] = set()
        self._on_yielded = on_yielded
        self._is_vetoed = False
        self._sealed_until = self._attempt_ends = -inf
        self._attempt = 0
        self._prepared: set[bytes] = set()

    def load(self) -> bool:
        """Whether an earlier run has yielded."""
        with suppress(StorageError):  # a damaged store stays
            row = self.state.reader.newest(row_keys.SUCCESSOR_ROW) or b""
            self.successor = row.decode(errors="replace")
        return bool(self.successor)

    def tick(self, now: float) -> None:
        if now >= self._sealed_until:
            self.seal = ""

    def introduce(self, link: bytes, *, is_answer: bool = False) -> Effect:
        """Tell a member of another ring of this one."""
        ring, address = self.state.topology, self.state.settings.address
        assert ring is not None
        layout = ring.cluster, ring.partitions, ring.n, ring.durable
        return e.AskAnyRing(link, Rival(is_answer, *layout, ring.cluster_id, address, self.stays()))

    def stays(self) -> bool:
        """Whether this member knows that its ring will never yield."""
        state = self.state
        is_able = state.settings.durable and state.seeds and not state.doubt.partitions
        self._is_vetoed = self._is_vetoed or not is_able or self.is_writing() or self._has_traces()
        return self._is_vetoed

    def _has_traces(self) -> bool:
        try:
            return any(any(self.state.reader.scan(*rows)) for rows in _TRACES)
        except StorageError:
            return True

    def may_unite(self, rival: Rival) -> bool:
        """Whether one of the two rings may yield, as far as is known."""
        ring = self.state.topology
        assert ring is not None
        fits = (ring.partitions, ring.n) == (rival.partitions, rival.n) and rival.durable
        is_rival = same_name(ring.cluster, rival.cluster) and ring.cluster_id != rival.cluster_id
        return fits and ring.durable and is_rival and not (rival.stays and self.stays())

    def on_rival(self, peer: bytes, rival: Rival) -> list[Effect]:
        """Answer an introduction, and begin to yield if that falls to this ring."""
        assert self.state.topology is not None
        effects = [] if rival.is_answer else [self.introduce(peer, is_answer=True)]
        is_weaker = rival.stays or self.state.topology.cluster_id < rival.cluster_id
        if is_weaker and self.may_unite(rival) and not (self.stays() or self.seal):
            effects += self._begin(rival.address)
        return effects

    def _others(self) -> set[NodeId]:
        return {*self.state.member_ids} - (self.defectors - self.state.up) - {self.state.node_id}

    def _tell(self, message: Yield, step: YieldStep) -> list[Effect]:
        return [Send(peer, message._replace(step=step)) for peer in sorted(self._others())]

    def _begin(self, address: str) -> list[Effect]:
        state, others, now = self.state, self._others(), self.state.clock.monotonic()
        if not others <= state.up - state.slow:
            return []
        if not all(state.features.supports(peer, Feature.YIELDING) for peer in others):
            return state.features.ask(sorted(others), now)
        self._attempt, self._attempt_ends = state.new_id(), now + ATTEMPT_SECONDS
        self._prepared = set()
        self._seal()
        message = Yield(self._attempt, YieldStep.PREPARE, address)
        return self._tell(message, YieldStep.PREPARE) + self._decide(message)

    def _seal(self) -> None:
        now = self.state.clock.monotonic()
        self.seal, self._sealed_until = YIELDS, now + SEAL_SECONDS
        self.state.changed_at.update(dict.fromkeys(self.state.member_ids, now))

    def on_step(self, peer: bytes, message: Yield) -> list[Effect]:
        """Handle another member's step."""
        if message.step == YieldStep.VETO or self.stays():
            self._is_vetoed, self.seal = True, ""
            return [] if message.step == YieldStep.VETO else self._tell(message, YieldStep.VETO)
        if message.step == YieldStep.PREPARE:
            self._seal()
            return [Send(peer, message._replace(step=YieldStep.PREPARED))]
        if message.step == YieldStep.COMMIT:
            return self._commit(message.address)
        if message.attempt != self._attempt or self.state.clock.monotonic() >= self._attempt_ends:
            return []
        self._prepared.add(peer)
        return self._decide(message)

    def _decide(self, message: Yield) -> list[Effect]:
        if not self._others() <= self._prepared:
            return []
        return self._tell(message, YieldStep.COMMIT) + self._commit(message.address)

    def _commit(self, address: str) -> list[Effect]:
        self.successor = address
        rows = self.state.reader.stage([(row_keys.SUCCESSOR_ROW, address.encode())])
        report = e.Report("ring", "WARNING", f"{YIELDS}: joining the ring of {address}")
        return [e.Write(rows, None, None, synced=True), report, *self._on_yielded()]
