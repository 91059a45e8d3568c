"""Reads of atomic keys at one of their owners, whether it coordinates them or not.

A value is decided if a majority holds it, and has promised no later ballot than that of the value.
An owner can find that out by itself: it asks as many others as a majority needs whether they have
promised the same ballot, and hold the same record. No coordinator of another ballot can have
decided anything else. That of the same ballot builds on all that it has proposed.

Rules:
    - Only what is durable is compared and shown.
    - Nothing is written. If a key needs that, because its value is of an earlier ballot or has
      expired, its coordinator reads it.
    - An owner agrees to all keys, or refuses all. Then the callers ask again, and the coordinators
      read each key by itself.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from dynamokv.protocol.base.effects import Effect, answer
from dynamokv.protocol.extensions.paxos.batch import AtomicBatchOp
from dynamokv.protocol.extensions.paxos.decision import decide
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.atomic import (
    ALONE,
    ANY_VERSION,
    NO_TOKEN,
    Action,
    AtomicBatch,
    AtomicRequest,
    decode_outcome,
    encode_outcome,
)
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import partition_of
from dynamokv.wire.stored.registers import Register, latest

_READ: Final = AtomicRequest(0, 0, 0, [], Action.READ, b"", ANY_VERSION, 0, False, NO_TOKEN, False)


def may_be_decided(state: NodeState, key: bytes) -> tuple[bytes, bytes, Register | None] | None:
    """This node's durable ballot, record and register of a key, unless they need a proposal."""
    assert state.ring.topology is not None
    partition, record = partition_of(key), state.reader.visible(key) or records.ABSENT
    ballot, register = state.ballots.stored.get(partition, b""), latest(record)
    is_of_ballot = not record or (register is not None and register.ballot == ballot)
    is_current = ballot[:8] == state.ring.topology.versions[partition].to_bytes(8)
    return (ballot, record, register) if is_of_ballot and is_current else None


class AtomicReadsOp(AtomicBatchOp):
    """One ``AtomicBatch`` of the application that only reads, or one read alone."""

    request: Any

    def _read_own(self, state: NodeState, keys: Iterable[bytes]) -> list[Effect]:
        """Read what this node holds, and ask the other owners about what may be decided."""
        for key in keys:
            if found := may_be_decided(state, key):
                self.ballots[key], self.records[key], self.registers[key] = found
        return self._claim(state) if self.records else self._decide(state, sure=True)

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Ask the other owners as well. If that is in vain, the coordinator has to read. Owners
        that are only late get half of the time, because it would wait for them too."""
        halfway = (self.began + self.deadline) / 2
        if not self.spare and (self.quorum.failed or now >= halfway):
            return self._repeat("no majority of the owners confirmed the value before the timeout")
        self.turn = now + state.patience(state.load.hedging.delay)
        return self._ask_others()

    def _decide(self, state: NodeState, *, sure: bool) -> list[Effect]:
        """Tell what was there at the beginning. Later writes had not ended by then."""
        wall_ms, outcomes = state.clock.wall_ms(), dict[bytes, bytes]()
        for key, register in self.registers.items():
            outcome, change = decide(register, _READ, 0, wall_ms)
            outcomes[key] = ALONE if change else encode_outcome(*outcome)
        self.outcomes = [outcomes.get(key, ALONE) for key in self.keys]
        if type(self.request) is AtomicBatch:
            return self._finish(state)
        if self.outcomes == [ALONE]:
            return self._repeat("only the key's coordinator can serve this read")
        return self._answer_all(state, decode_outcome(self.origin.id, self.outcomes[0]))

    def _repeat(self, reason: str) -> list[Effect]:
        self.done = True
        failed = self.quorum.failed_as(self.origin.id, FailedCode.REPEAT, reason)
        return [answer(self.origin, failed)]
