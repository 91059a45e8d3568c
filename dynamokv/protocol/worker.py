"""The protocol core of a worker: a process that shares the member of another process on its host.

The member coordinates the worker's requests as if they were its own. So a worker has the member's
guarantees, and needs neither keys nor connections to the other members.

Rules:
    - While no member runs, requests wait for the next one, until their time is over.
    - A request that was under way when the member was lost is sent again. Reads, and requests for
      atomic keys, can be repeated as they are.
    - A write may have been applied. So the worker first reads the keys, and repeats only the writes
      that are not there. It recognises its own by value, expiry and time, since both processes have
      one clock. Another write of the same key, made at the moment of the loss, may then come before
      this one.
    - A write whose member was lost never fails as "not applied", whatever the next member says. A
      read that does not show it proves nothing: it may be on one replica only.
    - A member that closes answers what it has begun, and refuses the rest, which waits.
    - The runtime may send a request past this core, and passes it in as ``Lost`` if no answer
      comes. Such a request must not overtake one that was sent from here and is not waited for: a
      change of a rate limit, or a call that was given up. The answer to any later request shows
      that the member has read those.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any, Final

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.causality.vector_clock import Version
from dynamokv.classes import NamedTuple
from dynamokv.protocol import effects as e
from dynamokv.protocol.channels.publisher import WorkerPublisher
from dynamokv.protocol.effects import Effect, Event, Send
from dynamokv.protocol.feed_client import FEED_REQUESTS, FeedClient
from dynamokv.protocol.feeds.page_forward import understood
from dynamokv.protocol.feeds.relay import Relay
from dynamokv.protocol.process_state import ProcessState
from dynamokv.ring.record_codec import decode
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire import record as records
from dynamokv.wire.context import token_of
from dynamokv.wire.schema import CALL_ANSWERS, code_if_applied, code_without_answer, is_write

MEMBER: Final = b"member"
"""The name of the link to the member."""

PAUSE_SECONDS: Final = 0.1
"""Time until a request is sent again that a new member could not serve yet."""

_LATE: Final = "the shared member did not answer in time"

_NOT_YET: Final = (m.FailedCode.UNAVAILABLE, m.FailedCode.READ_FAILED)


class Lost(NamedTuple):
    """A request that a member may have applied, and has not answered. Its budget is the time that
    is left, and ``began_ms`` the wall-clock time at which it was made."""

    request: Any
    began_ms: int


class _Call:
    """An unanswered request.

    Attributes:
        sent: the member has it.
        began_ms: the wall-clock time at which it was made.
        lost: a member was lost while it had it, so it may have been applied.
        is_uncertain: it is a write that was lost at least once.
        checks: the keys of a write are being read, to see whether it was applied.
        shown: by position, the contexts of the names whose write was found.
        regroup: the answer that its names have other owners. It waits for the new topology.
    """

    __slots__ = (
        *("began_ms", "checks", "deadline", "is_uncertain", "lost", "regroup"),
        *("request", "sent", "shown", "ticket"),
    )

    def __init__(self, ticket: int, request: Any, deadline: float, began_ms: int) -> None:
        self.ticket = ticket
        self.began_ms = began_ms
        self.regroup: m.Failed | None = None
        self.request = request
        self.deadline = deadline
        self.sent = self.lost = self.is_uncertain = self.checks = False
        self.shown: dict[int, bytes] = {}


class WorkerNode:
    """The core of one worker. Pass it events, and carry out the effects that it returns.

    Args:
        address: the address of the member's local socket.
        on_member_lost: called when the member closes, or is gone.
        why_absent: why no member answers, and what to do about it, for error texts.

    Attributes:
        member: the id of the member, once it is known.
    """

    def __init__(
        self,
        state: ProcessState,
        address: str,
        on_member_lost: Callable[[], None],
        why_absent: Callable[[], str],
    ) -> None:
        self.state = state
        self._why_absent = why_absent
        self._on_lost = on_member_lost
        self.member = NodeId(b"")
        self.ready = False
        self._address = address
        self.linked = False
        self._last_id = 0
        # The member may not have read the requests up to this id, and nobody waits for some.
        self._unread_id = 0
        self._calls: dict[int, _Call] = {}
        self._next_deadline = inf
        self._feeds = FeedClient(
            state,
            Relay(state, self._new_id, lambda _: [MEMBER] * self.linked, why_absent),
            lambda features: WorkerPublisher(
                state, self._new_id, features, lambda: MEMBER * self.linked, why_absent
            ),
        )

    @property
    def may_be_bypassed(self) -> bool:
        """Whether a request may be sent to the member past this core now."""
        return self.linked and not self._unread_id

    def start(self) -> list[Effect]:
        return [e.Connect(MEMBER, self._address)]

    def step(self, event: Event) -> list[Effect]:
        kind = type(event)
        if kind is e.Received:
            return self.receive(*event)
        if kind is e.Request or kind is e.Manage:
            return self.request(*event)
        if kind is e.PeerUp:
            return [Send(MEMBER, m.Identify(0)), self.ask_topology()]
        if kind is e.PeerDown:
            return self._on_member_lost()
        if type(event) is e.Undelivered:
            return self._on_undelivered(event.message)
        if type(event) is e.Forget:
            self._unread_id = self._last_id
            self._calls = {id: it for id, it in self._calls.items() if it.ticket != event.ticket}
            return self._feeds.forget(event.ticket)
        return self._expire() + self._feeds.flush() if kind is e.Tick else []

    def why_not_ready(self) -> str:
        """What this worker waits for, for error texts."""
        return self._why_absent()

    def next_deadline(self) -> float:
        """When the next ``Tick`` is due, in the clock's monotonic seconds."""
        return min(self._next_deadline, self._feeds.due)

    def request(self, ticket: int, message: Any) -> list[Effect]:
        """``step`` for a ``Request``, without the event object."""
        if type(message) in FEED_REQUESTS:
            return self._feeds.begin(ticket, message)
        is_lost = type(message) is Lost
        request, began_ms = message if is_lost else (message, self.state.clock.wall_ms())
        deadline = self._now() + request.budget_ms / 1000
        self._last_id = id = self._last_id + 1
        self._calls[id] = call = _Call(ticket, request, deadline, began_ms)
        self._next_deadline = min(self._next_deadline, deadline)
        if is_lost:
            call.lost, call.is_uncertain = True, is_write(request)
        elif type(request) is m.ManageRequest:
            self._unread_id = id
        return self._send(id, call) if self.linked and request.budget_ms else []

    def receive(self, peer: bytes, message: Any) -> list[Effect]:
        """``step`` for ``Received``, without the event object."""
        if self._feeds.active and (effects := self._feeds.receive(peer, message)) is not None:
            return effects
        if type(message) in CALL_ANSWERS:
            return self._on_answer(message)
        self._feeds.note_features(peer, message)
        if type(message) is m.TopologyReply:
            return self._on_topology(message)
        if type(message) is m.Identified:
            self.member = NodeId(message.node_id)
        elif type(message) is m.Refused and message.detail == m.CLOSING:
            self.linked = False
            if message.id in self._calls:
                self._calls[message.id].sent = False
            self._on_lost()
            return self._feeds.on_peer_down(MEMBER)
        return []

    def _new_id(self) -> int:
        self._last_id += 1
        return self._last_id

    def _send(self, id: int, call: _Call) -> list[Effect]:
        """Send a request, or find out first whether it was applied."""
        left_ms = max(1, round((call.deadline - self._now()) * 1000))
        request: Any = call.request
        call.sent = True
        if call.lost and type(request) is m.AtomicBatch:
            # Each of its calls is repeated by itself, under its own token.
            failed = m.Failed.because(
                0,
                m.FailedCode.REPEAT,
                "the connection to the shared member was lost during the request",
            )
            return self._reply(id, call, failed)
        if call.lost and type(request) is m.AtomicRequest:
            request = request._replace(again=is_write(request))
        elif call.lost and type(request) is m.PutRequest:
            call.checks = True
            level = Consistency.QUORUM
            request = m.GetRequest(0, 0, 0, level, True, request.names)
        request = type(request)(id, self.state.version, left_ms, *request[3:])
        if type(request) is m.ReadPage:
            features = self._feeds.features
            known = understood(request, features.levels.get(MEMBER, 0))
            return [*features.ask([MEMBER], self._now()), Send(MEMBER, known)]
        return [Send(MEMBER, request)]

    def _on_answer(self, message: Any) -> list[Effect]:
        if message.id > self._unread_id:
            self._unread_id = 0
        call = self._calls.get(message.id)
        if call is None:
            self.state.counters["late_replies"] += 1
            return []
        if call.lost and type(message) is m.Failed and message.code in _NOT_YET:
            # A member that has just begun may not reach the others yet.
            call.sent = call.checks = False
            self._next_deadline = min(self._next_deadline, self._now() + PAUSE_SECONDS)
            return []
        if call.checks:
            call.checks = False
            if type(message) is m.GetDone:
                return self._on_shown(message.id, call, message)
            message = message._replace(code=m.FailedCode.INDETERMINATE)
        elif type(message) is m.PutDone and call.shown:
            message = _with(message, call.shown)
        elif type(message) is m.Failed and message.code == m.FailedCode.REGROUP:
            # The caller groups the names again, for which it needs the new topology.
            call.regroup = message
            return [self.ask_topology()]
        answered = self._reply(message.id, call, message)
        is_behind = getattr(message, "epoch", 0) > self.state.epoch
        return [*answered, self.ask_topology()] if is_behind else answered

    def _on_shown(self, id: int, call: _Call, found: m.GetDone) -> list[Effect]:
        """Repeat the writes whose result the ring does not show."""
        request, wall_ms = call.request, self.state.clock.wall_ms()
        if len(found.records) < len(request.names):
            failed = m.Failed.because(
                0,
                m.FailedCode.INDETERMINATE,
                "the connection to the shared member was lost during the request",
            )
            return self._reply(id, call, failed)
        missing = []
        for at, (record, seal) in enumerate(zip(found.records, found.seals, strict=True)):
            versions = records.newest_first(record) if record else []
            is_there = any(_is_of(call, at, version, wall_ms) for version in versions)
            if is_there and len(versions) == 1:
                call.shown[at] = token_of(record, seal)
            elif is_there and request.contexts:
                # That of the record would cover siblings which the caller has not seen.
                call.shown[at] = request.contexts[at]
            else:
                missing.append(at)
        if not missing:
            done = m.PutDone(0, found.epoch, found.needed, found.replicas, False, [], [], [])
            return self._reply(id, call, _with(done, call.shown))
        call.lost = False
        contexts = [request.contexts[at] for at in missing] if request.contexts else []
        call.request = request._replace(
            names=[request.names[at] for at in missing],
            values=[request.values[at] for at in missing],
            contexts=contexts,
        )
        return self._send(id, call)

    def _on_topology(self, message: m.TopologyReply) -> list[Effect]:
        state = self.state
        topology = decode(message.topology)
        if (
            state.topology is None
            or topology.epoch > state.epoch
            or (topology.cluster_id != state.topology.cluster_id)
        ):
            state.set_topology(topology)
            # The member reaches the others for this worker.
            state.linked = set(state.member_ids)
        effects: list[Effect] = []
        for id, call in [*self._calls.items()]:
            if call.regroup is not None:
                effects += self._reply(id, call, call.regroup)
        if not self.ready:
            self.ready = True
            effects.append(e.Ready())
        self.linked = True
        return effects + self._send_waiting() + self._feeds.flush()

    def _send_waiting(self) -> list[Effect]:
        effects: list[Effect] = []
        if self.linked:
            for id, call in [*self._calls.items()]:
                if not call.sent:
                    effects += self._send(id, call)
        return effects

    def _on_member_lost(self) -> list[Effect]:
        self.linked = False
        for call in self._calls.values():
            call.lost = call.lost or call.sent
            call.is_uncertain |= call.lost and is_write(call.request)
            call.sent = call.checks = False
            call.regroup = None
        self._on_lost()
        return self._feeds.on_peer_down(MEMBER)

    def _on_undelivered(self, message: Any) -> list[Effect]:
        if type(message) in FEED_REQUESTS:
            return self._feeds.on_undelivered(MEMBER, message)
        call = self._calls.get(getattr(message, "id", 0))
        if call is not None:
            call.sent = call.checks = False
        return []

    def _expire(self) -> list[Effect]:
        """Fail the requests whose time is over, and send those that wait."""
        now = self._now()
        effects: list[Effect] = []
        for id, call in [*self._calls.items()]:
            if call.deadline <= now:
                code = code_without_answer(call.request)
                if call.sent:
                    self._unread_id = self._last_id
                if not call.sent and not call.lost:
                    code = m.FailedCode.UNAVAILABLE
                text = _LATE if self.linked else self._why_absent()
                effects += self._reply(id, call, m.Failed(0, code, 1, 0, [], text))
        deadlines = [call.deadline for call in self._calls.values()]
        self._next_deadline = min(deadlines, default=inf)
        return effects + self._send_waiting()

    def _now(self) -> float:
        return self.state.clock.monotonic()

    def _reply(self, id: int, call: _Call, message: Any) -> list[Effect]:
        del self._calls[id]
        if call.is_uncertain and type(message) is m.Failed:
            message = message._replace(code=code_if_applied(call.request, message.code))
        return [e.Reply(call.ticket, message._replace(id=call.ticket))]

    def ask_topology(self) -> Effect:
        """The request for the member's topology."""
        return Send(MEMBER, m.TopologyRequest(0, self.state.settings.cluster))


def _is_of(call: _Call, at: int, version: Version, wall_ms: int) -> bool:
    """Whether this call has written this version of its name."""
    request = call.request
    if request.delete != version.tombstone or wall_ms_of(version.dot.time) < call.began_ms:
        return False
    if request.ttl_ms:
        expires = range(call.began_ms + request.ttl_ms, wall_ms + request.ttl_ms + 1)
        return version.expires_ms in expires and version.value == request.values[at]
    value = b"" if request.delete else request.values[at]
    return version.expires_ms == request.expires_ms and version.value == value


def _with(done: m.PutDone, shown: dict[int, bytes]) -> m.PutDone:
    """The reply of a write some of whose names were found to be written already."""
    contexts, errors = [*done.contexts], [*done.errors]
    for at in sorted(shown):
        contexts.insert(at, shown[at])
        if errors:
            errors.insert(at, 0)
    return done._replace(contexts=contexts, errors=errors)
