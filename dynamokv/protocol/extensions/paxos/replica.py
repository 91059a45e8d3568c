"""An owner's part in atomic keys: answers claims and proposals of a coordinator, this node among
them."""

from __future__ import annotations

from functools import partial
from operator import lt
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Row
from dynamokv.protocol.base.effects import ClaimStored, Effect, Send, Write, refuse
from dynamokv.protocol.extensions.paxos.lock_timers import LockTimers, ttl_ms_of
from dynamokv.protocol.membership.request_gate import catch_up_soon
from dynamokv.protocol.node_state import Answered, NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.requests import DISK_REFUSED, serve_replicate, supersede
from dynamokv.wire.messages import CALL, DigestMatch, Message, Refused, RefusedReason, Replicate
from dynamokv.wire.messages.atomic import Claim, ClaimAll, Claimed, Outbid, Propose, ProposeAll
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import is_lock_row, partition_of
from dynamokv.wire.stored.registers import latest

_new: Final = tuple.__new__

DIFFERS: Final = "this owner has promised another Paxos term, or holds another record"
DAMAGED: Final = (
    "this owner's copy of the partition is damaged, and waits for repair from the other owners"
)


def promised_for(state: NodeState, key: bytes) -> bytes:
    """The term below which this node refuses requests for a key."""
    assert state.ring.topology is not None
    partition = key[0] << 8 | key[1]  # ``partition_of``, inlined: each owner does it for each write
    return state.terms.promised_in(partition, state.ring.topology.versions[partition])


def awaits_repair(state: NodeState, key: bytes, use: eligibility.Use = eligibility.PROMISE) -> bool:
    """Whether this node's copy of a key is not fit for this use. If it is damaged, the repair
    begins now, unless it has."""
    unfit = state.health.why_not(use, map(partition_of, (key,)))
    if unfit is None:
        return False
    # Without a tree, the builder finds the damage, unless its quarantine is just being lifted.
    if unfit is eligibility.DAMAGED and partition_of(key) in state.trees.by_partition:
        state.health.on_failed_read([partition_of(key)])
    return True


def serve_claim(state: NodeState, peer: bytes, message: Claim) -> list[Effect]:
    """Promise the term, and show the record, when both are durable."""
    key = message.keys[0]
    promised = promised_for(state, key)
    if message.term < promised:
        return [Send(peer, Outbid(message.id, promised))]
    if awaits_repair(state, key):
        return refuse(peer, message.id, RefusedReason.STORAGE, DAMAGED)
    try:
        record, durable = state.reader.newest(key), state.reader.visible(key)
    except StorageError as error:
        state.health.on_failed_read([partition_of(key)])
        return refuse(peer, message.id, RefusedReason.STORAGE, str(error))
    rows: list[Row] = list(state.terms.promise(partition_of(key), message.term))
    if record is not None and record != durable:
        rows.append((key, record))
    answer: Message = Claimed(message.id, [record or records.ABSENT])
    if message.digests == [records.digest(record)]:
        answer = DigestMatch(message.id)
    if not rows:
        return [Send(peer, answer)]
    stored = ClaimStored(peer, partition_of(key), message.term, answer)
    failed = Refused(message.id, RefusedReason.STORAGE, DISK_REFUSED, no_room=True)
    return [Write(state.reader.stage(rows), stored, stored._replace(term=b"", answer=failed))]


def serve_propose(
    timers: LockTimers, state: NodeState, peer: bytes, message: Propose
) -> list[Effect]:
    """Store the record, unless a higher term is promised."""
    id, _, _, term, keys, found = message
    promised = promised_for(state, keys[0])
    if term < promised:
        catch_up_soon(state, message)
        return [Send(peer, Outbid(id, promised))]
    if state.health.memory_full or is_lock_row(keys[0]):
        return _accept(timers, state, peer, message)
    return supersede(state, peer, id, keys, found, CALL) or _accept(timers, state, peer, message)


def agrees(state: NodeState, message: ClaimAll) -> bool:
    """Whether these terms are promised, and these are the records, all of it durable."""
    assert state.ring.topology is not None
    versions, promised_in = state.ring.topology.versions, state.terms.promised_in
    stored, visible, digest = state.terms.stored, state.reader.visible, records.digest
    if len(message.digests) != len(message.keys):
        return False
    for term, key, expected in zip(message.terms, message.keys, message.digests, strict=True):
        partition = partition_of(key)
        if stored.get(partition) != term or promised_in(partition, versions[partition]) != term:
            return False
        try:
            if awaits_repair(state, key) or digest(visible(key) or records.ABSENT) != expected:
                return False
        except StorageError:
            return False
    return True


def serve_claim_all(state: NodeState, peer: bytes, message: ClaimAll) -> list[Effect]:
    """Confirm what the coordinator believes, or refuse it as a whole."""
    if agrees(state, message):
        return [Send(peer, DigestMatch(message.id))]
    return refuse(peer, message.id, RefusedReason.DIFFERS, DIFFERS)


def serve_propose_all(
    timers: LockTimers, state: NodeState, peer: bytes, message: ProposeAll
) -> list[Effect]:
    """Store the records, unless a higher term is promised for any of them."""
    if any(map(lt, message.terms, map(partial(promised_for, state), message.keys))):
        catch_up_soon(state, message)
        return refuse(peer, message.id, RefusedReason.DIFFERS, DIFFERS)
    return _accept(timers, state, peer, message)


def _accept(
    timers: LockTimers, state: NodeState, peer: bytes, message: Propose | ProposeAll
) -> list[Effect]:
    """Store the records. Time the leases among them, because this node may coordinate them next."""
    id, epoch, budget_ms, _, keys, found = message
    effects = serve_replicate(
        state, peer, _new(Replicate, (id, epoch, budget_ms, keys, found, CALL))
    )
    # Records that are written are valid.
    if effects and type(effects[0]) is Write:
        for key, record in effects[0].rows:
            if is_lock_row(key) and (register := latest(record or records.ABSENT)) is not None:
                timers.start(key, register, ttl_ms_of(register))
    else:
        catch_up_soon(state, message)
    return effects


def on_claim_stored(state: NodeState, event: ClaimStored, on_own: Answered) -> list[Effect]:
    """Answer a claim whose promise is durable; ``on_own`` handles the answer to this node."""
    if event.term:
        state.terms.stored[event.partition] = event.term
    if event.peer == state.node_id:
        return on_own(event.peer, event.answer)
    return [Send(event.peer, event.answer)]
