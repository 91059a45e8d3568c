"""Tombstone collection round: all owners prove that they hold the same writes below a time C, so
that tombstones below C can be dropped.

If a tombstone is dropped while one owner still has the deleted value, repair brings the value back.
Equal copies at one moment are not enough, because an old write may still be on its way, or wait in
a hint. A round rules out both.

This is the side of the *driver*, the member that leads the round. ``TombstoneCollector`` starts the
round, passes the answers to the driver, and performs the steps on each member, the driver included.

A member answers the first three steps with ``Agreed``, which lists the partitions for which the
round may go on. A member has *settled* once it has answered ``SETTLE``. A *root* is the root hash
of a partition's Merkle tree. An owner's *fence* refuses unknown writes below C during the round,
and its *horizon* does so permanently.

::

    driver                                 other members
    SETTLE, C    -> all members            create no write below C; any hints? the same root?
    CONFIRM, C   -> owners                 set the fence; all earlier writes applied: same root?
    ADOPT, C     -> all members            store C as horizon; have earlier reads ended?
    COLLECT, C   -> owners                 delete what is dead below C
    ABANDON, C   -> owners                 the round failed: remove the fence

Why it is safe:
    - If a coordinator created a write below C, it did so before it settled. When it confirms, its
      own store has applied or refused that write.
    - All owners that confirm hold the same records, each at a moment after every member settled. So
      each owner knows all writes below C that any owner knows.
    - Once it has set its fence, an owner refuses unknown writes below C. If such a write arrives
      later, no owner has stored it, so no client was told that it succeeded.
    - No row is deleted before every owner refuses older writes. Otherwise such a write could bring
      the row back.
    - A read may have begun before every owner confirmed. No row is deleted until all such reads
      have ended. So no read merges a deleted value with an answer from after its tombstone was
      dropped. Every member coordinates reads, so every member is asked (``read_barrier``).

Partitions are removed from the round, or the whole round ends, if a member is down or does not
answer, if roots differ, if a hint is undelivered, or if a member's clock is too far behind C. A
later round tries again. Owners of a partition that is written all the time are never equal, and
need a ``busy_round``.

Sources: Scylla's repair-based tombstone collection, and its bugs: issues 23712 (hints), 24415
(failures that counted as success), 24332 (collected tombstones came back by read repair).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Send, WriteBarrier
from dynamokv.protocol.base.rpc import Rpc, RpcCaller, RpcResult
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages.rounds import Agreed, BusyRound, Round, RoundStep

Serve = Callable[[bytes, Round | BusyRound], list[Effect]]


class RoundDriver:
    """One round, on the member that drives it.

    Args:
        serve: performs a step on this member, as if it had arrived in a message.
        time: C, a time of the hybrid logical clock.

    Attributes:
        left: partitions that are still in the round.
        dropped: partitions that were removed from it.
        calls: the requests of the present step that await an answer, by member.
        due: always infinity here. The subclass ``BusyRoundDriver`` pauses between steps, and sets
            it to the end of the pause, in the clock's monotonic seconds.
        done: the round has ended, successfully or not.
    """

    def __init__(
        self,
        state: NodeState,
        calls: RpcCaller[NodeId],
        serve: Serve,
        time: int,
        partitions: Iterable[int],
    ) -> None:
        self.state = state
        self.epoch = state.ring.epoch
        self.time = time
        self.left = set(partitions)
        self.dropped: set[int] = set()
        self.step = RoundStep.SETTLE
        self.calls = calls
        self.due = inf
        self.done = False
        self._serve = serve
        self._roots: dict[int, bytes] = {}

    def start(self) -> list[Effect]:
        """Ask all other members to settle."""
        self.left -= self._record_roots()
        return self._ask_to_settle() if self.left else self.give_up()

    def on_agreed(self, call: Rpc[NodeId], message: RpcResult) -> list[Effect]:
        """A member, possibly this one, has answered the present step, or has failed to."""
        if type(message) is not Agreed:
            return self.give_up()
        asked = call.request.partitions
        effects = self._drop(set(asked) - set(message.partitions))
        if not self.left:
            return effects + self.give_up()
        return effects if self.calls.open else effects + self._finish_step(call.peer)

    def on_fenced(self, message: Round | BusyRound, fenced: list[int]) -> list[Effect]:
        """Send ``CONFIRM`` to the other owners, with this member's present roots.

        The collector calls this in place of ``on_agreed`` when the driver has performed its own
        ``CONFIRM``: the partitions ``fenced`` have their fences, and earlier writes are applied.
        """
        # ``state.calls.open`` has the requests that await an answer, by id and recipient.
        if (message.id, self.state.node_id) not in self.state.calls.open:
            return []  # the message belongs to an earlier round
        effects = self._drop(self.left - set(fenced))
        effects += self._drop(self._record_roots())
        others = [owner for owner in self._owners(self.left) if owner != self.state.node_id]
        if not self.left:
            return effects + self.give_up()
        return effects + (self._ask(RoundStep.CONFIRM, others) if others else self._adopt())

    def give_up(self) -> list[Effect]:
        self.done = True
        self.state.counters["rounds_given_up"] += 1
        return self._drop(set(self.left))

    def _record_roots(self) -> set[int]:
        """Record the present roots. Returns the partitions that have no root, because their Merkle
        trees are not known."""
        self._roots = self._present_roots()
        return self.left - self._roots.keys()

    def _present_roots(self) -> dict[int, bytes]:
        roots = {partition: self.state.trees.root(partition) for partition in self.left}
        return {partition: root for partition, root in roots.items() if root is not None}

    def _drop(self, partitions: set[int]) -> list[Effect]:
        """Remove partitions from the round, and let their owners remove the fences."""
        dropped = partitions & self.left
        # A fence would refuse the very repair that makes the owners equal. So a fence is set only
        # where the owners were already found equal, and is removed on any failure.
        fenced = self.step in (RoundStep.CONFIRM, RoundStep.ADOPT)
        effects: list[Effect] = []
        fenced_owners = self._owners(dropped) if fenced else []
        for owner in fenced_owners:
            # Id 0, because no answer is awaited.
            message = self._round(0, RoundStep.ABANDON, owner, dropped)
            here = owner == self.state.node_id
            effects += self._serve(owner, message) if here else [Send(owner, message)]
        self.left -= dropped
        self.dropped |= dropped
        return effects

    def _finish_step(self, last: bytes) -> list[Effect]:
        """All members that were asked have agreed, and ``last`` is the one that answered last.
        Begin the next step."""
        match self.step:
            case RoundStep.SETTLE if last != self.state.node_id:
                # The driver settles last. If its own clock is wrong, the others refuse C, and the
                # driver is not left with a promise about a time in the future.
                return self._settle()
            case RoundStep.SETTLE:
                return self._settled()
            case RoundStep.CONFIRM:
                return self._adopt()
            case _:  # ``ADOPT``
                return self._collect()

    def _ask_to_settle(self) -> list[Effect]:
        others = [member for member in self.state.ring.member_ids if member != self.state.node_id]
        return self._ask(RoundStep.SETTLE, others) if others else self._settle()

    def _settle(self) -> list[Effect]:
        return self._ask(RoundStep.SETTLE, [self.state.node_id])

    def _settled(self) -> list[Effect]:
        """All members have settled. The driver confirms first, and continues in ``on_fenced``."""
        return self._ask(RoundStep.CONFIRM, [self.state.node_id])

    def _adopt(self) -> list[Effect]:
        return self._ask(RoundStep.ADOPT, self.state.ring.member_ids)

    def _collect(self) -> list[Effect]:
        self.state.counters["rounds"] += 1
        self.done = True
        return self._ask(RoundStep.COLLECT, self._owners(self.left))

    def _owners(self, partitions: set[int]) -> list[NodeId]:
        return sorted({owner for p in partitions for owner in self.state.ring.owners[p]})

    def _ask(self, step: RoundStep, targets: Iterable[NodeId]) -> list[Effect]:
        """Send a step to each target, with the partitions that concern it."""
        state = self.state
        self.step = step
        id = state.new_id()
        self.calls.cancel_all()
        effects: list[Effect] = []
        for target in targets:
            message = self._round(id, step, target, self.left)
            # This opens a call, to which an ``Agreed`` is matched, also for the driver's own step.
            # Nobody answers ``COLLECT``: the collector cancels its calls, as the round is ``done``.
            sent = self.calls.send(target, target, message, limits.ROUND_STEP_SECONDS)
            # The driver performs each step itself too, with the same code as the others.
            effects += self._serve(target, message) if target == state.node_id else sent
        return effects

    def _round(
        self, id: int, step: RoundStep, target: NodeId, partitions: set[int]
    ) -> Round | BusyRound:
        """The message of a step for one member. Steps for owners name only the partitions that this
        member, ``target``, owns."""
        asked = sorted(partitions)
        if step not in (RoundStep.SETTLE, RoundStep.ADOPT):
            asked = [p for p in asked if target in self.state.ring.owners[p]]
        compared = step in (RoundStep.SETTLE, RoundStep.CONFIRM) and target != self.state.node_id
        roots = [self._roots[p] for p in asked] if compared else []
        return Round(
            id=id, epoch=self.epoch, step=step, time=self.time, partitions=asked, roots=roots
        )


def agreed(state: NodeState, peer: bytes, message: Agreed) -> Send | WriteBarrier:
    """Wrap an answer to the driver ``peer``. The collector attaches the result to a disk write, so
    that the answer goes out when that write is durable. A member cannot send to itself, so the
    driver gets its own answer as a ``WriteBarrier``, the local event that reports the end of a
    write."""
    return WriteBarrier(peer, message) if peer == state.node_id else Send(peer, message)
