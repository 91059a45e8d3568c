"""Dispatch of all messages for atomic keys: to the operation that coordinates a request, to the
owner that does so, or to this node's part as an owner."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv.protocol.base.effects import LOCAL, Effect, Origin
from dynamokv.protocol.coordinator.write_path import admit
from dynamokv.protocol.extensions.leases.replies import only_reads
from dynamokv.protocol.extensions.paxos.acceptor import (
    awaits_repair,
    serve_accept,
    serve_accept_all,
    serve_prepare,
    serve_prepare_all,
)
from dynamokv.protocol.extensions.paxos.batch import AtomicBatchOp
from dynamokv.protocol.extensions.paxos.operation import AtomicOp, AtomicState, first_up
from dynamokv.protocol.extensions.paxos.reads import AtomicReadsOp
from dynamokv.protocol.fast_path.atomic_reads import AtomicFastPath
from dynamokv.protocol.fast_path.reads import FastHandler, FastPath, serve_current
from dynamokv.protocol.membership.request_gate import Handler
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.ring.record import replicas_of
from dynamokv.wire.messages import Siblings
from dynamokv.wire.messages.atomic import (
    READ,
    Accept,
    AcceptAll,
    AtomicBatch,
    AtomicBatchDone,
    AtomicDone,
    AtomicRequest,
    Nack,
    Prepare,
    PrepareAll,
    Promise,
)
from dynamokv.wire.messages.submissions import Submit, request_of
from dynamokv.wire.schema import Trait, having

_new: Final = tuple.__new__

REQUESTS: Final = having(Trait.ATOMIC)
"""What applications ask for."""

SEEN_MAX: Final = 4096
"""Requests of others that a coordinator recognises if they arrive twice."""


def _leads(state: NodeState, name: bytes) -> bool:
    """Whether this node is the owner that coordinates a key, and can do so."""
    is_first = first_up(state, name) == state.node_id
    return is_first and not awaits_repair(state, state.ring.locate(name)[0], eligibility.PROPOSE)


def passes_on(state: NodeState, sender: bytes, name: bytes) -> bool:
    """Whether this node serves a peer's request as one of its own (``nearest_owner.py``)."""
    owners, is_far = (
        state.ring.locate(name)[1],
        first_up(state, name) in state.round_trips.distances,
    )
    return is_far and state.node_id in owners and sender not in replicas_of(owners)


class AtomicCoordinator:
    """Begins the requests for atomic keys of one node. ``write`` tries the short path."""

    def __init__(
        self, fast_path: FastPath, atomic: AtomicState, write: Callable[..., list[Effect] | None]
    ) -> None:
        self._state, self._pending = fast_path.state, fast_path.pending
        self._atomic, self._write = atomic, write
        # What a coordinator asks the owners, and how they serve it.
        self.questions: dict[type[Any], Handler] = {
            Prepare: serve_prepare,
            PrepareAll: serve_prepare_all,
            Accept: partial(serve_accept, atomic.lock_timers),
            AcceptAll: partial(serve_accept_all, atomic.lock_timers),
        }
        self.read = AtomicFastPath(fast_path, self._atomic).read
        # By sender, id and version. When the first set is full, it takes the place of the second.
        self._seen: tuple[set[tuple[bytes, int, int]], ...] = (set(), set())

    def begin(self, origin: Origin, request: Any, *, is_steady: bool = False) -> list[Effect]:
        """Start a request, or pass it on to the owner that coordinates it. ``is_steady``: this node
        may use the fast path."""
        state, peer = self._state, origin.peer
        if peer != LOCAL:
            if not self._is_new((peer, origin.id, request.version)):
                return []
            if state.round_trips.distances and passes_on(state, peer, request.names[0]):
                return self._pass_on(origin, request, is_steady=is_steady)
        return self._start(origin, request)

    def _begin_for(self, state: NodeState, peer: bytes, request: Any) -> list[Effect] | None:
        if not state.health.writable:
            return None
        if not self._is_new((peer, request.id, request.version)):
            return []
        origin, submitted = _new(Origin, (peer, request.id)), type(request) is Submit
        if submitted:
            request = request_of(request)
        elif state.round_trips.distances and passes_on(state, peer, request.names[0]):
            return self._pass_on(origin, request, is_steady=True)
        if state.load.queue_delay.late_since is not None:
            return self._start(origin, request)
        is_read = type(request) is AtomicRequest and request.action == READ
        usual = self.read(origin, request) if is_read else self._write(origin, request, submitted)
        return usual or self._start(origin, request)

    def _start(self, origin: Origin, request: Any) -> list[Effect]:
        state, pending, is_own = self._state, self._pending, origin.peer == LOCAL
        kind: type[Any] = AtomicBatchOp if type(request) is AtomicBatch else AtomicOp
        if is_own and only_reads(request) and state.ring.owns(request.names[0]):
            kind = AtomicReadsOp
        else:
            leads = not is_own or _leads(state, request.names[0])
            if (effects := admit(pending, origin, request, is_first=leads)) is not None:
                return effects
        now = state.clock.monotonic()
        return pending.start(kind(state.new_id(), origin, request, now, self._atomic), now)

    def _pass_on(self, origin: Origin, request: Any, *, is_steady: bool) -> list[Effect]:
        """Serve a peer's request as one of the application, because its coordinator is far."""
        state, pending = self._state, self._pending
        if only_reads(request):
            now = state.clock.monotonic()
            reads = AtomicReadsOp(state.new_id(), origin, request, now, self._atomic)
            return pending.start(reads, now)
        is_usual = is_steady and state.load.queue_delay.late_since is None
        submitted = is_usual and self._write(origin, request, passed_on=True)
        return submitted or pending.forward(origin, request)

    def _is_new(self, request: tuple[bytes, int, int]) -> bool:
        """Whether a request comes for the first time. If one that did nothing came again later, it
        might do something, which its sender would never know."""
        last, before = self._seen
        if request in last or request in before:
            return False
        last.add(request)
        if len(last) >= SEEN_MAX:
            self._seen = set(), last
        return True

    def fast_handlers(self, answer: FastHandler) -> dict[type[Any], FastHandler]:
        """Handlers of the messages for atomic keys, for the fast path."""
        state = self._state
        return {
            **dict.fromkeys((*REQUESTS, Submit), serve_current(state, self._begin_for)),
            **{kind: serve_current(state, serve) for kind, serve in self.questions.items()},
            **dict.fromkeys((Promise, Nack, Siblings, AtomicDone, AtomicBatchDone), answer),
        }
