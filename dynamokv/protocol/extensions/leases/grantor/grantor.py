"""The grantor of read leases: handles the messages by which a holder's lease begins and ends.

A lease lets another owner, its *holder*, answer reads alone. In return, this member answers no
write before that holder has confirmed it, or its lease has ended. ``Grants`` has the leases, and
``HeldAnswers`` the answers that wait. So the end of a lease may release answers.

A lease ends by ``answers.on_lease_ended``, which forgets it and returns the answers that waited
only for it. This file calls that in four cases:

- The holder returns the lease.
- The lease has run out, and another *run* (another start) of its holder asks for one.
- The lease is only *assumed*, and its holder has heard of this member's restart. After a restart, a
  grantor does not know what it has granted, and assumes that every other owner has a lease.
- The lease is *outdated*, and has run out. It was granted under an earlier topology, and a move or
  the clear of a cache waits until it is renewed or ended. So ``deadlines.report`` then has the node
  look again at what is due.

Any other lease that runs out stays in ``grants.leases`` until an answer misses its holder.

A holder sends ``LeaseRequest`` several times in each lease time, and ``LeaseReturned`` when it
stops. ``PartialLeaseRequest`` also names absent owners whose leases it goes without. The handlers
from ``summaries`` let a holder compare its store with this one.

The other messages concern held answers. ``CopiesDropped`` is a holder's confirmation, and
``Recalling`` says that it still waits for its borrowers. By ``Invalidate``, a former owner has this
member wait for the holders in its place. Of the events, ``Confirm`` is a replica's answer that may
have to wait, and ``GrantDue`` a grant that has waited for earlier writes.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import Any

from dynamokv.protocol.base.effects import Confirm, Effect, GrantDue, PromisesStored
from dynamokv.protocol.extensions.leases.grantor import confirmations, summaries
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.types import NodeId
from dynamokv.wire.messages import read_leases as wire
from dynamokv.wire.messages.loans import Recalling


class Grantor:
    """One member as a grantor. ``handlers``, ``gated`` and ``events`` are as in a mechanism."""

    def __init__(self, state: ExtendedState) -> None:
        self._state = state
        self._grants = state.leases.grants
        self._answers = state.leases.answers
        self.handlers: dict[type[Any], Any] = {
            wire.LeaseRequest: self._on_request,
            wire.PartialLeaseRequest: self._on_request,
            wire.LeaseReturned: self._on_returned,
            wire.CopiesDropped: self.on_reply,
            Recalling: self._answers.on_recalling,
            wire.AskSummary: partial(summaries.serve_summary, state),
            wire.TakeBallots: partial(summaries.take_ballots, state),
            wire.PromiseBallots: partial(summaries.promise_ballots, state),
        }
        self.gated = {wire.Invalidate: lambda _, *received: self._answers.invalidate(*received)}
        self.events: dict[type[Any], Any] = {
            Confirm: partial(confirmations.on_confirm, state),
            GrantDue: self._grants.on_due,
            PromisesStored: lambda event: state.acceptor.on_stored(event.ballots),
        }

    def start(self) -> None:
        """Assume the leases of the earlier run. A member without files has had none."""
        state = self._state
        # True for a member with files, which may be restarting.
        if state.settings.has_witnesses:
            shared = [owners for owners in set(state.ring.owners) if state.node_id in owners]
            self._grants.assume(sorted(frozenset().union(*shared) - {state.node_id}))

    @property
    def due(self) -> float:
        """When the first outdated lease ends. Any other is ended by the answer that misses it."""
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
        ring = self._state.ring
        holder = NodeId(peer)
        now = state.clock.monotonic()
        # Both need the same topology, and it has to be on the disk, so that this member knows after
        # a restart whose leases to assume.
        if not request.epoch == ring.epoch == ring.stored_epoch or not ring.is_member(holder):
            return []
        # A holder for which an answer has waited too long gets no renewal, so that the wait ends.
        # Nor is anything granted while the own disk is stalled or far behind.
        if self._answers.is_overdue(holder, now) or state.health.holds_off_writes:
            return []
        if holder in self._grants.outdated:
            state.deadlines.report()  # tick soon: a move may have waited for this renewal
        lease = self._grants.leases.get(holder)
        effects = list[Effect]()
        if lease is not None and lease.run != request.run:
            if lease.until > now:  # workers may still read the table of the holder's earlier run
                return []
            effects = self._answers.on_lease_ended(holder, now)
        return effects + self._grants.on_request(holder, request, now)

    def _on_returned(self, peer: bytes, message: wire.LeaseReturned) -> list[Effect]:
        state = self._state
        holder = NodeId(peer)
        if not self._grants.is_returned(holder, message):
            return []
        if holder in self._grants.outdated:
            state.deadlines.report()
        return self._answers.on_lease_ended(holder, state.clock.monotonic())

    def on_reply(self, peer: bytes, message: Any) -> list[Effect]:
        """An owner's reply to a request that has its quorum. It may be a holder's confirmation."""
        answers = self._answers
        return answers.on_reply(NodeId(peer), message) if message.id in answers.held else []

    def on_heard_from(self, peer: NodeId) -> list[Effect]:
        """End a peer's assumed lease once it knows of this run, because it has dropped it then.
        ``peers.unheard`` has those that have not confirmed this run yet."""
        state = self._state
        lease = self._grants.leases.get(peer)
        is_heard = state.ring.is_member(peer) and peer not in state.peers.unheard
        if lease and lease.is_assumed and is_heard:
            return self._answers.on_lease_ended(peer, state.clock.monotonic())
        return []
