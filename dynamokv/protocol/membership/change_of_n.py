"""Changing ``n``: an operator's call sets the number of copies, and waits until the owners match.

``Manager`` passes the call to ``begin``, at any member. That member repeats ``WantN`` to whichever
member leads, until the record has the new ``n``. The leader's ``Changes`` keeps the wish as a
``Wanted``, and ordinary moves do the rest. An answer of the leader matters only as a refusal,
because success shows in the record.

Rules:
    - A call names the epoch at which it began, also when a client repeats it at another member.
      It is *overtaken*, and fails, once ``n`` has since changed to another number. The member that
      has the call checks that, and so does the leader, because either may have missed a record.
      Otherwise a repeated or delayed request would undo a later change.
    - The ring needs ``Feature.CHANGE_OF_N``, which closes the way back to earlier releases. So the
      caller is told to raise the level only if ``n`` has to change, and nothing else is in the way.
    - A raise for which the members have no room is refused at once.
    - A call ends when no partition has more than ``n`` owners in a region, and none lacks a copy
      that the region would place. It waits for members that are down.
    - Only a waiting call is repeated. A change that is in the record needs no caller.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin, Send
from dynamokv.protocol.base.rpc import ANY_LEADER, Rpc, RpcCaller, RpcResult
from dynamokv.protocol.membership.agreeing.changes import Changes, Wanted
from dynamokv.protocol.membership.plans import why_no_room, with_level
from dynamokv.protocol.membership.replies import cannot_serve, done, give_up, refused
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.extra_copies import placed_by_region
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.wire.messages import JoinAnswer, ManageRequest, WantN
from dynamokv.wire.messages.features import Feature

_LEVEL: Final = Feature.CHANGE_OF_N.value


class ChangeOfN:
    """One member's part in changes of ``n``.

    Attributes:
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: NodeState, changes: Changes) -> None:
        self.due = math.inf
        self._state, self._changes = state, changes
        self._waiting = RpcCaller(state.calls, self._on_answer)
        self._until: dict[Origin, float] = {}  # when the caller of each call stops waiting
        self._seen: RingRecord | None = None
        self._outdated_epoch = 0  # of the last record that was seen before ``n`` changed

    def begin(self, origin: Origin, request: ManageRequest) -> list[Effect]:
        """Begin a call. It is answered at once, or by a later ``tick``."""
        state, numbers = self._state, request.members
        if len(numbers) != 2 or not all(it.isdecimal() and len(it) < 20 for it in numbers):
            return refused(origin, "a change of n takes a number of copies, and an epoch")
        now, want = state.clock.monotonic(), WantN(state.new_id(), *map(int, numbers))
        if why := self._why_no_room(want.n):
            return refused(origin, f"cannot raise n to {want.n}, because {why}")
        self._waiting.send(origin, ANY_LEADER, want)
        # A client does not say when it stops waiting.
        self._until[origin] = math.inf if origin.peer == LOCAL else now + request.budget_ms / 1000
        self.due = now
        return self.tick(now)

    def _why_no_room(self, n: int) -> str:
        """Why the members could never hold the copies that this ``n`` adds; empty if they could."""
        record = self._state.ring.record
        if not record.n < n <= limits.REPLICAS_MAX // max(1, len(record.regions)):
            return ""
        return why_no_room(self._changes.rooms, with_level(record).with_n(n))

    def forget(self, origin: Origin) -> None:
        self._until.pop(origin, None)
        self._waiting.cancel(origin)

    def on_topology_changed(self) -> None:
        before, record = self._seen, self._state.ring.topology
        self._seen = record
        if before is not None and record is not None and before.n != record.n:
            self._outdated_epoch = before.epoch
        if self._until:
            self.due = self._state.clock.monotonic()

    def tick(self, now: float) -> list[Effect]:
        """End the calls that are done, and repeat the requests of the others."""
        if now < self.due:
            return []
        effects: list[Effect] = []
        for origin, call in [*self._waiting.open.items()]:
            if (ending := self._ending(origin, call.request)) or now > self._until[origin]:
                self.forget(origin)
                effects += ending
            else:
                effects += self._ask_leader(call.request)
        self.due = now + limits.UPKEEP_SECONDS if self._until else math.inf
        return effects

    def _ending(self, origin: Origin, want: WantN) -> list[Effect]:
        """The answer to a call; none while it has to wait."""
        record = self._state.ring.topology
        if record is not None and record.epoch >= want.since:
            if record.n == want.n:
                # Below that level, ``n`` has never changed.
                if record.level < _LEVEL or _owners_match(record):
                    return [done(origin, {})]
            else:
                try:
                    self._changed(with_level(record), want)
                except ValueError as error:
                    return refused(origin, str(error))
                if record.level < _LEVEL:
                    return [done(origin, {"needs_level": _LEVEL})]
        return give_up(origin) if cannot_serve(self._state, origin) else []

    def _ask_leader(self, want: WantN) -> list[Effect]:
        state, leader = self._state, self._state.leader()
        if leader is None or state.ring.epoch < want.since or state.ring.record.n == want.n:
            return []
        return self.on_request(leader, want) if leader == state.node_id else [Send(leader, want)]

    def on_request(self, peer: bytes, want: WantN) -> list[Effect]:
        """As the leader: have the voters agree on this ``n``."""
        state = self._state
        is_leader = state.ring.is_member(peer) and state.leader() == state.node_id
        if is_leader and state.ring.epoch >= want.since:
            steps = (lambda record: self._changed(record, want),)
            wanted = Wanted(steps, lambda it: it.n == want.n, Origin(peer, want.id))
            self._changes.want(b"n %d" % want.n, wanted)
        return []

    def _changed(self, record: RingRecord, want: WantN) -> RingRecord:
        """The next record, with the wanted ``n``. Raises ``ValueError`` to refuse it."""
        # The second test finds another change in the record that is being made.
        if self._outdated_epoch >= want.since or record.n != self._state.ring.record.n:
            raise ValueError(
                f"the change to n={want.n} is called off, because another call has changed n to "
                f"{record.n} meanwhile: repeat this one if you still want it"
            )
        return record.with_n(want.n)

    def _on_answer(self, call: Rpc[Origin], answer: RpcResult) -> list[Effect]:
        if type(answer) is not JoinAnswer:
            return []
        self.forget(call.subject)
        return refused(call.subject, answer.detail)


def _owners_match(record: RingRecord) -> bool:
    """Whether each partition has its ``placed_n`` in each region, or all the members that stay."""
    wanted = placed_by_region(record)
    staying = Counter(it.region for it in record.members if it.state is MemberState.UP)
    parts = [part for owners in set(record.owners) for part in record.by_region(owners).items()]
    return all(min(wanted[at], staying[at]) <= len(owners) <= wanted[at] for at, owners in parts)
