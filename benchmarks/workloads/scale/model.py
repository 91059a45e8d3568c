"""What a ring record of any size costs, measured by calling the planner and gossip without a ring.

Members are in three zones, and every fourth member has twice the weight. A member's fair share is
what zones and weights allow. Messages are encoded and their frames counted. No message is lost, and
replies take no time.
"""

from __future__ import annotations

import gc
import tracemalloc
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from fractions import Fraction
from functools import partial
from random import Random
from statistics import median
from time import perf_counter
from typing import Any, Final

from benchmarks.micro.samples import Rows
from dynamokv.causality.hlc import HybridClock
from dynamokv.limits import CLOCK_DRIFT_MAX_MS, GOSSIP_SECONDS
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.membership.agreeing.topology_gossip import TopologyGossip
from dynamokv.protocol.membership.failure_detector.gossip import Update, columns
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.protocol.membership.joining.founding import founding_topology
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.quotas import zones_of
from dynamokv.ring.record import RingMember, RingRecord
from dynamokv.ring.record_codec import decode, encode
from dynamokv.ring.record_plan import candidate, plan_moves
from dynamokv.testing.simulation.clocks import START_MS, NodeClock
from dynamokv.testing.simulation.schedule import SECOND, Schedule, nanoseconds
from dynamokv.types import Actor, NodeId
from dynamokv.wire import codec
from dynamokv.wire.frame import NO_TAG, encode_frame, head
from dynamokv.wire.messages import Announce, KnownEpoch, TopologyReply, TopologyRequest
from dynamokv.wire.messages.probes import LivenessMessage, Probe, ProbeAck, ProbedState

ZONES: Final = 3
PLANS: Final = 5
SPREADS: Final = 3
REST_SECONDS: Final = 60.0
"""Twice the time between two full exchanges of the failure detector."""

NEWS_SECONDS: Final = 3600.0
"""By this time, a member of 1,000 has gossiped everything that it learned at its start."""


def zone_and_weight(number: int) -> dict[str, Any]:
    return {"zone": f"zone {number % ZONES}", "weight": 2 if number % 4 == 3 else 1}


def state_of(node_id: NodeId, schedule: Schedule, **settings: Any) -> NodeState:
    """The state of a member without data."""
    return NodeState(
        node_id=node_id,
        actor=Actor(node_id[:8]),
        settings=Settings(**settings),
        reader=Rows(),
        clock=NodeClock(schedule),
        rng=Random(node_id),
        hybrid=HybridClock(last=0, drift_max_ms=CLOCK_DRIFT_MAX_MS),
    )


def founded(count: int, partitions: int) -> RingRecord:
    """The record of a ring founded by ``count`` members."""
    members = tuple(member_of(number) for number in range(count))
    state = state_of(members[0].node_id, Schedule(), partitions=partitions)
    return founding_topology(state, members)


def member_of(number: int) -> RingMember:
    node_id = NodeId(Random(number).randbytes(16))
    return RingMember(
        node_id, f"10.0.{number // 250}.{number % 250}:7401", **zone_and_weight(number)
    )


# --- the planner ----------------------------------------------------------------------------------


def joined(record: RingRecord, member: RingMember) -> tuple[RingRecord, int]:
    """The record after this member has joined, and the partition replicas that were copied."""
    record, copies = record.with_member(member), 0
    up = {each.node_id for each in record.members}
    while moves := plan_moves(record, up):
        copies += sum(len(set(owners) - set(record.owners[p])) for p, owners in moves.items())
        record = record.begun(moves).joint(moves).settled(moves)
    return record, copies


def shares(record: RingRecord) -> dict[NodeId, Fraction]:
    """The fair share of partition replicas of each member."""
    candidates = [candidate(member, durable=record.durable) for member in record.members]
    return {
        candidates[index].node_id: share
        for zone in zones_of(candidates, min(record.n, len(candidates)), record.partitions)
        for index, share in zone.shares.items()
    }


def imbalance(record: RingRecord) -> float:
    """The highest ratio of a member's replicas to its fair share."""
    copies = Counter(owner for owners in record.owners for owner in owners)
    return float(max(copies[node_id] / share for node_id, share in shares(record).items()))


def plan_seconds(record: RingRecord) -> float:
    """Real time of a plan that gives a newcomer its share."""
    record = record.with_member(member_of(10**6))
    up, taken = {member.node_id for member in record.members}, []
    for _ in range(PLANS):
        began = perf_counter()
        assert plan_moves(record, up)
        taken.append(perf_counter() - began)
    return median(taken)


# --- gossip ---------------------------------------------------------------------------------------


def announcement_bytes(record: RingRecord) -> int:
    """The bytes that one member sends to announce this record to all others."""
    return (len(record.members) - 1) * _bytes_of(Announce(encode(record)))


def spread_seconds(record: RingRecord) -> float:
    """Virtual seconds until gossip has spread a record from one member to all."""
    newer = replace(record, epoch=record.epoch + 1)
    return median(_spread_seconds(record, newer, Random(number)) for number in range(SPREADS))


def _spread_seconds(record: RingRecord, newer: RingRecord, random: Random) -> float:
    schedule = Schedule(random)
    ids = [member.node_id for member in record.members]
    everyone = set(ids)
    members: dict[NodeId, TopologyGossip] = {}
    behind = set(ids[1:])

    def perform(source: NodeId, effects: Iterable[Effect]) -> None:
        for effect in effects:
            assert type(effect) is Send
            target = members[NodeId(effect.peer)]
            if type(effect.message) is KnownEpoch:
                perform(target.state.node_id, target.on_known_epoch(source, effect.message))
            elif type(effect.message) is TopologyRequest:
                adopt(members[source].state)
            else:
                assert type(effect.message) is TopologyReply
                adopt(target.state)

    def adopt(state: ProcessState) -> None:
        state.ring.topology, state.ring.epoch = newer, newer.epoch
        behind.discard(state.node_id)

    def tick(gossip: TopologyGossip) -> None:
        perform(gossip.state.node_id, gossip.tick(gossip.state.clock.monotonic()))
        schedule.after(nanoseconds(GOSSIP_SECONDS), partial(tick, gossip))

    for node_id in ids:
        state = state_of(node_id, schedule)
        state.rng = random
        state.ring.topology, state.ring.epoch, state.ring.member_ids = (
            record,
            record.epoch,
            tuple(ids),
        )
        state.peers.linked = state.peers.greeted_by = everyone
        members[node_id] = gossip = TopologyGossip(state, lambda _: [], lambda it: it)
        # The first call only sets the time of the second one.
        schedule.after(nanoseconds(GOSSIP_SECONDS * random.random()), partial(tick, gossip))
    schedule.run_until(nanoseconds(GOSSIP_SECONDS))
    adopt(members[ids[0]].state)
    while behind:
        schedule.once()
    return schedule.now_ns / SECOND - GOSSIP_SECONDS


class LoneMember:
    """One member of an idle ring, whose peers reply to its probes immediately.

    A member is probed as often as it probes. So the replies that it receives stand in for the
    replies that it would send, and are counted as its own.

    Attributes:
        memory: the bytes of its ring state: the record, the links, and the state of each peer.
    """

    def __init__(self, record: RingRecord) -> None:
        self._sizes: list[int] = []
        self._schedule = Schedule()
        stored = codec.encode(encode(record))
        me = record.members[0].node_id
        tracemalloc.start()
        self._state = state_of(me, self._schedule)
        self._state.set_topology(decode(codec.decode(stored)))
        self._reach = Reachability(self._state)
        self._reach.speaks = True
        self._reach.adopt(self._state.ring.member_ids)
        self._perform(self._reach.begin())
        for peer in self._state.ring.member_ids[1:]:
            self._perform(self._reach.on_link(peer, up=True))
        gc.collect()
        self.memory, _ = tracemalloc.get_traced_memory()
        tracemalloc.stop()

    def at_rest(self) -> tuple[float, float]:
        """The messages and bytes that the member sends per second."""
        self._run(NEWS_SECONDS)
        self._sizes.clear()
        self._run(REST_SECONDS)
        epochs, epoch = 1 / GOSSIP_SECONDS, _bytes_of(KnownEpoch(self._state.ring.epoch))
        return (
            len(self._sizes) / REST_SECONDS + epochs,
            sum(self._sizes) / REST_SECONDS + epochs * epoch,
        )

    def _run(self, seconds: float) -> None:
        end = self._schedule.now_ns + nanoseconds(seconds)
        while (due := nanoseconds(self._reach.due)) < end:
            self._schedule.run_until(due + 1)
            self._perform(self._reach.tick(self._state.clock.monotonic()))
        self._schedule.run_until(end)

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            if type(effect) is Send:
                assert type(effect.message) is Probe
                peer = NodeId(effect.peer)
                answer = ProbeAck(
                    effect.message.id, *columns([*self._updates(peer, effect.message)])
                )
                self._sizes += (_bytes_of(effect.message), _bytes_of(answer))
                self._perform(self._reach.on_message(peer, answer))

    def _updates(self, peer: NodeId, probe: Probe) -> Iterator[Update]:
        """The updates in a peer's reply: its own, and in a full exchange those of all others."""
        yield Update(peer, START_MS, 0, ProbedState.ALIVE, 0, peer)
        if probe.full:
            for other in self._state.ring.member_ids[1:]:
                if other != peer:
                    yield Update(other, START_MS, 0, ProbedState.ALIVE, 0, other)


def _bytes_of(message: LivenessMessage | KnownEpoch | Announce) -> int:
    return len(encode_frame(head(NO_TAG, bytes(16)), [message]))
