"""Summaries of an owner's partitions, which the holder of a read lease compares with its own.

The holder may read a branch of a Merkle tree from its own store if all owners have the same hash
for it. A branch is *busy*, and equals no other, while a write or a recall of lent records is under
way in it, or while this owner would answer no Paxos Prepare for its partition.

Equal records do not prove that an atomic value is chosen. Repair may have copied it, while the
Accept of a proposer that has crashed is still on its way, under a higher ballot. That is ruled out
if all owners have promised one ballot, and its proposer still uses it: that owner has all its
proposals in its own store. A branch for which an owner knows this already is *decided*.

Without such a ballot, the holder sends ``TakeBallots`` to the partition's coordinator, which sends
``PromiseBallots`` to the other owners. Only the coordinator takes a ballot, so a comparison
preempts no proposer.

The holder sends ``AskSummary`` to each other owner, and compares the answers with its own
``summary_of``. A summary draws on three parts of the member:

- An owner may be a holder too. Then its ``settled`` has the branches that it knows to be
  ``decided``, and as exceptions the ``unsettled`` keys, such as those with a newer proposal.
  ``branches_of`` returns, by partition, a bit for each branch that has one of some keys.
- Its ``loans`` have the open ``recalls``, each with its ``keys``. ``total`` returns those by which
  borrowers drop all their records.
- Its ``acceptor`` has the ``promised`` ballot of each partition. A promise is ``IN_MEMORY`` until
  it is on the disk, then ``DURABLE``, and ``IN_USE`` at the owner that proposes under it.

After a start, a member is ``in_grace`` until its peers have confirmed that its disk is current.
``peers.unheard`` are those that have yet to do so.
"""

from __future__ import annotations

from itertools import chain

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.extensions.leases.holder.settled import ALL_BRANCHES
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.replica import eligibility
from dynamokv.types import NodeId
from dynamokv.wire.messages import read_leases as wire


def summary_of(state: ExtendedState, id: int, partitions: list[int]) -> wire.StoreSummary:
    """This member's summary. Each list has an entry for each partition, with a bit mask of
    branches for ``busy`` and ``decided``."""
    settled = state.leases.copies.settled
    summary = wire.StoreSummary(id=id, branches=[], busy=[], decided=[], ballots=[], promised=[])
    settled.seed = state.trees.seed
    # Just after a start, or while borrowers drop all their records, no branch proves anything.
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


def _promise(state: ExtendedState, partition: int) -> tuple[bytes, int]:
    """The promised ballot, and how it is promised. A ballot begins with the version of its
    partition. One of an earlier version counts as none, because its requests are refused anyway."""
    ballot = state.acceptor.promised(partition)
    if ballot[:8] < state.ring.record.versions[partition].to_bytes(8):
        # If no owner has a ballot, nothing can be proposed. ``IN_USE`` lets that case pass.
        return b"", wire.Promised.IN_USE
    if ballot != state.acceptor.durable.get(partition):
        return ballot, wire.Promised.IN_MEMORY
    is_in_use = state.proposer.is_using(partition, ballot)
    return ballot, wire.Promised.IN_USE if is_in_use else wire.Promised.DURABLE


def have_one_ballot(summaries: list[wire.StoreSummary], at: int) -> bool:
    """Whether the summaries of all owners rule out a proposal that none of them has, in the
    partition at this position."""
    ballots = {it.ballots[at] for it in summaries}
    promised = {it.promised[at] for it in summaries}
    return (
        len(ballots) == 1
        and wire.Promised.IN_USE in promised
        and wire.Promised.IN_MEMORY not in promised
    )


def _may_serve(
    state: ExtendedState,
    peer: bytes,
    message: wire.AskSummary | wire.TakeBallots | wire.PromiseBallots,
) -> bool:
    """Whether both are owners under one stored topology, and the peer knows of this start."""
    is_current = (
        message.epoch == state.ring.epoch == state.ring.stored_epoch
        and peer not in state.peers.unheard
    )
    both = {peer, state.node_id}
    return is_current and all(both.issubset(state.ring.owners_of(it)) for it in message.partitions)


def serve_summary(state: ExtendedState, peer: bytes, message: wire.AskSummary) -> list[Effect]:
    if not _may_serve(state, peer, message):
        return []
    return [Send(peer, summary_of(state, message.id, message.partitions))]


def take_ballots(state: ExtendedState, peer: bytes, message: wire.TakeBallots) -> list[Effect]:
    """Have all owners promise an own ballot that is not below the given one."""
    if not (_may_serve(state, peer, message) and state.health.writable):
        return []
    own = dict[int, bytes]()
    shared = dict[NodeId, dict[int, bytes]]()
    for partition, highest in zip(message.partitions, message.ballots, strict=True):
        # After this, ``ballot`` returns an own ballot that is not below ``highest``.
        state.proposer.on_rival(partition, highest)
        own[partition] = state.proposer.ballot(partition)
        for owner in state.ring.other_owners(partition):
            shared.setdefault(owner, {})[partition] = own[partition]
    asked = [
        Send(it, wire.PromiseBallots(state.ring.epoch, [*of], [*of.values()]))
        for it, of in shared.items()
    ]
    return [*state.acceptor.promise_all(own.items()), *asked]


def promise_ballots(
    state: ExtendedState, peer: bytes, message: wire.PromiseBallots
) -> list[Effect]:
    if not (_may_serve(state, peer, message) and state.health.writable):
        return []
    return state.acceptor.promise_all(zip(message.partitions, message.ballots, strict=True))
