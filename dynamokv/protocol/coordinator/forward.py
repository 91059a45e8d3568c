"""Request forwarding: passes a request to an owner, which coordinates it.

A client forwards every request, because it owns nothing. A member forwards a write if it does not
own the key, if its disk refuses writes, or if it is full. It coordinates its reads itself, unless
an owner beside it may save them a long way (``extensions/leases/replies.py``).

Rules:
    - Reads go to the nearest owner that has lately answered soonest (``ProcessState.read_order``).
    - Writes of a key go to its first owner while that serves. A put at ``QUORUM`` or ``ALL`` passes
      over owners that lag by milliseconds: whichever owner coordinates it, it replaces all that a
      quorum has acknowledged (``put.py``).
    - If some owners are far, a put goes to the first among the nearest, so that senders in one
      place agree. Lags do not count at ``ONE``, where only the same coordinator replaces the last
      put.
    - A put goes to the coordinator that has this process's unanswered puts of the same keys, unless
      that coordinator's answers are overdue. At another coordinator, the later put could be applied
      first, and then be overwritten. If the earlier puts have several coordinators, the put waits.
    - A put at ``QUORUM`` also passes over an owner that is about to give the key up. If the move
      ended first, that owner would need further round trips, and could not reissue the put.
    - Owners that are slow, or whose answers are long overdue, are tried last. A client has no
      failure detector, so only this steers it around a stalled member.
    - An owner that has said that it stops is not asked: a write on its way when the connection ends
      could not be told from one that took effect.
    - If a read is late, it is also sent to the next owner. A healthy coordinator would have hedged
      the read by now, so the coordinator itself is what does not answer. A get that asks a lagging
      owner is hedged early.
    - Requests for atomic keys go to the first owner as well, and are retried after any failure,
      because they are applied once.
    - One hop: the owner coordinates, and its answer is returned unchanged. Only a request for
      atomic keys may take two (``nearest_owner.py``).
    - A read without an answer is retried at the next owner. A write is retried only if it certainly
      was not applied: it was never sent, or it was refused before any work. Otherwise it ends as
      ``INDETERMINATE``: applied twice, it could undo a write made in between.
    - A touch is retried and hedged like a read, because it may be applied twice. But once an
      attempt of any write is without an answer, no later refusal is reported as "not applied".
    - While a client still connects to the owners, the request waits for the first link. Otherwise
      the first call after a change of the ring would fail.
    - Each owner is tried once per topology, and all attempts share one deadline. They carry the
      version under which the owners were chosen, so one that has left since refuses.
    - Retries after ``OVERLOADED`` have a budget: a tenth of the requests. Retries that grow with
      the load keep an overloaded ring from recovering. They need no jitter, because no retry is
      delayed. An owner that is full says nothing about the load, so the next one is always tried.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Any, Final, Self

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Origin, Send, answer
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.protocol.coordinator.nearest_owner import atomic_route
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.ring.record import JointOwners
from dynamokv.ring.regions import no_copies_in
from dynamokv.types import MAJORITIES, Consistency, NodeId
from dynamokv.wire.messages import (
    CLOSING,
    AtomicBatch,
    AtomicDone,
    AtomicRequest,
    CallRequest,
    Failed,
    FailedCode,
    GetRequest,
    PutRequest,
    StatusRequest,
    Touch,
)
from dynamokv.wire.schema import (
    CALL_ANSWERS,
    Trait,
    code_if_applied,
    code_without_answer,
    having,
    is_repeated_write,
    is_write,
)
from dynamokv.wire.stored.keys import partition_of

_new: Final = tuple.__new__

MILLISECOND: Final = 0.001
"""The unit of budgets on the wire. By rounding, an owner may see a budget as spent up to this much
early."""

PUT_LAG_SECONDS: Final = 0.002
"""A put stays with the first owner up to this lag. Concurrent puts at one coordinator replace each
other, but at two they become siblings, so a small gain is not worth the change."""

STOPPED: Final = "the member has stopped before it answered"
"""Why a member that closed in order has not answered. Its put may have waited for other owners,
and a worker looks it up (``lost_write.py``)."""

_LOST: Final = "the connection to the coordinator was lost before it answered"

_OVERLAPPING: Final = MAJORITIES | {int(Consistency.ALL)}
LOCAL_LEVELS: Final = frozenset({int(Consistency.ONE), int(Consistency.LOCAL_QUORUM)})
"""The levels that need no far owner."""

_ATOMIC: Final = having(Trait.ATOMIC)
_FOR_ANY_MEMBER: Final = having(Trait.FOR_ANY_MEMBER)
_TO_FIRST_OWNER: Final = having(Trait.FOR_FIRST_OWNER)
_HEDGED: Final = having(Trait.HEDGED)

_NOT_DONE = (
    *(FailedCode.OVERLOADED, FailedCode.UNAVAILABLE),
    *(FailedCode.READ_FAILED, FailedCode.RATE_LIMITED),
)


class ForwardOp(PendingOperation[ProcessState]):
    """One forwarded request.

    Attributes:
        starts: one, and one more for each newer topology.
        refusal: the last answer of an owner that did nothing.
        waits_for_link: it is not sent yet, because a link to an owner is about to come, or earlier
            puts of its keys are.
        has_lost_attempt: an owner may have carried it out, and its answer was lost or late.
    """

    is_light = True

    refusal: Failed | None = None
    sent: Sequence[Effect] = ()
    epoch = version = starts = 0
    began = -inf
    waits_for_link = has_lost_attempt = replied = done = has_failed = no_room = False

    def __init__(self, id: int, origin: Origin, request: CallRequest, deadline: float) -> None:
        self.id = id
        self.origin = origin
        self.request = request
        self.deadline = self.turn = deadline
        self.asked: list[NodeId] = []
        self.untried: list[NodeId] = []
        self.failures: list[str] = []
        self.short: list[NodeId] = []

    @classmethod
    def take_over(
        cls,
        id: int,
        origin: Origin,
        request: CallRequest,
        owners: Sequence[NodeId],
        first: NodeId,
        *,
        epoch: int,
        version: int,
        began: float,
    ) -> Self:
        """Continue a request that a fast path has sent to ``first``, one of these owners."""
        it = cls(id, origin, request, began + request.budget_ms / 1000)
        it.epoch, it.version, it.began, it.starts = epoch, version, began, 1
        at = owners.index(first)
        it.asked, it.untried = [first], [*owners[at + 1 :], *owners[:at]]
        return it

    def start(self, state: ProcessState) -> list[Effect]:
        """Send the request to an owner that is up."""
        self.epoch = state.ring.epoch
        self.version = state.ring.version
        owners = self._candidates(state)
        if state.peers.connecting and (until := _first_link(state, owners, self.deadline)):
            # It has started under no topology yet, so it can restart under this one.
            self.waits_for_link, self.turn, self.epoch = True, until, 0
            return []
        now = state.clock.monotonic()
        ahead = None
        if (
            state.load.answer_times.lags
            or state.round_trips.distances
            or now < state.requests.rerouted_until
        ) and type(self.request) is PutRequest:
            ahead = self._coordinators_ahead(state, self.request, now)
            usual = first_owner(state, self.request.names[0])
            if (len(ahead) > 1 or None in ahead) and now + MILLISECOND < self.deadline:
                self.waits_for_link, self.turn, self.epoch = True, now + MILLISECOND, 0
                state.requests.rerouted_until = max(state.requests.rerouted_until, self.deadline)
                return []
        self.waits_for_link = False
        self.starts += 1
        state.load.retries.earn()
        if not owners:
            # The sender groups the names again: no owner has done anything yet.
            return self._end(FailedCode.REGROUP, "the keys have different owners now")
        if self.starts > limits.RESTARTS_MAX:
            return self._end(
                FailedCode.UNAVAILABLE,
                "the ring's topology changed too often during the request: retry the call",
            )
        self.untried, late = route(state, self.request, owners, self.id, now)
        if not self.untried:
            return self._end(
                FailedCode.UNAVAILABLE, no_copies_in(state.ring.topology, state.ring.region)
            )
        if ahead is not None:
            self.untried.sort(key=ahead.__contains__, reverse=True)
            if self.untried[0] != usual:
                state.requests.rerouted_until = max(state.requests.rerouted_until, self.deadline)
        self.asked = []
        if late:
            self.turn = now + late
            state.load.hedging.budget.earn()
        self.failures = []
        if not state.peers.up.issuperset(owners):
            self.failures = [
                f"{one.hex()[:8]} (down)" for one in owners if one not in state.peers.up
            ]
        if state.node_id in owners and not state.can_store():
            self.failures.append(f"{state.node_id.hex()[:8]} (its disk refuses writes)")
        return self._next(state, now)

    def on_reply(self, state: ProcessState, peer: bytes, message: Any) -> list[Effect]:
        """Return the owner's answer, or try the next owner if this one did nothing.

        An owner did nothing if it was overloaded, or could not reach the other owners, as after a
        stall. A read that it could not complete is retried as well.
        """
        if peer not in self.asked:
            return []
        kind = type(message)
        if kind is Failed:
            if message.code not in _NOT_DONE:
                return self._end(FailedCode(message.code), "", message)
            self.refusal = message
            atomic = type(self.request) in _ATOMIC
            if message.code == FailedCode.RATE_LIMITED or (
                message.code == FailedCode.OVERLOADED
                and not message.no_room
                and (atomic or not state.load.retries.spend(1))
            ):
                # Another coordinator of an atomic key would take the ballot from the busy one.
                self.untried.clear()
            return self._try_another(state, peer, message.detail)
        if kind not in CALL_ANSWERS:
            return self.on_failure(state, peer, "sent an unexpected reply", untouched=False)
        self.done = True
        if kind is AtomicDone:
            state.after_forward(self.began, self.request, message)
        # Each of these messages begins with its id.
        return [answer(self.origin, _new(kind, (self.origin.id, *message[1:])))]

    def on_failure(
        self, state: ProcessState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Try the next owner, unless this one may have applied a write."""
        if peer not in self.asked:
            return []
        self.has_lost_attempt |= not untouched
        if not untouched and type(self.request) is PutRequest:
            self.failures.append(f"{peer.hex()[:8]} ({reason})")
            return self._end(FailedCode.INDETERMINATE, STOPPED if reason == STOPPED else _LOST)
        if not untouched and type(self.request) is AtomicBatch:
            return self._end(FailedCode.REPEAT, _LOST)
        if not untouched and type(self.request) is AtomicRequest:
            # By its token, the next coordinator recognises it if it was applied.
            self.request = self.request._replace(again=True)
        return self._try_another(state, peer, reason)

    def on_timer(self, state: ProcessState, now: float) -> list[Effect]:
        """Before the deadline: also send a late read to the next owner, if the hedging budget
        allows. At the deadline: fail."""
        if self.waits_for_link:
            return self.start(state)
        if now < self.deadline:
            if type(self.request) not in _HEDGED:
                return []  # This is the timer of its wait for a link.
            self.turn = now + state.round_trips.forward_late
            if not self.untried or not state.load.hedging.budget.spend(1):
                return []
            state.counters["hedged_forwards"] += 1
            self.has_lost_attempt = True
            return self._next(state, now)
        self.failures += [f"{owner.hex()[:8]} (no answer in time)" for owner in self.asked]
        return self._end(code_without_answer(self.request), "")

    def waits_for(self, peer: bytes) -> bool:
        """Whether this owner has the request and has not answered."""
        return peer in self.asked

    def _coordinators_ahead(
        self, state: ProcessState, put: PutRequest, now: float
    ) -> Sequence[NodeId | None]:
        """Who has the earlier puts of these keys; ``None`` stands for one that is not sent yet."""
        names = set(put.names)
        found = {
            other.asked[0] if other.asked else None
            for id, other in state.requests.operations.items()
            if id < self.id
            and type(other) is ForwardOp
            and type(other.request) is PutRequest
            and not names.isdisjoint(other.request.names)
        }
        return [it for it in found if it is None or not state.load.credit.is_silent(it, now)]

    def _candidates(self, state: ProcessState) -> tuple[NodeId, ...]:
        """The owners of the keys, or all members if any of them can coordinate the request."""
        if type(self.request) is Touch:
            return state.ring.locate(self.request.name)[1]
        if type(self.request) in _FOR_ANY_MEMBER:
            return state.ring.member_ids
        return state.ring.locate_all(self.request.names)[1] or ()  # type: ignore[union-attr, arg-type]

    def _try_another(self, state: ProcessState, peer: bytes, reason: str) -> list[Effect]:
        self.asked.remove(NodeId(peer))
        self.failures.append(f"{peer.hex()[:8]} ({reason})")
        return self._next(state, state.clock.monotonic())

    def _next(self, state: ProcessState, now: float) -> list[Effect]:
        credit, left = state.load.credit, self.deadline - now
        if self.untried and (state.peers.slow or credit.is_silent(self.untried[0], now)):
            at_one = getattr(self.request, "level", None) == Consistency.ONE
            self.untried.sort(
                key=lambda owner: (
                    credit.is_silent(owner, now, at_one=at_one),
                    owner in state.peers.slow,
                )
            )
        while self.untried and left > 0:
            owner = self.untried.pop(0)
            if owner == state.node_id or owner not in state.peers.up:
                continue
            if state.peers.stopping and state.peers.stopping.get(owner, 0) > now:
                self.failures.append(f"{owner.hex()[:8]} ({CLOSING})")
            elif credit.short and (why_not := state.why_not(owner)):
                self.failures.append(f"{owner.hex()[:8]} ({why_not.value})")
                self.short.append(owner)
            else:
                self.asked.append(owner)
                budget_ms = max(1, round(left * 1000))
                request = self.request
                if state.features.earlier:
                    # Only for this attempt: the next one may be in a ring with regions.
                    request = state.for_any_release(request)
                # Each of these requests begins with these three.
                fields = (self.id, self.version, budget_ms, *request[3:])
                return [_new(Send, (owner, _new(type(request), fields)))]
        if self.asked:
            return []
        if self.refusal is not None:
            return self._end(FailedCode(self.refusal.code), "", self.refusal)
        if left < MILLISECOND and not is_write(self.request):
            # The owner refused because the budget was spent. That is a timeout. A write keeps the
            # more specific errors below.
            return self._end(FailedCode.READ_FAILED, "")
        if self.short:
            return self._end(*state.overloaded(state.load.credit.refusal(self.short)))
        return self._end(FailedCode.UNAVAILABLE, "no owner of this key accepted the request")

    def _end(self, code: FailedCode, detail: str, refusal: Failed | None = None) -> list[Effect]:
        self.done = self.has_failed = True
        request = self.request
        if is_repeated_write(request) or (self.has_lost_attempt and is_write(request)):
            code = code_if_applied(request, code)
        failed = refusal or Failed(0, code, 1, 0, self.failures, detail)
        return [answer(self.origin, failed._replace(id=self.origin.id, code=code))]


def route(
    state: ProcessState, request: Any, owners: tuple[NodeId, ...], id: int, now: float
) -> tuple[list[NodeId], float]:
    """The order in which a request tries the owners, and the seconds after which it is hedged; 0
    for never. It changes nothing, and the calling threads of a client use it too."""
    kind, answer_times = type(request), state.load.answer_times
    if state.ring.regional and getattr(request, "level", None) == Consistency.LOCAL_QUORUM:
        # The coordinator counts the owners of its own region, so it has to be in the caller's.
        owners = tuple([owner for owner in owners if owner not in state.ring.abroad])
        if not owners:
            return [], 0
    if kind not in _TO_FIRST_OWNER:
        order = state.read_order(owners, id, now)
        late = limits.FORWARD_LATE_SECONDS if kind in _HEDGED else 0
        if order[0] in answer_times.lags and kind is GetRequest:
            late = state.load.hedging.early(answer_times.gets.outlier, late)
        if late and state.round_trips.distances:
            is_local = kind is GetRequest and request.level in LOCAL_LEVELS
            late = state.patience(late, order[:1]) if is_local else state.round_trips.forward_late
            if kind is StatusRequest:
                # Its sender reaches all members by asking again and again.
                order = [*owners[id % len(owners) :], *owners[: id % len(owners)]]
        return order, late
    if state.round_trips.distances and kind in _ATOMIC:
        return atomic_route(state, request.names[0]), 0
    # A write without a context replaces what its coordinator holds. If the writes of a key rotated
    # over the owners, a later write could reach an owner that lacks the earlier one.
    first = first_owner(state, request.names[0])
    if state.ring.regional and first not in owners:
        ranked = state.ring.owners[partition_of(state.ring.locate(request.names[0])[0])]
        first = next(filter(owners.__contains__, ranked))
    turn = owners.index(first)
    order = [*owners[turn:], *owners[:turn]]
    lags = None
    if answer_times.lags and kind is PutRequest and request.level in _OVERLAPPING:
        # The others keep their order, so that all senders choose the same coordinator.
        up = state.peers.up.intersection(order) - {state.node_id}
        lags = answer_times.laggards(up, now, PUT_LAG_SECONDS)
        order.sort(key=lags.__contains__)
    if type(owners) is JointOwners and kind is PutRequest and request.level in _OVERLAPPING:
        order.sort(key=lambda owner: owner not in owners.next_owners)
    if state.round_trips.distances and kind is PutRequest:
        order = state.nearest_first(order, lags)
    return order, 0


def _first_link(state: ProcessState, owners: tuple[NodeId, ...], deadline: float) -> float:
    """Until when to wait for a link to one of these owners; 0 if there is one, or none will come in
    time."""
    if not state.peers.up.isdisjoint(owners):
        return 0
    until = min(
        max((state.peers.connecting.get(owner, 0) for owner in owners), default=0), deadline
    )
    return until if until > state.clock.monotonic() else 0
