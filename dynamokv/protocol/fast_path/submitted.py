"""A submitted write: another owner proposes it, and this member counts the acceptors' answers.

An atomic key is a register that its owners (replicas) decide by Paxos, and its *coordinator* is the
owner that proposes. If the caller's process is another owner, that owner acts as the Paxos learner,
which saves the way back through the coordinator::

    this member                 coordinator                 third owner
    Submit              ->      proposes, and logs
    logs                <-      SubmittedAccept     ->      logs
                        <-      Replicated
                        <-------------------------------    Replicated

The write is decided when the coordinator and one more owner have stored it. A holder of a *read
lease* serves reads from its own copy, so the reply then waits until no holder of a lease from this
member has an older value. A coordinator that cannot propose at once runs both phases of Paxos, and
replies itself.

The write starts as a ``FastSubmission``, which expects only the messages above. At any other event,
a ``SubmittedWrite`` takes over.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Any, Final

from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect, Send
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.fast_path.quorum_of_two import MAJORITY, FastQuorums, FastWrite, Owners
from dynamokv.records.keys import is_lock_row
from dynamokv.types import NodeId
from dynamokv.wire.message_size import MESSAGE_BYTES
from dynamokv.wire.messages import FailedCode, Message, Replicated, Siblings
from dynamokv.wire.messages.atomic import Accept, AcceptAll, Nack
from dynamokv.wire.messages.submissions import SubmittedAccept, answer_to, submit_of

OWN_DISK_SECONDS: Final = 0.02
"""How long a decided write waits for this member's disk, if this member holds read leases. Once the
write is stored here, the next read of the key needs no message."""

LOST_SECONDS: Final = 1.0
"""If the proposal has not arrived this long after the third owner's answer, it counts as lost."""

_LOST: Final = "the coordinator's proposal was lost"


class FastSubmission(FastWrite):
    """A submitted write while all goes well. It has no handlers: ``FastQuorums`` counts its
    answers.

    1. The constructor notes the request, its ``size`` in bytes, the key's ``owners``, the
       ``epoch`` of the topology, and when the write ``began``.
    2. ``start`` registers it with the table of pending requests (``enter``), which gives it an
       ``id``, and puts the coordinator into ``asked``. ``start`` also notes the ring's ``version``,
       which the request carries.
    3. ``on_proposal`` widens ``asked`` to all owners, and prepares the ``reply`` and the records
       that it acknowledges (``written``).
    4. From then on, ``FastQuorums`` adds each owner that has stored the write to ``yes``. At a
       majority it sends the reply, once no holder of a read lease has older records. The fast path
       serves at most three owners, so ``MAJORITY`` is always 2.

    At any other event, the table of pending requests calls ``full``, and passes the event to the
    ``SubmittedWrite`` that ``full`` returns. The ``SubmittedWrite`` inherits ``sent``: the messages
    that are sent again if their answers are a second or two late.
    """

    is_light = True  # no answer to it causes background work
    proposal: SubmittedAccept | None = None

    def start(self, pending: PendingRequests[ExtendedState], coordinator: NodeId) -> list[Effect]:
        """Send the write to its coordinator."""
        state = pending.state
        id = pending.enter(self, (coordinator,), self.size)
        self.coordinator = coordinator
        self.version = state.ring.version
        self.yes = []
        state.load.retries.earn()  # each request pays for a fraction of a retry
        submit = Send(coordinator, submit_of(id, self.version, self.request))
        # Holders of read leases have to be told when a write has ended. Such notices wait in
        # ``untold`` until some other message goes to the holder. So the notices for the coordinator
        # are sent together with this ``Submit``.
        notices = state.sent_with_write((coordinator,)) if state.leases.untold else ()
        return [submit, *notices]

    def full(self, state: ExtendedState) -> SubmittedWrite:
        """The general operation that takes over."""
        return SubmittedWrite.from_fast(self)


def on_proposal(
    quorums: FastQuorums, proposal: SubmittedAccept, accept: Accept | AcceptAll
) -> None:
    """Prepare to count the owners' answers. The router calls this when the ``SubmittedAccept`` for
    a write of this member arrives. ``accept`` is the same proposal as an ordinary Accept."""
    state = quorums.state
    write = quorums.pending.operations.get(proposal.id)
    # Stay on the fast path for the first proposal, if all owners are still healthy.
    # ``healthy_others`` is a cache that fills itself: it gives the owners without this member, or
    # nothing if an owner is not healthy. If the write cannot stay on the fast path,
    # ``full_operation`` makes the write a ``SubmittedWrite``.
    if (
        type(write) is FastSubmission
        and not write.proposal
        and (others := [*quorums.healthy_others[write.owners]])
    ):
        others.remove(write.coordinator)
        write.proposal = proposal
        write.asked = write.owners
        write.sent = _await_owners(state, write, accept, others)
        write.reply = answer_to(write.origin.id, write.request, proposal)
        cached = () if is_lock_row(proposal.keys[0]) else proposal.keys  # nobody caches a lock
        # ``confirmed`` is the very list ``yes``, so it grows with the answers.
        write.written = AcknowledgedRecords(
            keys=cached,
            records=proposal.records,
            confirmed=write.yes,
            awaited=write.owners,
            is_new=True,
        )
    elif type(write := quorums.pending.full_operation(proposal.id)) is SubmittedWrite:
        write.on_proposal(state, proposal, accept)


def _await_owners(
    state: ExtendedState,
    write: FastSubmission | SubmittedWrite,
    accept: Accept | AcceptAll,
    others: Sequence[NodeId],
) -> list[Effect]:
    """Account for the Accept as if this member had sent it, because this member gets the answers.
    Take flow-control credit from ``others``, and return the messages. The caller does not send
    them, but keeps them in ``sent``, so that the table of pending requests can repeat a message
    that gets no answer.
    """
    size = sum(map(len, accept.records), MESSAGE_BYTES)
    sent_at = (write.began + state.clock.monotonic()) / 2  # an estimate
    # The tuple is the message's size, its time and its deadline, which is ``-inf`` for none. There
    # is no deadline because the proposal may be lost between the coordinator and the third owner,
    # and the third owner must not count as unresponsive then. Any later answer from that owner
    # returns the credit.
    state.load.credit.take_from(others, write.id, (size, sent_at, -inf), fetches=False)
    return [Send(owner, accept) for owner in (write.coordinator, *others)]


class SubmittedWrite(ForwardOp):
    """A submitted write that handles every event.

    Until the proposal or an owner's answer to it arrives, it is a forwarded request like any other:
    ``asked`` has the owner whose reply is awaited, and ``untried`` the owners to try next. After
    that point, a failure goes back to the caller as ``REPEAT``, which makes the caller retry. That
    is safe, because a key remembers the unique ids (*tokens*) of its recent writes, and applies
    none twice. If the key may have forgotten the token, the retry fails as uncertain.

    Attributes:
        yes, no: the owners that have stored the proposal, and those that will not.
        proposal: the coordinator's Accept, once it has arrived here.
        turn: when ``on_timer`` is called next.
    """

    coordinator: NodeId
    owners: Owners
    yes: list[bytes]
    no: tuple[bytes, ...] = ()
    proposal: SubmittedAccept | None

    @classmethod
    def from_fast(cls, fast: FastSubmission) -> SubmittedWrite:
        """Continue a write of the fast path, with the answers that it has had."""
        # The request is sent already: the coordinator is ``asked``, and all others are ``untried``.
        write = cls.take_over(
            fast.id,
            fast.origin,
            fast.request,
            fast.owners,
            first=fast.coordinator,
            epoch=fast.epoch,  # tells the table whether the topology has changed since
            version=fast.version,  # what a further attempt carries to the next owner
            began=fast.began,
        )
        write.owners = fast.owners
        write.coordinator = fast.coordinator
        write.proposal = fast.proposal
        write.yes = [*fast.yes]
        if fast.coordinator in fast.yes:
            write.asked = []
        return write

    def start(self, state: Any) -> list[Effect]:
        """Start again under a newer topology, unless the write has been proposed."""
        if self.proposal or self.yes:
            return self._repeat(state, "the owners of the keys changed during the request")
        return super().start(state)

    def on_proposal(
        self, state: ExtendedState, proposal: SubmittedAccept, accept: Accept | AcceptAll
    ) -> None:
        """The coordinator has proposed the write. Await the owners that can still answer."""
        # ``untried`` has the owners that were never sent the request itself. Those are all owners
        # but the coordinator, unless an earlier attempt has failed.
        silent = [it for it in self.untried if it not in (state.node_id, *self.yes, *self.no)]
        self.no += tuple([it for it in silent if it not in state.peers.up])
        others = [it for it in silent if it in state.peers.up]
        self.proposal = proposal
        self.sent = _await_owners(state, self, accept, others)

    def on_reply(self, state: Any, peer: bytes, message: Message) -> list[Effect]:
        # ``Replicated`` and ``Siblings`` both mean "stored". An acceptor may merge the proposal
        # like an ordinary write, and then answer as a replica does, with ``Siblings`` if the key
        # keeps another version.
        if type(message) is Replicated or type(message) is Siblings:
            if peer not in self.yes:
                self.yes.append(peer)
            # The coordinator has stored its proposal, so no reply of its own will follow.
            if peer == self.coordinator and self.asked == [peer]:
                self.asked = []
            return self._settle(state)
        if type(message) is Nack:
            # Only this member gets the Nack. The coordinator learns of the higher ballot when the
            # caller retries.
            return self._repeat(state, "another coordinator took over the keys")
        # Any other answer is the coordinator's own reply, for the caller.
        return super().on_reply(state, peer, message)

    def on_failure(self, state: Any, peer: bytes, reason: str, *, untouched: bool) -> list[Effect]:
        if peer not in self.asked:  # not the coordinator, so a majority may still accept
            self.no += (peer,)
            return self._settle(state)
        if self.proposal or self.yes:
            return self._repeat(state, reason)
        # Only before the proposal may the next owner be tried.
        return ForwardOp.on_failure(self, state, peer, reason, untouched=untouched)

    def on_timer(self, state: Any, now: float) -> list[Effect]:
        if self.proposal and self.coordinator in self.yes and len(self.yes) >= MAJORITY:
            # The write is decided, and has waited long enough for this member's disk.
            return self._finish(state, self.proposal)
        if self.yes and self.proposal is None:
            return self._repeat(state, _LOST)
        if self.proposal:
            # Wait until the deadline for slow disks. A retry could end as uncertain, because later
            # writes may have pushed its token out of the key's list.
            self.turn = self.deadline
        return super().on_timer(state, now)  # It fails the write at the deadline, and not before.

    def waits_for(self, peer: bytes) -> bool:
        is_proposed = self.proposal is not None and peer in self.owners
        return peer in self.asked or (is_proposed and peer not in (*self.yes, *self.no))

    def _settle(self, state: ExtendedState) -> list[Effect]:
        """Reply, give up or wait, according to the answers so far."""
        yes = self.yes
        me = state.node_id
        if self.coordinator not in yes:
            if yes and self.proposal is None:
                # The third owner's answer has overtaken the proposal. Wait a while for the
                # proposal.
                self.turn = min(self.turn, state.clock.monotonic() + LOST_SECONDS)
            return []
        if self.proposal is None:
            return self._repeat(state, _LOST)  # the coordinator sends it before its own answer
        if len(yes) < MAJORITY:
            if {*self.no, self.coordinator}.issuperset(self.owners):
                return self._repeat(state, "no majority of the owners accepted the write")
            return []
        # The write is decided. If this member holds read leases (``leased``), it gives its own disk
        # a moment to store the write too.
        if me not in yes and me not in self.no and state.leases.leased:
            self.turn = min(self.turn, state.clock.monotonic() + OWN_DISK_SECONDS)
            return []
        return self._finish(state, self.proposal)

    def _finish(self, state: ExtendedState, proposal: SubmittedAccept) -> list[Effect]:
        self.done = True
        if state.node_id not in self.yes:
            # This member has not stored the write, so it must stop serving its cached copies.
            for key, record in zip(proposal.keys, proposal.records, strict=True):
                state.leases.show_no_older(key, record)
        awaited = [it for it in self.owners if it not in self.no] if self.no else self.owners
        done = answer_to(self.origin.id, self.request, proposal)
        keys = () if is_lock_row(proposal.keys[0]) else proposal.keys  # nobody caches a lock
        written = AcknowledgedRecords(keys, proposal.records, self.yes, awaited, is_new=True)
        # ``acknowledge`` sends the reply once no holder of a read lease has an older value.
        return state.acknowledge(self, done, written)

    def _repeat(self, state: ExtendedState, reason: str) -> list[Effect]:
        """Fail the write, so that its caller sends it again."""
        return self._end(state, FailedCode.REPEAT, reason)
