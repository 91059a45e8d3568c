"""The protocol core of a member: wires the mechanisms together and dispatches events to them.

Each mechanism has the interface of ``mechanism.py``, and its decisions are in the packages beside
this file. The node itself chooses the path of a request, and refuses, forwards or retries those
that it cannot serve now. It also handles the events that concern several mechanisms.

Rules:
    - Deterministic: the same events on the same store, clock and random source give the same
      effects. So a simulation can replay every run.
    - Requests whose partitions have changed owners since are refused, and those of a newer topology
      wait until this node has it (``membership/request_gate.py``).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import inf
from operator import attrgetter
from typing import Any, Final, get_args

from dynamokv import limits
from dynamokv.merkle.messages import Answer, SameRoots
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event, Origin, Send
from dynamokv.protocol.base.mechanism import Mechanism, MessageHandler
from dynamokv.protocol.base.pings import Pings
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.inspection import inspect
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.relay import RELAYS, pass_on
from dynamokv.protocol.coordinator.request_drain import RequestDrain
from dynamokv.protocol.coordinator.retransmission import Retransmission
from dynamokv.protocol.coordinator.retries import FailedCall
from dynamokv.protocol.coordinator.scan import Scans
from dynamokv.protocol.coordinator.touch import TouchOp
from dynamokv.protocol.coordinator.write_path import admit
from dynamokv.protocol.extensions.clearing.dispatch import Clearing
from dynamokv.protocol.extensions.eviction.dispatch import Eviction
from dynamokv.protocol.extensions.eviction.removal import Remover
from dynamokv.protocol.extensions.feeds.server import FeedServer
from dynamokv.protocol.extensions.leases import confirmations
from dynamokv.protocol.extensions.leases.dispatch import ReadLeases
from dynamokv.protocol.extensions.leases.replies import is_nearer
from dynamokv.protocol.extensions.paxos.acceptor import on_promise_stored
from dynamokv.protocol.extensions.paxos.dispatch import REQUESTS, AtomicCoordinator
from dynamokv.protocol.extensions.paxos.operation import AtomicState
from dynamokv.protocol.fast_path.dispatch import FastHandler, FastPath
from dynamokv.protocol.membership.agreeing.paxos import AcceptorState
from dynamokv.protocol.membership.agreeing.ring_level import RingLevel
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.protocol.membership.health import readiness
from dynamokv.protocol.membership.health.health_log import HealthLog
from dynamokv.protocol.membership.leaving import shutdown
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.protocol.membership.phase import ENDED, SERVING, Phase
from dynamokv.protocol.membership.request_gate import RequestGate, take_due
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.anti_entropy.scheduler import AntiEntropyScheduler
from dynamokv.protocol.repair.anti_entropy.tree_builder import TreeBuilder
from dynamokv.protocol.repair.hinted_handoff.delivery import HintDelivery
from dynamokv.protocol.repair.range_transfer.backpressure import adapt_rate, on_slow_down
from dynamokv.protocol.repair.range_transfer.stream_source import StreamSource
from dynamokv.protocol.repair.range_transfer.streams import StreamReceiver
from dynamokv.protocol.repair.recovery.catching_up import CatchingUp
from dynamokv.protocol.repair.recovery.marks import MarkTable
from dynamokv.protocol.repair.recovery.witnesses import Witnesses
from dynamokv.protocol.repair.tombstone_gc.collector import TombstoneCollector
from dynamokv.protocol.replica.doubt import Cause
from dynamokv.protocol.replica.requests import serve_fetch, serve_replicate
from dynamokv.ring.record import RingRecord
from dynamokv.types import REGIONAL, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import blocks, marks
from dynamokv.wire.messages.atomic import READ
from dynamokv.wire.messages.clears import ClearRequest
from dynamokv.wire.messages.features import ASKS_FEATURES
from dynamokv.wire.messages.inspection import Inspect, ReadSample, SlowCall
from dynamokv.wire.messages.probes import PROBES
from dynamokv.wire.messages.regions import AnyRelay, write_of
from dynamokv.wire.messages.submissions import Submit, SubmittedAccept, accept_of, request_of
from dynamokv.wire.messages.votes import VoteRequest
from dynamokv.wire.schema import CALL_ANSWERS, REPLICA_ANSWERS, Trait, having

ANSWERED: Final = having(Trait.ANSWERED_AT_CLOSE)
"""Requests whose senders must be told if they were never sent or served."""

_OPERATIONS: Final[dict[type[Any], type[PendingOperation[NodeState]]]] = {
    m.GetRequest: GetOp,
    m.PutRequest: PutOp,
    m.Touch: TouchOp,
}

_new: Final = tuple.__new__

_DUE: Final = attrgetter("due")

_REPAIR_ANSWERS: Final = frozenset(
    {SameRoots, blocks.StreamsOffered, blocks.BlockFetched, blocks.ChangesFetched}
).union(get_args(Answer))

_OF_FEEDS: Final = frozenset({m.Poll, m.News, m.Publish, m.Published})


def _observe(peer: bytes, message: Any) -> list[Effect]:
    return [e.Observe(Origin(peer, getattr(message, "id", 0)), message)]


class MemberNode:
    """The core of one member. Pass it events, and carry out the effects that it returns.

    Attributes:
        mechanisms: in the order in which they get each event.
        why_not_ready: what this member waits for, for error texts.
        gate: holds back requests that name other owners.
        request_drain: what comes before a clean shutdown.
        forwards: whether the runtime carries out ``Forward``.
    """

    def __init__(
        self,
        state: NodeState,
        stored_topology: RingRecord | None,
        votes: AcceptorState | None = None,
    ) -> None:
        self.state = state
        self.pending = pending = PendingRequests(state)
        self.retransmission = Retransmission(pending)
        self.atomic = AtomicCoordinator(pending, AtomicState(state))
        self.fast_path = FastPath(pending, self.atomic)
        self._pings = Pings(state)
        self._served: dict[type[Any], FastHandler] = {}
        self.reach = reach = Reachability(state)
        self.collector = collector = TombstoneCollector(state, pending)
        mark_table, greet = MarkTable(state.reader), collector.gossip.greet
        self.life = life = Lifecycle(state, stored_topology, votes, mark_table, reach, greet)
        self.why_not_ready: Callable[[], str] = lambda: readiness.why_not_ready(life)
        self.health_log = HealthLog(life)
        self.ring_level = RingLevel(state, life.changes, self._on_peer_down, self._on_peer_up)
        self.builder = TreeBuilder(state)
        self.scans = Scans(state)
        self.anti_entropy = anti_entropy = AntiEntropyScheduler(
            state, life.transfers.on_equal, life.transfers.on_step, self._is_streamed
        )
        self.hint_delivery = hint_delivery = HintDelivery(state)
        reach.on_return += [anti_entropy.on_return, hint_delivery.on_return]
        self.gate = RequestGate(state)
        self.feeds = FeedServer(state, reach, self._why_no_feeds)
        self.stream_source = StreamSource(state, life.transfers)
        self.streams = StreamReceiver(
            state,
            life.transfers,
            on_ended=anti_entropy.on_stream_ended,
            on_caught_up=anti_entropy.wake,
            may_write=lambda: life.identity.is_durable,
        )
        self.catching_up = CatchingUp(state, collector.resync.is_open)
        self.witnesses = Witnesses(state, mark_table, self._on_loss, anti_entropy.wake)
        self.read_leases = read_leases = ReadLeases(state, state.deadlines.report)
        self.fast_path.messages |= read_leases.fast_handlers
        self._guarded = confirmations.guarded(state, self.fast_path.messages)
        self._reads = read_leases.reads
        remover = partial(Remover, state, pending, self._coordinate, self._may_write)
        self.eviction = Eviction(
            state, pending, remover, state.deadlines.report, life.hand_over.leaving_since
        )
        self.clearing = Clearing(
            state, pending, self.gate, life.changes, self._coordinate, self._may_write
        )
        self.mechanisms = self._in_order()
        state.topology_listeners.append(pending.on_topology_changed)
        state.topology_listeners.extend(part.on_topology_changed for part in self.mechanisms)
        self._steady, self._next_upkeep = False, 0.0
        self.forwards = False
        self._handlers = self._event_handlers()
        self._messages = confirmations.guarded(state, self._message_handlers())
        handlers = self.fast_path.messages, self._guarded, self._messages
        self.request_drain = RequestDrain(
            state, pending, shutdown.refuse, read_leases.close, *handlers
        )

    def _in_order(self) -> tuple[Mechanism, ...]:
        """Who is up, and which partitions move, is settled before repair builds on it. A doubt
        that has ended is announced to the witnesses in the same tick."""
        ring = self.gate, self.reach, self.reach.vitals, self.builder, self.life, self.health_log
        repair = self.state.calls, self.anti_entropy, self.hint_delivery, self.collector
        moves = self.stream_source, self.streams, self.streams.catch_up
        doubt = self.catching_up, self.witnesses
        calls = self.scans, self.feeds, self.retransmission, self.read_leases
        return *ring, *repair, *moves, *doubt, *calls, self.eviction, self.clearing, self.ring_level

    def _event_handlers(self) -> dict[type[Any], Callable[[Any], list[Effect]]]:
        state, pending, parts = self.state, self.pending, self.mechanisms
        return {
            **{kind: handler for part in parts for kind, handler in part.events.items()},
            e.Forget: lambda event: (
                pending.forget(event.ticket)
                + [it for part in parts for it in part.forget(event.ticket)]
            ),
            e.PeerUp: self._on_peer_up,
            e.PeerDown: self._on_peer_down,
            e.Undelivered: self._on_undelivered,
            e.Written: lambda event: pending.reply(event.id, state.node_id, m.Replicated(event.id)),
            e.WriteFailed: self._on_write_failed,
            e.PromiseStored: lambda event: on_promise_stored(state, event, self._on_reply),
            e.Tick: self._on_tick,
            e.Stop: lambda _: shutdown.begin(state, parts),
        }

    def _message_handlers(self) -> dict[type[Any], MessageHandler]:
        life, parts, serve = self.life, self.mechanisms, self.gate.serve
        return {
            **{kind: handler for part in parts for kind, handler in part.handlers.items()},
            **{kind: serve(handler) for part in parts for kind, handler in part.gated.items()},
            m.Replicate: serve(serve_replicate),
            m.Fetch: serve(serve_fetch),
            **dict.fromkeys((*_OPERATIONS, *REQUESTS), serve(self._coordinate_for)),
            **{kind: serve(handler) for kind, handler in self.atomic.questions.items()},
            **dict.fromkeys(CALL_ANSWERS | REPLICA_ANSWERS | _REPAIR_ANSWERS, self._on_reply),
            Submit: lambda peer, submit: self._on_received(peer, request_of(submit)),
            m.Refused: self._on_reply,
            m.Refresh: self._on_refresh,
            m.SlowDown: partial(on_slow_down, self.state),
            m.TopologyRequest: self._on_topology_request,
            m.TopologyReply: self._on_topology_reply,
            m.Features: self._on_features,
            marks.Mark: self._on_mark,
            marks.Marked: lambda peer, message: (
                self.witnesses.on_marked(peer, message) + self.read_leases.on_witness(NodeId(peer))
            ),
            m.Identify: self._on_identify,
            m.WrongCluster: self._on_other_ring,
            **dict.fromkeys((Inspect, ReadSample, SlowCall), _observe),
            m.StatusRequest: lambda peer, message: [e.Describe(peer, message.id)],
            **dict.fromkeys(
                get_args(VoteRequest),
                self.gate.vote(lambda _, *received: life.ballots.on_request(*received)),
            ),
        }

    @property
    def ready(self) -> bool:
        return self.life.phase is SERVING

    def start(self) -> list[Effect]:
        """The first effects: make this run's identity durable, then reconnect to the ring or join
        one."""
        state = self.state
        stored = self.life.stored_topology
        partitions = stored.partitions if stored is not None else limits.PARTITIONS_MAX
        state.horizons.load(forgot=state.health.store_forgot, partitions=partitions)
        state.hybrid.pass_by(state.horizons.watermark)
        state.ballots.load(state.dots.next_ceiling(), sure=state.health.was_clean)
        state.health.on_start(partitions)
        effects = state.horizons.before(self.life.start())
        self.witnesses.start()
        self.read_leases.start()
        self.eviction.check_bound()
        return effects + self.catching_up.tick(state.clock.monotonic())

    def step(self, event: Event) -> list[Effect]:
        if type(event) is e.Written:
            me, stored = self.state.node_id, _new(m.Replicated, event)
            if self._steady and (effects := self.fast_path.on_stored(me, stored)) is not None:
                return effects
        elif type(event) is e.Received:
            return self.receive(*event)
        elif type(event) is e.Request:
            return self.request(*event)
        elif type(event) is e.Changed:
            return self._after_feed_event(self._on_changed(event))
        return self._after_event(self._handlers[type(event)](event))

    def request(self, ticket: int, message: Any) -> list[Effect]:
        """``step`` for a ``Request``, without the event object."""
        state, kind, origin = self.state, type(message), _new(Origin, (e.LOCAL, ticket))
        if state.store.note_reads is not None:
            effects = self.eviction.see(e.LOCAL, ticket, message)
            if effects is not None:
                return effects
        is_read = kind in self._reads and (kind is not m.AtomicRequest or message.action == READ)
        if is_read and (effects := self.read_leases.read(origin, message)):
            return effects
        begin = self.fast_path.requests.get(kind)
        if self._steady and begin and (effects := begin(origin, message)):
            is_plain = not (state.dots.has_new_actor or state.hybrid.needs_ceiling)
            return effects if is_plain else self._after_event(effects)
        effects = self._coordinate(origin, message)
        if (
            self._steady
            and kind in REQUESTS
            and not (state.dots.has_new_actor or state.hybrid.needs_ceiling)
        ):
            return effects
        return self._after_feed_event(effects) if kind in _OF_FEEDS else self._after_event(effects)

    def receive(self, peer: bytes, message: Any) -> list[Effect]:
        """``step`` for ``Received``, without the event object."""
        state, kind = self.state, type(message)
        if state.store.note_reads is not None:
            effects = self.eviction.see(peer, None, message)
            if effects is not None:
                return effects
        if kind in self._reads and (kind is not m.AtomicRequest or message.action == READ):
            effects = self.read_leases.read(_new(Origin, (peer, message.id)), message)
            if effects:
                return effects
        if kind in self._served and (effects := self._served[kind](peer, message)) is not None:
            if state.dots.has_new_actor or state.horizons.doubtful or state.hybrid.needs_ceiling:
                return self._after_event(effects)
            return effects
        if kind is SubmittedAccept:
            return self._on_proposal(peer, message)
        if kind in RELAYS:
            return self._on_relay(peer, message)
        effects = self._on_received(peer, message)
        return self._after_feed_event(effects) if kind in _OF_FEEDS else self._after_event(effects)

    def _on_proposal(self, peer: bytes, proposal: SubmittedAccept) -> list[Effect]:
        """Serve it as if the caller's member had sent it, which may be this one."""
        state, propose = self.state, accept_of(proposal)
        if state.peers.unheard and self.witnesses.holds_back(peer, proposal):
            return self._after_event([])
        if proposal.caller != state.node_id:
            state.load.queue_delay.passed_on(peer, proposal.caller)
        else:
            self.fast_path.on_proposal(proposal, propose)
        return self.receive(proposal.caller, propose)

    def _on_relay(self, peer: bytes, relay: AnyRelay) -> list[Effect]:
        """Pass a write on, and serve it as if its coordinator had sent it."""
        state = self.state
        if state.peers.unheard and self.witnesses.holds_back(peer, relay):
            return self._after_event([])
        state.load.queue_delay.passed_on(peer, relay.coordinator)
        return pass_on(state, relay) + self.receive(relay.coordinator, write_of(relay))

    def _after_feed_event(self, effects: list[Effect]) -> list[Effect]:
        """``_after_event`` for an event that concerns only watches and channels. Unless it has met
        with trouble, the fast path and the other background deadlines stay as they are."""
        state = self.state
        if not self._steady or self.gate.parked:
            return self._after_event(effects)
        effects = self.feeds.flush(effects)
        if state.dots.has_new_actor or state.horizons.doubtful:
            return self._after_event(effects)
        state.deadlines.report(self.feeds.due)
        return effects

    def _after_event(self, effects: list[Effect]) -> list[Effect]:
        """Add what follows from the node's new state, and decide whether the fast path may be
        used."""
        state, life = self.state, self.life
        effects = state.horizons.before(effects)
        if state.dots.has_new_actor:
            effects += life.identity.on_amnesia()
        if state.hybrid.needs_ceiling:
            state.hybrid.needs_ceiling = False
            effects += [] if life.identity.is_written else [life.identity.write()]
        if self.pending.outdated:
            effects += self.pending.restart_outdated()
        if self.gate.parked:
            effects += take_due(state, self.gate.parked)
        if state.health.refusal and life.phase in ENDED and self.pending.operations:
            effects += self.pending.give_up_reads()
        if self.feeds.active:
            effects = self.feeds.flush(effects)
        if state.health.closing or not life.identity.is_durable:
            effects += state.trees.while_clean(effects, stopping=state.health.closing)
        self.fast_path.healthy_others.clear()
        # Requests on the fast path leave the background deadlines as they are.
        state.deadlines.report()
        doubts = state.dots.has_new_actor or state.horizons.doubtful or self.gate.parked
        settled = life.phase is SERVING and not (doubts or self.witnesses.awaited)
        self._steady = settled and state.health.is_fully_eligible and state.settings.fast_path
        served = self._guarded if confirmations.is_needed(state) else self.fast_path.messages
        self._served = served if self._steady else {}
        return effects

    def next_deadline(self) -> float:
        """When the next ``Tick`` is due, in the clock's monotonic seconds."""
        state = self.state
        if state.deadlines.background == -inf or state.trees.unknown:
            if state.health.closing:
                return inf
            state.deadlines.background = min(
                self._next_upkeep, state.load.background_rate.due, *map(_DUE, self.mechanisms)
            )
        due = min(state.deadlines.background, self.pending.next_deadline(), state.leases.due)
        state.deadlines.idle_until = -inf if state.trees.unknown else due
        return due

    def _is_streamed(self, partition: int) -> bool:
        return self.streams.holds_back(partition)

    def _on_tick(self, tick: e.Tick) -> list[Effect]:
        if self.state.health.closing:
            return []
        now = self.state.clock.monotonic()
        effects = adapt_rate(self.state, now, tick.lag) + self.pending.tick(now)
        for part in self.mechanisms:
            effects += part.tick(now)
        if now < self._next_upkeep:
            return effects
        ready = self.ready
        self._next_upkeep = (
            self.state.deadlines.next_upkeep(now) if ready else now + limits.SEEK_SECONDS
        )
        if not self.state.health.refusal:
            effects += self._pings.time(self.state.features.repeat(self.state.ring.member_ids))
        if ready:
            effects += self.reach.set_passed_over(self.eviction.is_passed_over)
        for part in self.mechanisms:
            if ready or not part.upkeep_needs_ready:
                effects += part.upkeep(now)
        return effects

    # --- requests of the application and of clients -----------------------------------------------

    def _coordinate_for(self, state: NodeState, peer: bytes, message: Any) -> list[Effect]:
        can_write = type(message) is m.GetRequest or state.health.writable
        if not (self.ready or self.life.could_serve) or not can_write:
            return [Send(peer, m.Refused(message.id, m.RefusedReason.NOT_READY, "not ready yet"))]
        return self._coordinate(Origin(peer, message.id), message)

    def _coordinate(self, origin: Origin, request: Any) -> list[Effect]:
        state = self.state
        if state.health.refusal or state.health.closing:
            phase = self.life.phase
            if phase is Phase.LEFT and self.forwards and origin.peer == e.LOCAL:
                return [e.Forward(origin.id, request)]
            text = state.health.refusal or m.CLOSING
            failed = m.Failed.because(origin.id, m.FailedCode.UNAVAILABLE, text)
            is_rejoining = phase is Phase.OUT and self.life.rejoins
            serves_soon = (is_rejoining or phase not in ENDED) and not state.health.closing
            if serves_soon and origin.peer == e.LOCAL and type(request) not in _OF_FEEDS:
                deadline = state.clock.monotonic() + request.budget_ms / 1000
                call = FailedCall(state.new_id(), request, deadline, failed)
                return self.pending.retries.on_failed(origin.id, call)
            return [e.answer(origin, failed)]
        if type(request) in REQUESTS:
            return self.atomic.begin(
                origin, request, self.fast_path.submit_for if self._steady else None
            )
        if type(request) in (m.Scan, m.ReadPage):
            return self.scans.begin(origin, request)
        if type(request) is ClearRequest:
            return self.clearing.calls.begin(origin, request)
        if type(request) is Inspect:
            return inspect(self.pending, origin, request)
        if type(request) is m.Poll:
            return self.feeds.on_poll(origin, request)
        if type(request) is m.Publish:
            return self.feeds.on_publish(origin, request)
        assert state.ring.topology is not None
        if state.ring.topology.n < request.level < min(REGIONAL) and (
            (copies := state.ring.topology.copies) < request.level
        ):
            text = (
                f"consistency {request.level} cannot be met, because the ring keeps only "
                f"n={copies} copies of each key: use a lower level"
            )
            return [e.answer(origin, m.Failed.because(origin.id, m.FailedCode.USAGE, text))]
        now = state.clock.monotonic()
        kind: Any = _OPERATIONS[type(request)]
        if kind is TouchOp and not state.ring.owns(request.name):
            # Only an owner knows who holds read leases.
            return self.pending.forward(origin, request)
        if state.round_trips.distances and origin.peer == e.LOCAL and is_nearer(state, request):
            return self.pending.forward(origin, request)
        if kind is PutOp:
            if (effects := admit(self.pending, origin, request)) is not None:
                return effects
            self.witnesses.distrust_actor()
        return self.pending.start(kind(state.new_id(), origin, request, now), now)

    def _may_write(self) -> bool:
        """Whether this member may make versions of its own accord."""
        if self.ready:
            self.witnesses.distrust_actor()
        return self.ready

    def _on_write_failed(self, event: e.WriteFailed) -> list[Effect]:
        counted = self.hint_delivery.on_write_failed()
        self.state.ballots.end_own()
        counted += self.reach.set_passed_over(self.eviction.is_passed_over)
        if not self.life.identity.has_failed_write:
            self.life.identity.has_failed_write = True
            self.state.health.on_disk(takes_writes=False)
            self.state.dots.take_new_actor()
        # The engine's error text must fit into the answer to a client.
        reason = event.reason[: limits.TEXT_BYTES_MAX // 2]
        return counted + self.pending.fail(
            event.id, self.state.node_id, reason, untouched=False, no_room=event.no_room
        )

    def _on_loss(self, cause: Cause) -> list[Effect]:
        """A witness remembers more of this member than its store does."""
        state = self.state
        state.health.on_lost_writes(range(len(state.ring.owners)), cause)
        state.dots.take_new_actor(regained=True)
        state.ballots.doubt(state.dots.next_ceiling())
        state.leases.on_loss()
        self.anti_entropy.schedule_doubted()
        return self.pending.restart_coordinated()

    # --- watches and channels ---------------------------------------------------------------------

    def _why_no_feeds(self) -> str:
        if self.state.health.closing:
            return m.CLOSING
        return self.state.health.refusal or ("" if self.state.ring.topology else "no ring here yet")

    def _on_changed(self, event: e.Changed) -> list[Effect]:
        self.feeds.replicas.on_changed(event.keys)
        return []

    def _on_topology_request(self, peer: bytes, message: m.TopologyRequest) -> list[Effect]:
        if message.id == ASKS_FEATURES:
            return [Send(peer, m.Features(self.state.named_level))]
        return self.life.on_topology_request(peer, message)

    def _on_topology_reply(self, peer: bytes, message: m.TopologyReply) -> list[Effect]:
        return self._on_features(peer, message) + self.life.adopt(message.topology, peer)

    def _on_features(self, peer: bytes, message: m.Features | m.TopologyReply) -> list[Effect]:
        is_answer = isinstance(message, m.Features) or message.id == ASKS_FEATURES
        ping = self._pings.on_answer(peer) if is_answer else []
        if not self.state.features.receive(peer, message):
            if type(message) is m.Features:
                return ping + self.life.join_server.checks.on_level(peer, message.level)
            return ping
        if refusal := self.ring_level.refuse_if_too_old(NodeId(peer)):
            return refusal
        effects = self.witnesses.on_link(NodeId(peer)) + self.read_leases.on_features(NodeId(peer))
        return effects + ping

    def _on_identify(self, peer: bytes, message: m.Identify) -> list[Effect]:
        """The peer's own connection is new. Its answers may have been lost until now."""
        effects = self.life.on_identify(peer, message)
        effects += self._pings.time(self.state.features.repeat([peer]))
        return effects + self.witnesses.on_link(NodeId(peer))

    def _on_mark(self, peer: bytes, message: marks.Mark) -> list[Effect]:
        waits = self.read_leases.on_mark(NodeId(peer), message)
        return self.witnesses.on_mark(peer, message) if waits is None else waits

    # --- messages ---------------------------------------------------------------------------------

    def _on_received(self, peer: bytes, message: Any) -> list[Effect]:
        if self.state.health.closing:
            return shutdown.refuse(peer, message) if type(message) in ANSWERED else []
        handler: MessageHandler | None = self._messages.get(type(message))
        if handler is None:
            self.state.counters["unexpected_messages"] += 1
            return []
        if self.state.peers.unheard and self.witnesses.holds_back(peer, message):
            return []
        return handler(peer, message)

    def _on_reply(self, peer: bytes, message: Any) -> list[Effect]:
        if (effects := self.state.calls.on_answer(peer, message)) is not None:
            return effects
        if message.id in self.feeds.publisher.calls:
            return self.feeds.publisher.receive(peer, message)
        effects = self.read_leases.on_reply(peer, message)
        if type(message) is m.Refused:
            return effects + self.pending.fail(
                message.id, peer, message.detail, untouched=True, no_room=message.no_room
            )
        return effects + self.pending.reply(message.id, peer, message)

    def _on_refresh(self, peer: bytes, message: m.Refresh) -> list[Effect]:
        if message.id in self.feeds.publisher.calls:
            return self.feeds.publisher.receive(peer, message)
        effects = self.state.calls.on_answer(peer, message) or []
        effects += self.pending.refresh(message.id, peer, message.epoch)
        return effects + self.gate.fetch(peer, message.epoch)

    # --- peers ------------------------------------------------------------------------------------

    def _on_peer_up(self, event: e.PeerUp) -> list[Effect]:
        state, peer = self.state, NodeId(event.peer)
        if not state.ring.is_member(peer):
            return self.life.on_link_up(peer)
        # Addresses are reused: the executor drops the link if another process answers.
        greeting = [Send(peer, m.Identify(0)), Send(peer, m.KnownEpoch(state.ring.epoch))]
        question = self._pings.time(state.features.on_peer_up(peer))
        effects = [*greeting, *question, *self.collector.gossip.greet(peer)]
        return effects + self.reach.on_link(peer, up=True) + self.witnesses.on_peer_up(peer)

    def _on_peer_down(self, event: e.PeerDown) -> list[Effect]:
        peer = NodeId(event.peer)
        effects = self.reach.on_link(peer, up=False)
        self.state.load.queue_delay.forget(peer)
        self.state.features.on_peer_down(peer)
        self._pings.on_peer_down(peer)
        for part in self.mechanisms:
            part.on_peer_down(peer)
        # A member that closes must begin no other work in place of these calls.
        effects += [] if self.state.health.closing else self.state.calls.fail_calls_to(peer)
        # Last, because a request that begins again must find the peer gone everywhere.
        return effects + self.pending.on_peer_down(peer)

    def _on_other_ring(self, peer: bytes, message: m.WrongCluster) -> list[Effect]:
        effects = [] if peer in self.life.meetings.asked else self._on_peer_down(e.PeerDown(peer))
        return effects + self.life.on_other_ring(peer, message)

    def _on_undelivered(self, event: e.Undelivered) -> list[Effect]:
        message: Any = event.message
        if isinstance(message, PROBES):
            return self.reach.on_undelivered(NodeId(event.peer), message)
        self.state.counters["undelivered"] += 1
        if type(message) in RELAYS:
            return self._on_relay_undelivered(NodeId(event.peer), message)
        if type(message) in ANSWERED:
            refused = m.Refused(message.id, m.RefusedReason.NOT_READY, "unreachable")
            return self._on_reply(event.peer, refused)
        return []

    def _on_relay_undelivered(self, peer: NodeId, relay: AnyRelay) -> list[Effect]:
        if relay.coordinator != self.state.node_id:
            self.state.hints.add_unhinted([peer], relay.keys)
            return []
        write = write_of(relay)
        direct: list[Effect] = [Send(owner, write) for owner in relay.onward]
        return direct + self._on_undelivered(e.Undelivered(peer, write))
