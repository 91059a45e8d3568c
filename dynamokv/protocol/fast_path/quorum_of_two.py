"""The quorum of the fast path: this member, and one other owner (replica) of the keys.

This file says which owners qualify, and counts their answers. A read is complete when one peer
confirms this member's copy, and a write when two owners have it on disk. At any other answer, a
handler returns ``None``: then the general path, which can handle every case, takes over.

Flow control limits what may be in flight to each peer: each message takes some of the peer's
*credit*. The answer gives that credit back, and is a sample of the peer's latency.

A fast request is a ``FastOperation``, which holds data and has no handlers of its own:
    - The module for its type of request, such as ``put.py``, creates it with the ``keys`` and their
      ``owners``, and sends the messages. ``pending.enter`` registers it in ``pending.operations``,
      and takes the credit.
    - ``FastQuorums`` adds each owner that confirms it to ``yes``. At the quorum, ``pending.end``
      removes it, and the caller gets the reply.
    - At any other answer, or when its timer fires, the table of pending requests calls the
      operation's ``full``. That returns a general operation, which replaces the fast one under the
      same id, and handles the event.
"""

from __future__ import annotations

from abc import abstractmethod
from typing import Any, Final

from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.ring.record import JointOwners
from dynamokv.types import MAJORITIES, NodeId
from dynamokv.wire import messages as m

type Owners = tuple[NodeId, ...]

MAJORITY: Final = 2

LEVELS: Final = MAJORITIES | {MAJORITY}
"""The consistency levels that need two answers here: the named ones that ask for a majority, such
as ``QUORUM``, and the level that is given as the number 2."""

OWNER_COUNTS: Final = (2, 3)
"""The fast path serves only keys with two or three owners, so that two answers are a majority."""


class HealthyOthers(dict[Owners, Owners]):
    """A cache that maps the owners of a key to the same owners without this member, or to ``()`` if
    the fast path cannot use them. The router clears it after any event that may change a peer's
    health."""

    def __init__(self, state: ExtendedState) -> None:
        self._state = state

    def __missing__(self, owners: Owners) -> Owners:
        state = self._state
        others = tuple([owner for owner in owners if owner != state.node_id])
        qualify = (
            state.node_id in owners
            and len(owners) in OWNER_COUNTS
            and type(owners) is not JointOwners  # a moving partition needs two quorums
            and state.ring.abroad.isdisjoint(others)  # all are in this region
            and not any(map(state.why_not, others))  # none is down or out of credit
        )
        self[owners] = others if qualify else ()
        return self[owners]


class _Counted(FastOperation):
    """A request that awaits the owners in ``asked``. Those in ``yes`` have confirmed it."""

    def quorum(self, state: ExtendedState) -> Quorum:
        """The answers so far, for the general operation that takes over."""
        quorum = Quorum(self.owners, needed=MAJORITY, address_of=state.ring.address_of)
        quorum.yes = self.yes
        return quorum


class FastRead(_Counted):
    """A read that has sent digests of this member's records to the owners in ``asked``."""

    @abstractmethod
    def finish(self, state: ExtendedState) -> list[Effect] | None:
        """Reply, since the digests match. ``None`` if the general path has to reply instead."""


class FastWrite(_Counted):
    """A write that waits for the owners to store it.

    Attributes:
        coordinator: the owner that makes the new records, which need not be this member.
        reply: what the caller gets at the quorum; ``None`` until the records are known here.
        written: the new records. ``acknowledge`` holds the reply back until no holder of a read
            lease, which serves reads from its own copy, has older ones.
        awaits_own_disk: the reply waits for this member's disk, even if both peers have the write.
        keeps_siblings: each key has a context, so the write replaces only what its writer has seen.
            An owner's report of other siblings then counts as a plain acknowledgement.
    """

    awaits_own_disk = keeps_siblings = False
    coordinator: NodeId
    reply: m.Message | None = None
    written: AcknowledgedRecords


class FastQuorums:
    """Counts the answers to one member's fast requests, which wait in the table ``pending``. The
    router calls ``on_stored`` and ``on_answer`` before it tries the general path."""

    def __init__(self, pending: PendingRequests[ExtendedState]) -> None:
        self.state = pending.state
        self.pending = pending
        self.healthy_others = HealthyOthers(pending.state)

    def on_stored(self, owner: Any, stored: m.Replicated) -> list[Effect] | None:
        """An owner, which may be this member, has stored a write. Reply once this member and one
        more owner have stored it, provided that the write's coordinator is one of them.
        """
        state = self.state
        id = stored.id
        write = self.pending.operations.get(id)
        if not isinstance(write, FastWrite) or not write.reply or owner not in write.asked:
            return self.on_answer(owner, stored)
        yes = write.yes
        is_own = owner == state.node_id
        # With this answer, at least two owners have the write, and the coordinator is one of them.
        has_quorum = bool(yes) and (owner == write.coordinator or write.coordinator in yes)
        lacks_own_write = has_quorum and not is_own and state.node_id not in yes
        if owner in yes or (lacks_own_write and not write.awaits_own_disk):
            # A duplicate, or both peers were quicker than this member's disk. The general path
            # knows whether to wait for the disk.
            return self.on_answer(owner, stored)
        yes.append(owner)
        now = state.clock.monotonic()
        if not is_own and (asked_at := state.load.credit.give_back(owner, id, now)) is not None:
            state.load.answer_times.answered(owner, m.Replicated, now - asked_at, now)
        if lacks_own_write or not has_quorum:
            return []
        self.pending.end(id, now)
        return state.acknowledge(write, write.reply, write.written)

    def on_siblings(self, owner: Any, stored: Any) -> list[Effect] | None:
        """An owner has stored a write beside versions that it does not replace."""
        write = self.pending.operations.get(stored.id)
        counts_as_stored = isinstance(write, FastWrite) and write.keeps_siblings
        return self.on_stored(owner, stored) if counts_as_stored else self.on_answer(owner, stored)

    def on_answer(self, peer: Any, answer: Any) -> list[Effect] | None:
        """Handle any other answer. Usually it completes a read, or its request has ended."""
        state = self.state
        id = answer.id
        operation = self.pending.operations.get(id)
        now = state.clock.monotonic()
        effects: list[Effect] | None = []
        if isinstance(operation, FastRead):
            if type(answer) is not m.DigestMatch or peer not in operation.asked:
                return None
            operation.yes.append(peer)
            if (effects := operation.finish(state)) is None:
                operation.yes.pop()  # the general operation counts this answer itself
                return None
            self.pending.end(id, now)
        elif operation is not None:
            # The answer is for a general operation. Normally the router has to deliver it, and then
            # check whether background work is due. A *light* operation, such as a forwarded
            # request, never causes such work, so it gets its answer directly.
            return self.pending.reply(id, peer, answer) if operation.is_light else None
        elif (id, peer) in state.calls.open:
            return None  # it answers a background request, such as one of repair
        else:
            # The request has ended. Usually this is the third owner, answering after the quorum.
            state.counters["late_replies"] += 1
            if state.ring.abroad:  # writes to other regions are tracked until they are confirmed
                state.unacknowledged.on_acknowledged(peer, id)
            if id in state.leases.held:  # the reply still waits for holders of read leases
                effects = state.leases.on_reply(peer, answer)
        if (asked_at := state.load.credit.give_back(peer, id, now)) is not None:
            state.load.answer_times.answered(peer, type(answer), now - asked_at, now)
        return effects
