"""The grantor of read leases: handles the messages of their holders.

A lease lets another owner, its *holder*, answer reads alone. In return, this member answers no
write before that holder has confirmed it, or its lease has ended.

    message               from the holder
    LeaseRequest          grant or renew my lease; several times in each lease time
    PartialLeaseRequest   the same, and I go without the leases of these absent owners
    LeaseReturned         I have stopped reading locally
    CopiesDropped         I confirm the write that you asked about
    Recalling             I cannot confirm it yet, because I wait for my borrowers
    AskSummary            describe your store, so that I can compare mine with it
    TakeBallots           make all owners promise one Paxos ballot, by sending ``PromiseBallots``

The last two messages prepare local reads. A holder may read keys from its own store once it knows
that its grantors have the same records. For atomic keys, it must also know that no Paxos proposal
under way can replace them, so it compares the ballots that the owners have promised.

The end of a lease releases the answers that waited only for that lease. This file ends a lease in
four cases:

- The holder returns it.
- It has run out, and the holder has restarted and asks for a new lease. Each start of a member is
  called a *run*.
- It is only *assumed*, and its holder has heard of this member's restart. After a restart, a
  grantor does not know what it has granted, and assumes that every other owner has a lease.
- It is *outdated*, which means that it was granted under an earlier topology, and it has run out. A
  move of partitions, or the clear of a cache, waits until such a lease is renewed or ended.

Any other lease that runs out is kept until this member answers a write that the holder has not
confirmed. If no such write comes, the holder can renew the lease, and keep its copies.
"""

from __future__ import annotations

from functools import partial
from itertools import chain
from math import inf
from typing import Any

from dynamokv.protocol.base.effects import Confirm, Effect, GrantDue, PromisesStored, Send
from dynamokv.protocol.extensions.leases.grantor import confirmations
from dynamokv.protocol.extensions.leases.grantor.summaries import Summaries
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.replica import eligibility
from dynamokv.types import NodeId
from dynamokv.wire.messages import read_leases as wire
from dynamokv.wire.messages.loans import Recalling


class Grantor:
    """One member as a grantor. It decides on the holders' messages. ``_grants`` keeps the leases,
    ``_answers`` the answers that wait for holders, and ``_loans`` what this member has lent to its
    own *borrowers*, the processes that cache its records.

    Attributes:
        handlers: the handlers of messages, by type.
        gated: the same for requests that are served only if their sender agrees on the owners.
        events: the handlers of what follows a write to this member's disk, by type.
    """

    def __init__(self, state: ExtendedState) -> None:
        self._state = state
        leases = state.leases
        self._grants = leases.grants
        self._answers = leases.answers
        self._loans = leases.loans
        own_comparisons = leases.copies.settled  # what this member has found out as a holder
        self._summaries = Summaries(
            state.ring, state.trees, state.acceptor, state.proposer, own_comparisons
        )
        self.handlers: dict[type[Any], Any] = {
            wire.LeaseRequest: self._on_request,
            wire.PartialLeaseRequest: self._on_request,
            wire.LeaseReturned: self._on_returned,
            wire.CopiesDropped: self.on_reply,
            Recalling: self._answers.on_recalling,
            wire.AskSummary: self._on_ask_summary,
            wire.TakeBallots: self.on_take_ballots,
            wire.PromiseBallots: self._on_promise_ballots,
        }
        # A former owner of a key has this member wait for the holders in its place.
        self.gated = {wire.Invalidate: lambda _, *received: self._answers.invalidate(*received)}
        self.events: dict[type[Any], Any] = {
            Confirm: partial(confirmations.on_confirm, state),  # a replica's answer may wait
            GrantDue: self._grants.on_due,  # a grant has waited for earlier writes
            PromisesStored: lambda event: state.acceptor.on_stored(event.ballots),
        }

    def start(self) -> None:
        """Assume that the leases of this member's earlier run are still running. A member that
        keeps its data only in memory has had no earlier run."""
        state = self._state
        # ``has_witnesses`` is true exactly for the members that keep their data on a disk.
        if state.settings.has_witnesses:
            shared = [owners for owners in set(state.ring.owners) if state.node_id in owners]
            self._grants.assume(sorted(frozenset().union(*shared) - {state.node_id}))

    @property
    def due(self) -> float:
        """When the first outdated lease runs out. Other leases need no timer, because they are
        ended by the first answer that their holder has not confirmed."""
        return min([self._grants.leases[it].until for it in self._grants.outdated], default=inf)

    def tick(self, now: float) -> list[Effect]:
        effects = self._answers.tick(now)
        for holder in sorted(self._grants.outdated):
            if self._grants.leases[holder].until <= now:
                effects += self._answers.on_lease_ended(holder, now)
        return effects

    def has_holders(self, now: float) -> bool:
        """Whether a lease is running that this run has granted."""
        # An assumed lease has the number 0.
        return any(it.until > now for it in self._grants.leases.values() if it.number)

    def _on_request(
        self, peer: bytes, request: wire.LeaseRequest | wire.PartialLeaseRequest
    ) -> list[Effect]:
        """Grant or refuse a lease. A request that is ignored comes again with the next renewal."""
        state = self._state
        ring = state.ring
        holder = NodeId(peer)
        now = state.clock.monotonic()
        # The holder and this member must have the same topology. It must also be on this member's
        # disk, so that this member knows after a restart whose leases to assume.
        has_same_topology = request.epoch == ring.epoch == ring.stored_epoch
        if not (has_same_topology and ring.is_member(holder)):
            return []
        # A holder for which an answer has waited too long gets no renewal, so that the wait ends.
        # Nor is anything granted while this member's disk is stalled or far behind.
        if self._answers.is_overdue(holder, now) or state.health.holds_off_writes:
            return []
        if holder in self._grants.outdated:
            state.deadlines.report()  # tick soon: a move may have waited for this renewal
        lease = self._grants.leases.get(holder)
        effects = list[Effect]()
        if lease is not None and lease.run != request.run:
            # The holder has restarted. Until the old lease runs out, other processes of its host
            # may still read the copies that its earlier run has shared with them.
            if lease.until > now:
                return []
            effects = self._answers.on_lease_ended(holder, now)
        return effects + self._grants.on_request(holder, request, now)

    def _on_returned(self, peer: bytes, message: wire.LeaseReturned) -> list[Effect]:
        holder = NodeId(peer)
        if not self._grants.is_returned(holder, message):
            return []
        if holder in self._grants.outdated:
            self._state.deadlines.report()  # tick soon: a move may have waited for this end
        return self._answers.on_lease_ended(holder, self._state.clock.monotonic())

    def on_reply(self, peer: bytes, message: Any) -> list[Effect]:
        """An owner's reply to a request that has its quorum. It may be a holder's confirmation."""
        answers = self._answers
        return answers.on_reply(NodeId(peer), message) if message.id in answers.held else []

    def on_heard_from(self, peer: NodeId) -> list[Effect]:
        """End a peer's assumed lease once the peer knows of this member's restart, because the peer
        has then dropped the lease. ``peers.unheard`` has the peers that have not yet confirmed that
        they know of the restart."""
        state = self._state
        lease = self._grants.leases.get(peer)
        is_heard = state.ring.is_member(peer) and peer not in state.peers.unheard
        if lease and lease.is_assumed and is_heard:
            return self._answers.on_lease_ended(peer, state.clock.monotonic())
        return []

    # --- comparisons of stores --------------------------------------------------------------------

    def summarize(self, id: int, partitions: list[int]) -> wire.StoreSummary:
        """The hashes and ballots of this member's partitions, for a holder to compare."""
        health = self._state.health
        # A holder must not rely on this member's records in two cases: after a start, until the
        # peers have confirmed that the disk is current (``in_grace``), and while borrowers still
        # have to drop the copies of earlier leases.
        is_unsure = health.in_grace or self._loans.recalls_of_earlier_leases()
        # A key counts as changing while a write of it is on its way to the disk (``staged``), or
        # while a borrower has yet to drop its copy.
        recalled = [] if is_unsure else [it.keys or () for it in self._loans.recalls.values()]
        # Nor may the holder rely on a partition whose copy here is unfit to give a Paxos promise,
        # for example because it is damaged. ``why_not`` returns None for a fit one.
        return self._summaries.summary_of(
            id,
            partitions,
            changing_keys=chain(self._state.reader.staged, *recalled),
            proves_nothing=lambda it: is_unsure or health.why_not(eligibility.PROMISE, (it,)),
        )

    def _on_ask_summary(self, peer: bytes, message: wire.AskSummary) -> list[Effect]:
        if not self._may_serve(peer, message):
            return []
        return [Send(peer, self.summarize(message.id, message.partitions))]

    def on_take_ballots(self, peer: bytes, message: wire.TakeBallots) -> list[Effect]:
        if not (self._may_serve(peer, message) and self._state.health.writable):
            return []
        return self._summaries.take_ballots(message)

    def _on_promise_ballots(self, peer: bytes, message: wire.PromiseBallots) -> list[Effect]:
        if not (self._may_serve(peer, message) and self._state.health.writable):
            return []
        ballots = zip(message.partitions, message.ballots, strict=True)
        return self._state.acceptor.promise_all(ballots)

    def _may_serve(
        self, peer: bytes, message: wire.AskSummary | wire.TakeBallots | wire.PromiseBallots
    ) -> bool:
        """Whether this member and the peer both own the message's partitions under the same stored
        topology, and the peer knows of this member's latest start."""
        ring = self._state.ring
        both = {peer, ring.node_id}
        return (
            message.epoch == ring.epoch == ring.stored_epoch
            and peer not in self._state.peers.unheard
            and all(both.issubset(ring.owners_of(it)) for it in message.partitions)
        )
