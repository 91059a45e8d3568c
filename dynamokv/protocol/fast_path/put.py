"""A put of ordinary keys on the fast path, with W = 2.

The fast path serves the usual requests of a healthy ring with less CPU time, and leaves all others
to the *general path*, which handles every case.

For each key, this member makes a new version, which supersedes the versions that the writer's
causal context covers. Without a context, it supersedes all versions that this member holds.

An owner may report *siblings*: versions that the put does not supersede. If each key has a context,
these are meant to stay, and need no further round (``keeps_siblings``). An increment, whose context
is ``INCREMENT``, is the exception, because siblings may change its expiry.

This member writes the new records to its disk, and sends them to the other owners (replicas).
``FastQuorums`` counts the confirmations, and sends the reply that is prepared here. If an owner
fails, is late or reports a write that the put has missed, the general ``PutOp`` takes over.

A ``FastPut`` only holds data, and has no handlers. ``start`` makes and registers it, and ``full``
turns it into the general operation.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import cast

from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect, Origin
from dynamokv.protocol.coordinator.new_versions import (
    NewVersion,
    count_refusals,
    make_all,
    make_plain,
)
from dynamokv.protocol.coordinator.put import REPLICATE, PutOp
from dynamokv.protocol.coordinator.sloppy_put import SloppyPut
from dynamokv.protocol.coordinator.sloppy_quorum import silent_at
from dynamokv.protocol.coordinator.write_path import replicate
from dynamokv.protocol.coordinator.write_set import WriteSet
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.fast_path.quorum_of_two import LEVELS, MAJORITY, FastQuorums, FastWrite
from dynamokv.protocol.overload.large_records import LARGE_RECORDS_BYTES
from dynamokv.protocol.replica import eligibility
from dynamokv.records.counters import INCREMENT
from dynamokv.records.keys import partition_of
from dynamokv.types import SLOPPY
from dynamokv.util.classes import constructor
from dynamokv.wire.message_size import MESSAGE_BYTES
from dynamokv.wire.messages import PutDone, PutError, PutRequest, Replicate
from dynamokv.wire.schema import needs_no_owner

_RECORD = attrgetter("record")
_CONTEXT = attrgetter("token")
_OVER_SET = PutError.SET  # the refusal of an ordinary value for a key that holds a set

# Quicker constructors of these named tuples.
_new_acknowledged_records = constructor(AcknowledgedRecords)
_new_put_done = constructor(PutDone)
_new_replicate = constructor(Replicate)


def start(quorums: FastQuorums, origin: Origin, request: PutRequest) -> list[Effect] | None:
    """Start a put. ``None`` leaves it to the general path, before it has had any effect."""
    state = quorums.state
    pending = quorums.pending
    if request.level not in LEVELS or request.keeps_expiry:
        return None
    size = sum(map(len, request.names + request.values), MESSAGE_BYTES)
    if not state.health.writable or state.health.memory_full or not pending.admits(size):
        return None  # The disk, the store or the limits on load leave no room.
    keys, owners = state.ring.locate_all(request.names)  # no owners if they differ between the keys
    # ``others`` is empty unless this member is one of two or three owners, all of them healthy.
    if not (owners and (others := quorums.healthy_others[owners])):
        return None

    put = FastPut(state, origin, request, keys, owners, size)
    if request.level in SLOPPY and request.sloppy:  # Both the level and the put allow stand-ins.
        # At the time ``turn``, other members are asked to stand in for silent owners.
        put.turn = silent_at(state, put.deadline, others)
    clock_before = state.hybrid.last, state.hybrid.needs_ceiling  # for ``take_back``
    # Make a ``NewVersion`` of each key: its new record, and the causal context for the caller. A
    # refused key gets an error instead, and a batch that has to be split gets nothing at all.
    if request.contexts:  # A request has a context for each key, or none at all.
        put.versions = make_all(state, request, keys)
        put.keeps_siblings = all(request.contexts)
        # An increment has to see the siblings that owners report (see the module's docstring).
        put.keeps_siblings &= request.contexts[0] != INCREMENT
        is_refused = NewVersion not in map(type, put.versions)  # No key has got a version.
    else:
        put.versions = make_plain(state, request, keys, request.values)
        is_refused = _OVER_SET in put.versions
    if is_refused:
        state.hybrid.take_back(clock_before)  # so that both paths make the same versions
        return None  # The general path reports it.
    errors: list[int] = []
    if request.contexts[1:]:  # With several keys, ``WriteSet`` drops refused and repeated keys.
        writes = WriteSet(keys, put.versions, request.contexts)
        keys, records, contexts = writes.keys, writes.records, writes.contexts
        count_refusals(state, errors := writes.errors)
    else:
        records = [*map(_RECORD, put.versions)]
        contexts = [*map(_CONTEXT, put.versions)]
    sent_bytes = sum(map(len, keys + records), MESSAGE_BYTES)
    id = pending.enter(put, others, sent_bytes)  # registers it, and takes the peers' credit
    if sent_bytes - size > LARGE_RECORDS_BYTES:
        # The bytes of the siblings that the new records keep.
        state.load.large_records.hold(id, sent_bytes - size)
    # ``yes`` lists the owners that have stored the put. The reply and ``written`` share the list.
    put.coordinator = state.node_id
    put.asked = owners
    put.yes = []
    put.reply = _new_put_done(
        id=origin.id,
        epoch=put.epoch,
        needed=MAJORITY,
        replicas=put.yes,
        sloppy=False,
        hinted=[],
        contexts=contexts,
        errors=errors,
    )
    # The reply waits until no holder of a read lease can serve older records from its own copy.
    put.written = _new_acknowledged_records(
        keys, records, confirmed=put.yes, awaited=owners, is_new=True
    )
    message = _new_replicate(id, state.ring.version, request.budget_ms, keys, records)
    # Write the rows here, and send the message to the others. ``sent`` serves retransmission.
    put.sent = effects = replicate(state, id, zip(keys, records, strict=True), message, others)
    if state.dots.has_new_actor:
        _abstain_if_unfit(quorums, id, keys)
    return effects


def _abstain_if_unfit(quorums: FastQuorums, id: int, keys: list[bytes]) -> None:
    """Leave this member out of the put's quorum, if its copy of the keys must not count.

    ``make_plain`` may have found a stored record damaged. The sign of that is a new actor id (this
    member's name in version vectors), which a member takes when it has lost data. If its copy is
    then unfit for a quorum, ``PutOp`` takes over, and counts only the other owners.
    """
    state = quorums.state
    if state.health.why_not(eligibility.COUNT, map(partition_of, keys)):
        cast(PutOp, quorums.pending.full_operation(id)).abstain(state)


class FastPut(FastWrite):
    """A put that waits for the owners to store its new ``versions``, one for each key.

    ``FastQuorums`` adds each owner that has stored them to ``yes``. Once that list has this member
    and one more owner, ``FastQuorums`` sends ``reply``. Two peers without this member are not
    enough (``awaits_own_disk``). If ``keeps_siblings`` is set, an owner's report of siblings counts
    as a plain acknowledgement.

    Its timer fires at ``turn``, which is usually its ``deadline``.
    """

    versions: Sequence[NewVersion | PutError]
    awaits_own_disk = True

    def full(self, state: ExtendedState) -> PutOp:
        """The general operation that takes over. It is not started, but put into the state in which
        it waits for acknowledgements: ``writes`` has the records that were sent, ``quorum`` the
        answers so far, and ``awaits_own_write`` says whether the local write is still under way."""
        allows_stand_ins = needs_no_owner(self.request)
        kind = SloppyPut if allows_stand_ins else PutOp
        put = kind(self.id, self.origin, self.request, self.began)
        put.writes = WriteSet(self.keys, self.versions, self.request.contexts)
        put.epoch = self.epoch
        put.owner_sets = (self.owners,)
        put.quorum = self.quorum(state)
        put.stage = REPLICATE
        put.awaits_own_write = state.node_id not in self.yes
        put.turn = self.turn
        return put
