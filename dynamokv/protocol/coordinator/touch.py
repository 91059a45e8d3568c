"""Touch: extends the expiry of a key's values, without a new version of the key.

It is a quorum read, and then a replicated write of the record that it has found, with a later
expiry. Both are the operations of ``get.py`` and ``put.py``.

Rules:
    - No version is made, so a concurrent write is never hidden, and an absent key stays absent.
      Owners that hold the same version keep the later expiry (``causality.vector_clock``).
    - Values that have expired stay expired.
    - Only owners count, and no fallback replicas. Otherwise the next read may find the old expiry.
    - Any owner coordinates, also twice, because no version is made.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from dynamokv.protocol.base.effects import LOCAL, Effect, Origin, Reply, answer
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.new_versions import NewVersion
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire.messages import Failed, GetDone, GetRequest, Message, PutRequest, Touch
from dynamokv.wire.stored import record as records

_HERE: Final = Origin(LOCAL, 0)
"""The origin of the read: its answer comes here as a ``Reply`` effect."""


class TouchWrite(PutOp):
    """The write of a touch. It answers the caller itself, because an answer that waits for a read
    lease outlasts its operation."""

    def _receipt(self) -> Message:
        quorum, shown = self.quorum, [records.without_values(self.records[0])]
        return GetDone(self.origin.id, self.epoch, quorum.needed, quorum.replicas(), shown, [])


class TouchOp:
    """One ``Touch``. It has the id and the timers of its read, then those of its write."""

    is_light = replied = done = has_failed = no_room = False
    sent: Sequence[Effect] = ()

    def __init__(self, id: int, origin: Origin, request: Touch, now: float) -> None:
        self.origin = origin
        self.request = request
        get = GetRequest(0, 0, request.budget_ms, request.level, False, [request.name])
        self._part: GetOp | PutOp = GetOp(id, _HERE, get, now)
        self.deadline = self._part.deadline
        self.id, self.turn, self.epoch = id, self._part.turn, 0

    def start(self, state: NodeState) -> list[Effect]:
        return self._advance(state, self._part.start(state))

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        return self._advance(state, self._part.on_reply(state, peer, message))

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        effects = self._part.on_failure(state, peer, reason, untouched=untouched)
        return self._advance(state, effects)

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        return self._advance(state, self._part.on_timer(state, now))

    def waits_for(self, peer: bytes) -> bool:
        """Whether an answer of this peer is awaited."""
        return self._part.waits_for(peer)

    def _advance(self, state: NodeState, effects: list[Effect]) -> list[Effect]:
        """After the read follows the write."""
        passed: list[Effect] = []
        is_reading = type(self._part) is GetOp
        for effect in effects:
            if not is_reading or type(effect) is not Reply:
                passed.append(effect)
            elif type(effect.message) is GetDone:
                passed += self._extend(state, effect.message)
            else:
                assert type(effect.message) is Failed
                passed += self._end(effect.message)
        part = self._part
        self.id, self.turn, self.epoch = part.id, part.turn, part.epoch
        if not is_reading:
            self.done, self.has_failed = part.done, part.has_failed
        return passed

    def _extend(self, state: NodeState, read: GetDone) -> list[Effect]:
        request, wall_ms, now = self.request, state.clock.wall_ms(), state.clock.monotonic()
        (found,) = read.records
        touched = records.extended(found, wall_ms, wall_ms + request.ttl_ms)
        if touched is found:
            shown = [found and records.without_values(found)]
            return self._end(read._replace(records=shown, seals=[]))
        budget_ms = max(1, round((self.deadline - now) * 1000))
        level, names = request.level, [request.name]
        write = PutRequest(0, 0, budget_ms, level, False, False, 0, names, [b""], [])
        key, made = state.ring.locate(request.name)[0], NewVersion(touched, b"")
        put = TouchWrite(self.id, self.origin, write, now)
        put.resume([key], [made], may_reissue=False)
        # The budget was rounded. With a later deadline than this request's, the put's last timer
        # would fire forever.
        put.deadline = put.turn = self.deadline
        self._part = put
        return self._advance(state, put.start(state))

    def _end(self, message: GetDone | Failed) -> list[Effect]:
        self.done, self.has_failed = True, type(message) is Failed
        return [answer(self.origin, message._replace(id=self.origin.id))]
