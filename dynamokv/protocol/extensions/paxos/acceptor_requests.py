"""How an owner (a replica) of an atomic key answers Prepare and Accept: phases 1b and 2b of Paxos.

``state.acceptor`` keeps the promised ballot of each partition. The accepted value of a key is its
ordinary record, which names the ballot that wrote it. The store has two views of a record:
``newest`` includes writes on their way to the disk, and ``visible`` only those that are durable.

An accepted record is merged with the stored record by their version vectors. If neither descends
from the other, both stay as siblings, and every reader (``latest``) takes the sibling with the
highest ballot. So an Accept need not raise the promise: a later Accept with a lower ballot cannot
displace the value.

The functions return effects: a ``Send``, or a ``Write`` with the events for its success and its
failure. ``PrepareAll`` and ``AcceptAll`` are for batches, and succeed or fail as a whole.
"""

from __future__ import annotations

from operator import lt
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect, PromiseStored, Send, Write, Written, refuse
from dynamokv.protocol.base.mechanism import MessageHandler
from dynamokv.protocol.extensions.paxos.lock_timers import LockTimers, ttl_ms_of
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.membership.request_gate import catch_up_soon
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.requests import DISK_REFUSED, direct_times, serve_replicate
from dynamokv.records import record as records
from dynamokv.records.keys import is_lock_row, partition_of
from dynamokv.records.registers import latest
from dynamokv.wire.messages import (
    CALL,
    NO_ROOM,
    DigestMatch,
    Message,
    Refused,
    RefusedReason,
    Replicate,
    Replicated,
)
from dynamokv.wire.messages.atomic import Accept, AcceptAll, Nack, Prepare, PrepareAll, Promise

DIFFERS: Final = "this owner has promised another Paxos ballot, or holds another record"
DAMAGED: Final = (
    "this owner's copy of the partition is damaged, and waits for repair from the other owners"
)


def awaits_repair(
    state: ExtendedState, key: bytes, use: eligibility.Use = eligibility.PROMISE
) -> bool:
    """Whether this member's copy of a key may lack data, and is unfit for this use. If the copy is
    damaged, this also starts its repair.

    Such an owner answers no Prepare until it has been repaired from *all* other owners. Suppose
    that A and B hold the chosen value, and C an older one. If A loses its copy and is repaired only
    from C, then A and C are a majority that hides the chosen value.
    """
    unfit = state.health.why_not(use, map(partition_of, (key,)))
    # ``on_failed_read`` reports the damage, so that the other owners repair the partition. A
    # partition without a Merkle tree may just have been repaired, so it is not reported again.
    # Rebuilding its tree reads all its records, and finds any damage that remains.
    if unfit is eligibility.DAMAGED and partition_of(key) in state.trees.by_partition:
        state.health.on_failed_read([partition_of(key)])
    return unfit is not None


# --- phase 1 --------------------------------------------------------------------------------------


def serve_prepare(state: ExtendedState, peer: bytes, message: Prepare) -> list[Effect]:
    """Promise the ballot and report the record, once both are durable."""
    [key] = message.keys
    partition = partition_of(key)
    if message.ballot < (promised := state.acceptor.promised(partition)):
        return [Send(peer, Nack(message.id, promised))]
    if awaits_repair(state, key):
        return refuse(peer, message.id, RefusedReason.STORAGE, DAMAGED)
    try:
        record = state.reader.newest(key)
        durable = state.reader.visible(key)
    except StorageError as error:
        state.health.on_failed_read([partition])
        return refuse(peer, message.id, RefusedReason.STORAGE, str(error))
    rows = state.acceptor.promise(partition, message.ballot)
    if record is not None and record != durable:
        rows.append((key, record))  # written again, so that the answer waits for it
    answer: Message = Promise(message.id, [record or records.ABSENT])
    if message.digests == [records.digest(record)]:
        answer = DigestMatch(message.id)  # a Promise without the record, which the proposer has
    if not rows:
        return [Send(peer, answer)]
    stored = PromiseStored(peer, {partition: message.ballot}, answer)
    refusal = Refused(message.id, RefusedReason.STORAGE, DISK_REFUSED, NO_ROOM)
    return [Write(state.reader.stage(rows), stored, PromiseStored(peer, {}, refusal))]


def on_promise_stored(
    state: ExtendedState, event: PromiseStored, on_own: MessageHandler
) -> list[Effect]:
    """Send the answer to a Prepare, once its write has succeeded or failed. If this member is the
    proposer itself, the answer is passed to ``on_own``."""
    state.acceptor.on_stored(event.ballots)
    if event.peer == state.node_id:
        return on_own(event.peer, event.answer)
    return [Send(event.peer, event.answer)]


def serve_prepare_all(state: ExtendedState, peer: bytes, message: PrepareAll) -> list[Effect]:
    """Confirm that the sender's ballots are still the promised ones, and its records are current.

    Despite its name, this only checks promises that earlier Prepares have won, and writes nothing.
    ``DigestMatch`` means yes for all keys.
    """
    if agrees(state, message):
        return [Send(peer, DigestMatch(message.id))]
    return refuse(peer, message.id, RefusedReason.DIFFERS, DIFFERS)


def agrees(state: ExtendedState, message: PrepareAll) -> bool:
    """Whether exactly these ballots are promised, and these records held, all of it durably."""
    if len(message.digests) != len(message.keys):
        return False
    acceptor = state.acceptor
    for ballot, key, digest in zip(message.ballots, message.keys, message.digests, strict=True):
        partition = partition_of(key)
        # The ballot must equal the promise on the disk (``durable``), so that it survives a crash.
        # It must also equal the promise in memory, which is higher while the promise to a rival
        # proposer is being written.
        if not ballot == acceptor.durable.get(partition) == acceptor.promised(partition):
            return False
        try:
            if awaits_repair(state, key):
                return False
            if records.digest(state.reader.visible_head(key)) != digest:
                return False
        except StorageError:
            return False
    return True


# --- phase 2 --------------------------------------------------------------------------------------


def serve_accept(
    timers: LockTimers, state: ExtendedState, peer: bytes, message: Accept
) -> list[Effect]:
    """Store the record, unless a higher ballot is promised."""
    id, _, _, ballot, keys, proposed = message
    promised = state.acceptor.promised(partition_of(keys[0]))
    if ballot < promised:
        # The other owners may choose the value all the same. Anti-entropy then fetches it.
        catch_up_soon(state, message)
        return [Send(peer, Nack(id, promised))]
    # Only ``_store`` enforces the memory limit, and starts the expiry timer of a lock.
    if state.health.memory_full or is_lock_row(keys[0]):
        return _store(timers, state, peer, message)
    # A record that directly follows the stored record needs no merge, and is written as it is.
    # ``direct_times`` returns 0 for any other record. ``CALL`` says that the write serves a caller,
    # and is not a repair.
    if not all(direct_times(state, keys, proposed, CALL)):
        return _store(timers, state, peer, message)
    # The write may be this member's own request, for which another owner is the proposer.
    done = Written(id) if peer == state.node_id else Send(peer, Replicated(id))
    failed = Send(peer, Refused(id, RefusedReason.STORAGE, DISK_REFUSED, NO_ROOM))
    return [Write(state.reader.stage(zip(keys, proposed, strict=True)), done, failed)]


def serve_accept_all(
    timers: LockTimers, state: ExtendedState, peer: bytes, message: AcceptAll
) -> list[Effect]:
    """Store the records, unless a higher ballot is promised for any of them."""
    promised = map(state.acceptor.promised, map(partition_of, message.keys))
    if any(map(lt, message.ballots, promised)):
        catch_up_soon(state, message)
        return refuse(peer, message.id, RefusedReason.DIFFERS, DIFFERS)
    return _store(timers, state, peer, message)


def _store(
    timers: LockTimers, state: ExtendedState, peer: bytes, message: Accept | AcceptAll
) -> list[Effect]:
    """Validate, merge and acknowledge accepted records like those of an ordinary write."""
    id, version, budget_ms, _, keys, proposed = message
    effects = serve_replicate(state, peer, Replicate(id, version, budget_ms, keys, proposed, CALL))
    # ``serve_replicate`` returns a ``Write`` first if it stores anything, and else only an answer.
    if effects and type(effects[0]) is Write:
        # This member may be the next coordinator, which has to know when each lock expires.
        for key, record in effects[0].rows:
            if is_lock_row(key) and (register := latest(record or records.ABSENT)) is not None:
                timers.start(key, register, ttl_ms_of(register))
    else:
        catch_up_soon(state, message)  # nothing is stored, so anti-entropy has to fetch it
    return effects
