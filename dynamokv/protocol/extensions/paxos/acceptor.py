"""An owner's part in atomic keys: answers claims and proposals of a coordinator, this node among
them."""

from __future__ import annotations

from functools import partial
from operator import lt
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Row
from dynamokv.protocol.base.effects import Effect, PromiseStored, Send, Write, refuse
from dynamokv.protocol.extensions.paxos.lock_timers import LockTimers, ttl_ms_of
from dynamokv.protocol.membership.request_gate import catch_up_soon
from dynamokv.protocol.node_state import Answered, NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.requests import DISK_REFUSED, serve_replicate, supersede
from dynamokv.wire.messages import CALL, DigestMatch, Message, Refused, RefusedReason, Replicate
from dynamokv.wire.messages.atomic import Accept, AcceptAll, Nack, Prepare, PrepareAll, Promise
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import is_lock_row, partition_of
from dynamokv.wire.stored.registers import latest

_new: Final = tuple.__new__

DIFFERS: Final = "this owner has promised another Paxos ballot, or holds another record"
DAMAGED: Final = (
    "this owner's copy of the partition is damaged, and waits for repair from the other owners"
)


def promised_for(state: NodeState, key: bytes) -> bytes:
    """The ballot below which this node refuses requests for a key."""
    assert state.ring.topology is not None
    partition = key[0] << 8 | key[1]  # ``partition_of``, inlined: each owner does it for each write
    return state.ballots.promised_in(partition, state.ring.topology.versions[partition])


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


def serve_prepare(state: NodeState, peer: bytes, message: Prepare) -> list[Effect]:
    """Promise the ballot, and show the record, when both are durable."""
    key = message.keys[0]
    promised = promised_for(state, key)
    if message.ballot < promised:
        return [Send(peer, Nack(message.id, promised))]
    if awaits_repair(state, key):
        return refuse(peer, message.id, RefusedReason.STORAGE, DAMAGED)
    try:
        record, durable = state.reader.newest(key), state.reader.visible(key)
    except StorageError as error:
        state.health.on_failed_read([partition_of(key)])
        return refuse(peer, message.id, RefusedReason.STORAGE, str(error))
    rows: list[Row] = list(state.ballots.promise(partition_of(key), message.ballot))
    if record is not None and record != durable:
        rows.append((key, record))
    answer: Message = Promise(message.id, [record or records.ABSENT])
    if message.digests == [records.digest(record)]:
        answer = DigestMatch(message.id)
    if not rows:
        return [Send(peer, answer)]
    stored = PromiseStored(peer, partition_of(key), message.ballot, answer)
    failed = Refused(message.id, RefusedReason.STORAGE, DISK_REFUSED, no_room=True)
    return [Write(state.reader.stage(rows), stored, stored._replace(ballot=b"", answer=failed))]


def serve_accept(
    timers: LockTimers, state: NodeState, peer: bytes, message: Accept
) -> list[Effect]:
    """Store the record, unless a higher ballot is promised."""
    id, _, _, ballot, keys, found = message
    promised = promised_for(state, keys[0])
    if ballot < promised:
        catch_up_soon(state, message)
        return [Send(peer, Nack(id, promised))]
    if state.health.memory_full or is_lock_row(keys[0]):
        return _accept(timers, state, peer, message)
    return supersede(state, peer, id, keys, found, CALL) or _accept(timers, state, peer, message)


def agrees(state: NodeState, message: PrepareAll) -> bool:
    """Whether these ballots are promised, and these are the records, all of it durable."""
    assert state.ring.topology is not None
    versions, promised_in = state.ring.topology.versions, state.ballots.promised_in
    stored, visible, digest = state.ballots.stored, state.reader.visible, records.digest
    if len(message.digests) != len(message.keys):
        return False
    for ballot, key, expected in zip(message.ballots, message.keys, message.digests, strict=True):
        partition = partition_of(key)
        if stored.get(partition) != ballot or promised_in(partition, versions[partition]) != ballot:
            return False
        try:
            if awaits_repair(state, key) or digest(visible(key) or records.ABSENT) != expected:
                return False
        except StorageError:
            return False
    return True


def serve_prepare_all(state: NodeState, peer: bytes, message: PrepareAll) -> list[Effect]:
    """Confirm what the coordinator believes, or refuse it as a whole."""
    if agrees(state, message):
        return [Send(peer, DigestMatch(message.id))]
    return refuse(peer, message.id, RefusedReason.DIFFERS, DIFFERS)


def serve_accept_all(
    timers: LockTimers, state: NodeState, peer: bytes, message: AcceptAll
) -> list[Effect]:
    """Store the records, unless a higher ballot is promised for any of them."""
    if any(map(lt, message.ballots, map(partial(promised_for, state), message.keys))):
        catch_up_soon(state, message)
        return refuse(peer, message.id, RefusedReason.DIFFERS, DIFFERS)
    return _accept(timers, state, peer, message)


def _accept(
    timers: LockTimers, state: NodeState, peer: bytes, message: Accept | AcceptAll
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


def on_promise_stored(state: NodeState, event: PromiseStored, on_own: Answered) -> list[Effect]:
    """Answer a claim whose promise is durable; ``on_own`` handles the answer to this node."""
    if event.ballot:
        state.ballots.stored[event.partition] = event.ballot
    if event.peer == state.node_id:
        return on_own(event.peer, event.answer)
    return [Send(event.peer, event.answer)]
