"""An owner's part in a comparison: it sums up its partitions, and promises new ballots for them.

Equal records do not prove that an atomic value is decided. Repair may have copied it, while the
proposal of a coordinator that has crashed is still on its way, under a higher ballot. A partition
is *fenced* against that if all owners have promised one ballot, and its coordinator still uses it:
that one has all its proposals in its own store.

Rules:
    - A branch with a write or a recall under way is *busy*, and equals no other.
    - So are all branches of a partition for which this owner would answer no claim.
    - Only the coordinator of a partition takes a ballot, so a comparison outbids nobody.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

from dynamokv.protocol.base.effects import Effect, PromisesStored, Send, Write
from dynamokv.protocol.extensions.leases.state.settled import ALL_BRANCHES
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.types import NodeId
from dynamokv.wire.messages.read_leases import (
    AskSummary,
    PromiseBallots,
    Promised,
    StoreSummary,
    TakeBallots,
)


def summary_of(state: NodeState, id: int, partitions: list[int]) -> StoreSummary:
    settled, summary = state.leases.copies.settled, StoreSummary(id, [], [], [], [], [])
    settled.seed = state.trees.seed
    is_unsure = state.health.in_grace or state.leases.loans.total()
    recalled = [] if is_unsure else [it.keys or () for it in state.leases.loans.recalls.values()]
    busy = settled.branches_of(chain(state.reader.staged, *recalled), partitions)
    unsettled = settled.branches_of(settled.unsettled, partitions)
    for partition in partitions:
        tree = state.trees.tree(partition)
        if is_unsure or state.health.why_not(eligibility.PROMISE, (partition,)):
            tree = None
        ballot, promised = _promise(state, partition)
        summary.branches.append(b"" if tree is None else tree.branches())
        summary.busy.append(ALL_BRANCHES if tree is None else busy[partition])
        summary.decided.append(settled.decided.get(partition, 0) & ~unsettled[partition])
        summary.ballots.append(ballot)
        summary.promised.append(promised)
    return summary


def _promise(state: NodeState, partition: int) -> tuple[bytes, int]:
    """The promised ballot, unless it is of an earlier version, whose requests are refused
    anyway."""
    assert state.ring.topology is not None
    ballots, version = state.ballots, state.ring.topology.versions[partition]
    ballot = ballots.promised_in(partition, version)
    if ballot[:8] < version.to_bytes(8):
        return b"", Promised.IN_USE
    if ballot != ballots.stored.get(partition):
        return ballot, Promised.IN_MEMORY
    return ballot, Promised.IN_USE if ballots.is_own(partition, ballot) else Promised.DURABLE


def is_fenced(summaries: list[StoreSummary], at: int) -> bool:
    """Whether the summaries of all owners rule out a proposal that none of them has."""
    ballots, promised = {it.ballots[at] for it in summaries}, {it.promised[at] for it in summaries}
    return len(ballots) == 1 and Promised.IN_USE in promised and Promised.IN_MEMORY not in promised


def _may_serve(
    state: NodeState, peer: bytes, message: AskSummary | TakeBallots | PromiseBallots
) -> bool:
    is_current = (
        message.epoch == state.ring.epoch == state.ring.stored_epoch
        and peer not in state.peers.unheard
    )
    both = {peer, state.node_id}
    return is_current and all(both.issubset(state.ring.owners_of(it)) for it in message.partitions)


def serve_summary(state: NodeState, peer: bytes, message: AskSummary) -> list[Effect]:
    if not _may_serve(state, peer, message):
        return []
    return [Send(peer, summary_of(state, message.id, message.partitions))]


def take_ballots(state: NodeState, peer: bytes, message: TakeBallots) -> list[Effect]:
    """Have all owners promise an own ballot that is not below the given one."""
    if not (_may_serve(state, peer, message) and state.health.writable):
        return []
    assert state.ring.topology is not None
    own, shared = dict[int, bytes](), dict[NodeId, dict[int, bytes]]()
    for partition, highest in zip(message.partitions, message.ballots, strict=True):
        state.ballots.give_up(partition, highest)
        own[partition] = state.ballots.own(
            partition, state.ring.topology.versions[partition], state.dots.actor
        )
        for owner in state.ring.other_owners(partition):
            shared.setdefault(owner, {})[partition] = own[partition]
    asked = [
        Send(it, PromiseBallots(state.ring.epoch, [*of], [*of.values()]))
        for it, of in shared.items()
    ]
    return [*_store(state, own.items()), *asked]


def promise_ballots(state: NodeState, peer: bytes, message: PromiseBallots) -> list[Effect]:
    if not (_may_serve(state, peer, message) and state.health.writable):
        return []
    return _store(state, zip(message.partitions, message.ballots, strict=True))


def _store(state: NodeState, ballots: Iterable[tuple[int, bytes]]) -> list[Effect]:
    assert state.ring.topology is not None
    versions, promised_in = state.ring.topology.versions, state.ballots.promised_in
    new = {it: ballot for it, ballot in ballots if ballot >= promised_in(it, versions[it])}
    rows = [row for it in new.items() for row in state.ballots.promise(*it)]
    return [Write(state.reader.stage(rows), PromisesStored(new))] if rows else []


def on_promises_stored(state: NodeState, event: PromisesStored) -> list[Effect]:
    state.ballots.stored.update(event.ballots)
    return []
