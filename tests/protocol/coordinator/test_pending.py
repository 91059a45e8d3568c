"""The table of requests under way: whose answer it is, what is late, and what is left behind."""

from __future__ import annotations

from collections.abc import Sized
from dataclasses import replace
from math import inf

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Origin
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import partition_of
from dynamokv.ring.record import RingRecord
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode, Message
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NOW,
    SingleNode,
    failed,
    get_request,
    no_reply,
    of,
    only,
    put_request,
    record,
    reply,
    request_id,
    sent,
)
from tests.ring.records import ids, owned_by, renewed
from tests.ring.rings import node_id

ALL = Consistency.ALL


class Slow(PendingOperation[NodeState]):
    """An operation that says what happens to it, and ends when it is told so."""

    def __init__(self, id: int, origin: Origin, deadline: float) -> None:
        self.id = id
        self.origin = origin
        self.request: Message = get_request()
        self.deadline = deadline
        self.turn = 0.5
        self.epoch = 0
        self.replied = self.done = self.has_failed = False
        self.asked_of: list[bytes] = []
        self.ends_at_timer = False
        self.log: list[str] = []

    def start(self, state: NodeState) -> list[Effect]:
        self.epoch = state.ring.epoch
        self.log.append("start")
        return []

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        self.log.append(f"reply of {peer!r}")
        return []

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        self.log.append(f"{peer!r} failed: {reason}" + " untouched" * untouched)
        return []

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        self.log.append(f"timer at {now}")
        self.done = self.ends_at_timer or now >= self.deadline
        return []

    def waits_for(self, peer: bytes) -> bool:
        return peer in self.asked_of


def table_with(*deadlines: float) -> tuple[PendingRequests, list[Slow]]:
    pending = PendingRequests(SingleNode().state)
    made = [
        Slow(pending.state.new_id(), Origin(e.LOCAL, at), when) for at, when in enumerate(deadlines)
    ]
    for operation in made:
        pending.start(operation, 0.0)
    return pending, made


def size(pending: PendingRequests) -> int:
    """Everything that the table holds, whatever it is called, but for its last timer."""
    return sum(len(value) for value in vars(pending).values() if isinstance(value, Sized)) - 1


# --- timers ---------------------------------------------------------------------------------------


def test_a_request_has_the_turn_that_it_wants_and_its_deadline() -> None:
    pending, (slow,) = table_with(2.0)
    assert pending.next_deadline() == 0.5
    pending.tick(0.4)
    assert slow.log == ["start"]
    pending.tick(0.6)
    assert pending.next_deadline() == 2.0
    pending.tick(1.9)
    pending.tick(2.5)
    assert slow.log == ["start", "timer at 0.6", "timer at 2.5"]
    assert pending.next_deadline() == inf
    assert size(pending) == 0


def test_a_short_deadline_comes_before_another_turn() -> None:
    pending, (slow,) = table_with(0.1)
    assert pending.next_deadline() == 0.1
    pending.tick(0.1)
    assert slow.log == ["start", "timer at 0.1"]


def test_requests_expire_in_the_order_of_their_deadlines() -> None:
    pending, made = table_with(0.3, 0.1, 0.2)
    journal: list[str] = []
    for slow in made:
        slow.log = journal
    pending.tick(0.15)
    pending.tick(0.3)
    assert journal == ["timer at 0.15", "timer at 0.3", "timer at 0.3"]
    assert [slow.done for slow in made] == [True, True, True]


@pytest.mark.slow
def test_timers_of_what_is_done_do_not_pile_up() -> None:
    lone = SingleNode()
    pending = lone.node.pending
    largest = 0
    for ticket in range(3000):
        lone.put(ticket=ticket, level=Consistency.ONE, budget_ms=60_000)
        lone.durable()
        lone.wait(0.001)
        lone.node.next_deadline()
        largest = max(largest, size(pending))
    assert largest < 100, "about as many as come within the patience of one request"


# --- whose answer it is ---------------------------------------------------------------------------


@pytest.mark.slow
def test_ids_differ_between_lives() -> None:
    first, second = SingleNode(), SingleNode()
    second.state.rng.random()
    ids = {PendingRequests(lone.state).state.new_id() for lone in (first, second)}
    assert len(ids) == 2
    assert all(0 < id < 2**63 for id in ids)


def test_an_answer_to_nothing_is_dropped_and_counted() -> None:
    lone = SingleNode()
    assert lone.receive(lone.peers[0], m.Replicated(12345)) == []
    assert lone.receive(lone.peers[0], m.Refused(12345, 1, "")) == []
    assert lone.receive(lone.peers[0], m.Refresh(12345, 1)) == []
    assert lone.step(e.Undelivered(lone.peers[0], m.Replicate(0, 1, 0, [], [], m.REPAIR))) == []
    assert lone.state.counters["late_replies"] == 1


def test_an_answer_that_ends_nothing_leaves_the_request() -> None:
    pending, (slow,) = table_with(2.0)
    pending.reply(slow.id, b"peer", m.Replicated(slow.id))
    pending.fail(slow.id, b"peer", "why", untouched=True)
    assert slow.log[1:] == ["reply of b'peer'", "b'peer' failed: why untouched"]
    assert list(pending.operations) == [slow.id]


def test_a_lost_peer_concerns_those_that_wait_for_it() -> None:
    pending, (one, other) = table_with(2.0, 2.0)
    one.asked_of = [b"lost"]
    pending.on_peer_down(b"lost")
    assert one.log[1:] == ["b'lost' failed: connection lost"]
    assert other.log[1:] == []


def test_every_request_of_a_lost_peer_is_told() -> None:
    lone = SingleNode(up=[0])
    for ticket in range(3):
        assert no_reply(lone.put(ticket=ticket))
    effects = lone.step(e.PeerDown(lone.peers[0]))
    assert [effect.ticket for effect in of(e.Reply, effects)] == [0, 1, 2]


# --- forgetting -----------------------------------------------------------------------------------


def test_what_is_forgotten_is_not_answered_and_still_written() -> None:
    lone = SingleNode()
    before = size(lone.node.pending)
    id = request_id(lone.put())
    assert lone.step(e.Forget(1)) == []
    effects = lone.durable() + lone.receive(lone.peers[0], m.Replicated(id))
    assert no_reply(effects)
    assert lone.row in lone.store.rows
    assert lone.step(e.Forget(1)) == []
    assert size(lone.node.pending) <= before + 1, "its timer, at most"


def test_forgetting_one_ticket_leaves_the_others() -> None:
    lone = SingleNode()
    lone.get(ticket=1)
    asked = sent(m.Fetch, lone.get(ticket=2))
    lone.step(e.Forget(1))
    ((peer, message),) = asked.items()
    assert reply(lone.receive(peer, m.DigestMatch(message.id))).id == 2


# --- too many -------------------------------------------------------------------------------------


def test_beyond_the_limit_requests_are_shed_before_any_work() -> None:
    lone = SingleNode(in_flight_max=2)
    lone.put(ticket=1)
    lone.get(ticket=2)
    for effects in (lone.put(ticket=3), lone.get(ticket=4)):
        assert failed(effects) == FailedCode.OVERLOADED
        assert len(effects) == 1
    told = only(m.Failed, lone.receive(CLIENT, put_request(id=9)))
    assert (told.id, told.code) == (9, FailedCode.OVERLOADED)
    assert only(m.Failed, lone.receive(CLIENT, get_request(id=10))).id == 10
    assert lone.state.counters["overloaded"] == 4
    lone.step(e.Forget(1))
    assert no_reply(lone.put(ticket=5))


# --- reads that a round waits for -----------------------------------------------------------------


def test_partitions_are_read_until_the_reads_end() -> None:
    lone = SingleNode()
    pending, all_of_them = lone.node.pending, range(8)
    partition = partition_of(lone.row)
    lone.put(ticket=1)
    asked = sent(m.Fetch, lone.get(ticket=2))
    before = pending.state.new_id()
    lone.get(ticket=3)
    assert pending.partitions_read(all_of_them, before) == {partition}
    assert pending.partitions_read({partition + 1}, before) == set()
    ((peer, message),) = asked.items()
    lone.receive(peer, m.DigestMatch(message.id))
    assert pending.partitions_read(all_of_them, before) == set()
    assert pending.partitions_read(all_of_them, pending.state.new_id()) == {partition}


def test_a_read_that_is_answered_repairs_nothing_after_a_round() -> None:
    """Its answers may show what was deleted since. An owner without a horizon would take it in."""
    lone = SingleNode(5)
    name = lone.name(mine=False)
    lone.step(e.PeerDown(lone.state.ring.locate(name)[1][0]))
    lone.peer_up(lone.state.ring.locate(name)[1][0])
    asked = sent(m.Fetch, lone.get(name, level=Consistency.ONE))
    (first, *_, last), id = asked, request_id(lone.last)
    old = record((ELSE, NOW, b"deleted since"))
    assert reply(lone.receive(first, m.Fetched(id, [old]))).records == [old]
    pending = lone.node.pending
    assert pending.partitions_read(range(8), pending.state.new_id()) == set()
    assert lone.receive(last, m.Fetched(id, [b""])) == []
    assert lone.state.counters["repairs_shed"] == 1


# --- restarts -------------------------------------------------------------------------------------


def test_a_request_of_this_epoch_is_not_started_again() -> None:
    pending, (slow,) = table_with(2.0)
    pending.refresh(slow.id, b"peer", 1)
    assert slow.log == ["start"]
    slow.epoch = 0
    pending.refresh(slow.id, b"peer", 1)
    assert slow.log == ["start", "start"]
    assert pending.refresh(999, b"peer", 1) == []


def test_a_request_waits_for_the_topology_under_which_it_starts_again() -> None:
    lone = SingleNode()
    pending, first = lone.node.pending, request_id(lone.put())
    assert of(e.Send, lone.receive(lone.peers[0], m.Refresh(first, 3)))
    lone.learn(renewed(lone.topology))
    assert list(pending.operations) == [first], "this is not late enough"
    effects = lone.learn(renewed(renewed(lone.topology)))
    again = request_id(effects)
    assert (list(pending.operations), pending.by_ticket, pending.outdated) == (
        [again],
        {1: again},
        {},
    )


def test_refusals_of_nothing_leave_nothing() -> None:
    """A hint or a comparison that is refused has an id as well, and never restarts here."""
    lone = SingleNode()
    for id in range(5):
        lone.receive(lone.peers[0], m.Refresh(id, 99))
    assert lone.node.pending.outdated == {}


# --- members that have left -----------------------------------------------------------------------


def without(topology: RingRecord, gone: NodeId) -> RingRecord:
    """The next record, in which the other members own all partitions."""
    members = tuple(member for member in topology.members if member.node_id != gone)
    owners = [member.node_id for member in members][: topology.n]
    return replace(owned_by(topology, *owners), members=members, voters=(owners[0],))


@pytest.mark.parametrize("write", [False, True])
def test_a_request_does_not_wait_for_a_member_that_has_left(write: bool) -> None:
    lone = SingleNode(4)
    lone.learn(owned_by(lone.topology, *ids(0, 1, 2)))
    id = request_id(lone.put(level=ALL) if write else lone.get(level=ALL))
    assert lone.state.ring.topology is not None
    effects = lone.learn(without(lone.state.ring.topology, node_id(1)))
    asked = sent(m.Replicate, effects) if write else sent(m.Fetch, effects)
    assert set(asked) == set(ids(2, 3))
    assert request_id(effects) != id


def test_a_node_that_was_removed_gives_its_reads_up() -> None:
    """It does not know the secret of the ring any more, with which it seals contexts."""
    lone = SingleNode()
    lone.get()
    effects = lone.learn(without(lone.topology, lone.me))
    assert failed(effects) == FailedCode.READ_FAILED
    assert lone.node.pending.operations == {}
