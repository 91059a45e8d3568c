"""Read repair: after a read, send the merged records to each replica whose answer was out of date.

The reply does not wait for it. Once all replicas are equal, reads cause no repair.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from dynamokv.protocol.base.effects import Effect, Send, Write
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.store import ClockDrift
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages import REPAIR, Replicate


def repair(
    state: NodeState,
    keys_read: Sequence[bytes],
    joined: Sequence[bytes],
    answers: Mapping[NodeId, Sequence[bytes]],
) -> list[Effect]:
    """Update each owner whose answer differs from the merge of all answers.

    ``joined`` has the merged record (the versions and their version vector) of each key, and
    ``answers`` has each owner's records in the same order.

    A repair that exceeds the rate limit of background work is skipped: the next read repairs.
    """
    effects: list[Effect] = []
    for owner, answered in answers.items():
        # An answer may hold only the first records, and ``joined`` ends with the shortest answer.
        # The later keys are not repaired.
        stale = [
            (key, whole)
            for key, whole, held in zip(keys_read, joined, answered, strict=False)
            if whole != held and owner in state.ring.replicas(partition_of(key))
        ]
        if not stale:
            continue
        state.counters["read_repairs"] += len(stale)
        if owner == state.node_id:
            effects += _repair_here(state, stale)
        else:
            keys = [key for key, _ in stale]
            whole_records = [whole for _, whole in stale]
            # The request id and the time budget are 0, because no answer is expected.
            message = Replicate(
                id=0,
                version=state.ring.version,
                budget_ms=0,
                keys=keys,
                records=whole_records,
                purpose=REPAIR,
            )
            now = state.clock.monotonic()
            size = message_bytes(message)
            if state.load.background_rate.take(now, size, len(keys)):
                effects.append(Send(owner, message))
    return effects


def _repair_here(state: NodeState, stale: list[tuple[bytes, bytes]]) -> list[Effect]:
    """Merge these records into this node's own copy. A record is skipped if its merge would have to
    wait for the disk (``can_merge``), or would change nothing."""
    rows = []
    for key, whole in stale:
        if whole == state.reader.staged.get(key):
            continue  # The read has met a write that is still on its way to this disk.
        try:
            merged = state.store.merge(key, whole) if state.store.can_merge(key, whole) else None
        except ClockDrift:
            continue  # The record's time is too far ahead of this node's clock.
        if merged is not None:
            rows.append((key, merged))
    return [Write(state.reader.stage(rows))] if rows else []
