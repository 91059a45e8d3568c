"""Fencing tokens for buckets with stored indexes: raises and lifts them in the ring record.

The definitions of a bucket's indexes, its *catalog*, have a version. The bucket's *fence* is the
lowest version that a writer must know, or the proposer refuses it (``paxos/decision.py``)::

    application ── FenceRequest ──> any member ── WantFence ──> leader ── next record ──> voters

The application repeats its request until a member's record has the change. The leader's ``Changes``
calls ``_next_record`` when it has nothing else to propose.

Rules:
    - A fence never falls, and is lifted only by a caller that knows its version. So a late request
      cannot let in a writer that does not know a newer index.
    - Each change gives all partitions a new version, which ends all ballots. An owner that has the
      record refuses a proposer that has not heard of it.
    - A wish counts only for the record that follows its epoch, so that a delayed one does not bring
      back a fence that was lifted.
"""

from __future__ import annotations

from collections.abc import Callable

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Origin, Send, answer
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.membership.agreeing.changes import Changes
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import RingRecord
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages.features import UNFINISHED, Feature
from dynamokv.wire.messages.fences import FenceReply, FenceRequest, WantFence


class Fences(Mechanism):
    """One member's part in changing fences."""

    def __init__(self, state: NodeState, changes: Changes) -> None:
        self._state = state
        self._wake: Callable[[], None] = changes.wake
        self._wishes: set[WantFence] = set()
        self.handlers = {WantFence: self._on_want}
        self.gated = {FenceRequest: lambda _, peer, it: self.on_request(Origin(peer, it.id), it)}
        changes.when_idle.append(self._next_record)

    def on_request(self, origin: Origin, request: FenceRequest) -> list[Effect]:
        """Say whether the record has the change. If not, pass the wish on to the leader."""
        state, ring = self._state, self._state.ring
        want = WantFence(ring.epoch, request.bucket, request.catalog_version, request.lifts)
        if (fences := _granted(ring.fences, want)) == ring.fences:
            return [answer(origin, FenceReply(origin.id, is_done=True))]
        if obstacle := _obstacle(ring.record, fences):
            return [answer(origin, Failed.because(origin.id, *obstacle))]
        leader = state.leader() or state.node_id
        effects = self._on_want(leader, want) if leader == state.node_id else [Send(leader, want)]
        return [*effects, answer(origin, FenceReply(origin.id, is_done=False))]

    def on_topology_changed(self, _: frozenset[int]) -> None:
        self._wishes.clear()

    def _on_want(self, _: bytes, want: WantFence) -> list[Effect]:
        if want.epoch == self._state.ring.epoch:
            self._wishes.add(want)
            self._wake()
        return []

    def _next_record(self, record: RingRecord) -> RingRecord | None:
        fences = dict(record.fences)
        for want in sorted(self._wishes):
            if not _obstacle(record, wanted := _granted(fences, want)):
                fences = wanted
        return None if fences == dict(record.fences) else record.fenced(fences)


def _granted(fences: dict[bytes, int], want: WantFence) -> dict[bytes, int]:
    """The fences, by bucket, once this wish is granted."""
    is_above = fences.get(want.bucket, 0) > want.catalog_version
    if is_above:
        return fences
    others = {bucket: version for bucket, version in fences.items() if bucket != want.bucket}
    stays = want.catalog_version and not want.lifts
    return others | {want.bucket: want.catalog_version} if stays else others


def _obstacle(record: RingRecord, fences: dict[bytes, int]) -> tuple[FailedCode, str] | None:
    """The error code and text if the next record cannot have these fences."""
    if record.level < Feature.STORED_INDEXES:
        return FailedCode.UNSUPPORTED, UNFINISHED
    if len(fences) > limits.INDEXED_BUCKETS_MAX:
        return FailedCode.USAGE, (
            f"a ring can have {limits.INDEXED_BUCKETS_MAX} buckets with stored indexes: drop the "
            "indexes of one, or keep similar items in one bucket"
        )
    return None
