"""A worker of a shared member: what it asks, what it keeps while no member runs, and what it
repeats when one was lost. Lost puts are in ``test_lost_write.py``."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.coordinator.lost_write import LostPutLookup, Next
from dynamokv.protocol.worker import MEMBER, PAUSE_SECONDS, LostRequest, WorkerNode
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.clocks import START_MS, NodeClock
from dynamokv.testing.simulation.schedule import Schedule, nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.atomic import Action
from dynamokv.wire.messages.features import ASKS_FEATURES, FEATURE_LEVEL, NAMES_LEVEL
from tests.protocol.extensions.paxos.requests import increment, read
from tests.protocol.single_client import naming, shown
from tests.protocol.single_node import (
    get_request,
    no_reply,
    of,
    put_request,
    reply,
)
from tests.ring.records import renewed, ring_record

RING = ring_record(3, partitions=8)
A, B = name_of(b"", b"a"), name_of(b"", b"b")
SEAL = bytes(range(16))


class Worker:
    """A worker by hand; ``linked``: a member runs, and the worker knows the ring."""

    def __init__(self, *, linked: bool = True, level: int = FEATURE_LEVEL) -> None:
        self.schedule = Schedule()
        state = ProcessState(Settings(cluster="test"), NodeClock(self.schedule), Random(0))
        self.losses, self.level = 0, level
        self.node = WorkerNode(
            state, "ipc:/place", self._on_lost, lambda: "no process runs the shared member"
        )
        self.links = self.node.start()
        if linked:
            self.link()

    def _on_lost(self) -> None:
        self.losses += 1

    def link(self, topology: Any = RING) -> list[Effect]:
        """A member runs, and tells the topology."""
        self.step(e.PeerUp(MEMBER))
        self.receive(naming(self.level))
        return self.receive(m.TopologyReply(0, shown(topology)))

    def lose(self) -> None:
        assert self.step(e.PeerDown(MEMBER)) == []

    def step(self, event: e.Event) -> list[Effect]:
        return self.node.step(event)

    def receive(self, message: Any) -> list[Effect]:
        return self.step(e.Received(MEMBER, message))

    def ask(self, request: Any, ticket: int = 7) -> list[Effect]:
        return self.step(e.Request(ticket, request))

    def after(self, seconds: float) -> list[Effect]:
        self.schedule.run_until(self.schedule.now_ns + nanoseconds(seconds))
        return self.step(e.Tick())


def sent(effects: list[Effect]) -> Any:
    """The one message that is sent, to the member."""
    [effect] = of(e.Send, effects)
    assert effect.peer == MEMBER
    return effect.message


def found(id: int, *held: bytes) -> m.GetDone:
    return m.GetDone(id, 1, 2, [b"x" * 16], list(held), [SEAL] * len(held))


def test_calls_wait_for_the_next_member_only_until_the_outage_has_lasted() -> None:
    worker = Worker()
    worker.lose()
    worker.after(9.9)
    assert no_reply(worker.ask(get_request()))
    worker.lose()
    worker.after(0.2)
    assert reply(worker.ask(put_request(), ticket=8)).code == FailedCode.UNAVAILABLE
    assert type(sent(worker.link())) is m.GetRequest


def test_it_greets_the_member_and_serves_once_it_knows_the_ring() -> None:
    worker = Worker(linked=False)
    assert worker.links == [e.Connect(MEMBER, "ipc:/place")]
    greeting = [effect.message for effect in of(e.Send, worker.step(e.PeerUp(MEMBER)))]
    assert greeting == [
        m.Identify(0),
        *(m.TopologyRequest(it, "test") for it in (ASKS_FEATURES, NAMES_LEVEL)),
    ]
    assert "no process runs the shared member" in worker.node.why_not_ready()
    assert worker.receive(m.Identified(0, b"i" * 16, 1)) == []
    assert worker.receive(m.TopologyReply(0, shown(RING))) == [e.Ready()]
    assert worker.node.member == b"i" * 16
    assert worker.node.state.peers.linked == {member.node_id for member in RING.members}
    assert worker.link(renewed(RING)) == []
    assert worker.node.state.ring.epoch == renewed(RING).epoch
    assert worker.receive(m.Announce(shown(RING))) == [], "what it does not expect"


def test_it_follows_a_new_member_into_a_history_with_a_lower_epoch() -> None:
    """The workers of a clone that gave way kept its record, which no member had any more."""
    worker = Worker()
    worker.link(renewed(RING))
    assert worker.link(RING) == [], "the same member may not have stored the newest record"
    worker.receive(m.Identified(0, b"n" * 16, 1))
    assert worker.link(RING) == [e.NewRing()]
    assert worker.node.state.ring.epoch == RING.epoch


def test_a_request_goes_to_the_member_and_its_answer_to_the_caller() -> None:
    worker = Worker()
    asked = sent(worker.ask(get_request(A)))
    assert (asked.names, asked.version, asked.budget_ms) == (
        [A],
        worker.node.state.ring.version,
        5000,
    )
    assert reply(worker.receive(found(asked.id, b""))) == found(7, b"")
    assert worker.receive(found(asked.id, b"")) == []
    assert worker.node.state.counters["late_replies"] == 1


def test_a_change_of_the_ring_is_a_request_too() -> None:
    worker = Worker()
    request = m.ManageRequest(0, 0, 1000, m.Management.PLAN, [])
    asked = sent(worker.step(e.Manage(7, request)))
    assert reply(worker.receive(m.StatusReply(asked.id, b"{}"))) == m.StatusReply(7, b"{}")


def test_requests_wait_for_a_member() -> None:
    worker = Worker(linked=False)
    assert worker.ask(get_request(A)) == []
    ready, *effects = worker.link()
    assert ready == e.Ready()
    assert sent(effects).names == [A]


def test_without_a_member_they_end_in_time() -> None:
    worker = Worker(linked=False)
    worker.ask(put_request(budget_ms=1000))
    worker.ask(get_request(A, budget_ms=3000), ticket=8)
    assert worker.node.next_deadline() == worker.node.state.clock.monotonic() + 1
    assert worker.after(0.5) == []
    assert reply(worker.after(0.6)).code == FailedCode.UNAVAILABLE
    assert worker.node.next_deadline() == pytest.approx(worker.node.state.clock.monotonic() + 1.9)


@pytest.mark.parametrize(
    ("request_", "code"),
    [(get_request(A), FailedCode.READ_FAILED), (put_request(), FailedCode.INDETERMINATE)],
)
def test_what_the_member_had_is_uncertain(request_: Any, code: FailedCode) -> None:
    worker = Worker()
    worker.ask(request_)
    assert worker.after(1) == []
    assert reply(worker.after(5)).code == code


def test_a_cancelled_request_is_forgotten() -> None:
    worker = Worker()
    asked = sent(worker.ask(get_request(A)))
    assert worker.step(e.Forget(7)) == []
    assert worker.receive(found(asked.id, b"")) == []


def test_what_a_closing_member_refuses_goes_to_the_next_one() -> None:
    worker = Worker()
    asked = sent(worker.ask(put_request()))
    assert worker.receive(m.Refused.closing(asked.id)) == []
    assert worker.receive(m.Refused.closing(0)) == []
    assert worker.receive(m.Refused(0, m.RefusedReason.STORAGE, "full")) == []
    assert worker.losses == 2
    assert worker.ask(get_request(A), ticket=8) == []
    worker.lose()
    again = [effect.message for effect in of(e.Send, worker.link())]
    assert [type(message) for message in again] == [m.PutRequest, m.GetRequest]


def test_what_was_not_sent_is_sent_later() -> None:
    worker = Worker()
    asked = sent(worker.ask(put_request()))
    assert worker.step(e.Undelivered(MEMBER, asked)) == []
    assert worker.step(e.Undelivered(MEMBER, m.Identify(0))) == []
    worker.lose()
    assert type(sent(worker.link())) is m.PutRequest


def test_what_a_full_queue_has_refused_is_sent_after_a_pause() -> None:
    """It waited for a new link, and so for its whole timeout."""
    worker = Worker()
    asked = sent(worker.ask(get_request()))
    worker.step(e.Undelivered(MEMBER, asked))
    assert worker.node.next_deadline() == worker.node.state.clock.monotonic() + PAUSE_SECONDS
    assert sent(worker.step(e.Tick())).id == asked.id


def test_reads_and_atomic_calls_are_repeated_as_they_are() -> None:
    worker = Worker()
    options = (b"", 0, 0, False, b"t" * 16, False)
    worker.ask(get_request(A))
    worker.ask(m.AtomicRequest(0, 0, 1000, [A], Action.READ, *options), ticket=8)
    worker.ask(m.AtomicRequest(0, 0, 1000, [A], Action.INCREMENT, *options), ticket=9)
    worker.ask(m.AtomicBatch(0, 0, 1000, [A], [bytes([Action.WRITE])]), ticket=10)
    worker.lose()
    effects = worker.link()
    read, harmless, increment = (effect.message for effect in of(e.Send, effects))
    assert (type(read), harmless.again, increment.again) == (m.GetRequest, False, True)
    assert reply(effects).code == FailedCode.REPEAT


def test_a_read_that_no_copy_may_answer_stays_one_when_it_is_repeated() -> None:
    worker = Worker()
    worker.ask(read()._replace(again=True))
    worker.lose()
    assert sent(worker.link()).again


TOUCH = m.Touch(0, 0, 5000, 0, 1000, A)


@pytest.mark.parametrize(
    ("request_", "refusal", "code"),
    [
        (TOUCH, FailedCode.OVERLOADED, FailedCode.INDETERMINATE),
        (TOUCH, FailedCode.RATE_LIMITED, FailedCode.INDETERMINATE),
        (increment(1), FailedCode.OVERLOADED, FailedCode.INDETERMINATE),
        (increment(1), FailedCode.REPEAT, FailedCode.REPEAT),
        (read(), FailedCode.OVERLOADED, FailedCode.OVERLOADED),
    ],
)
def test_the_next_member_cannot_deny_a_write_that_the_lost_one_had(request_, refusal, code) -> None:
    worker = Worker()
    worker.ask(request_)
    worker.lose()
    again = sent(worker.link())
    assert reply(worker.receive(m.Failed(again.id, refusal, 0, 0, [], ""))).code == code


def test_a_caller_that_has_to_group_its_names_again_gets_the_topology_first() -> None:
    worker = Worker()
    asked = sent(worker.ask(put_request()))
    regroup = m.Failed(asked.id, FailedCode.REGROUP, 0, 0, [], "")
    effects = worker.receive(regroup)
    assert no_reply(effects)
    assert sent(effects) == m.TopologyRequest(NAMES_LEVEL, "test")
    assert reply(worker.receive(m.TopologyReply(0, shown(renewed(RING))))).code == (
        FailedCode.REGROUP
    )
    assert worker.step(e.SeedResolved("seed", ())) == []


def test_a_caller_does_not_wait_for_the_topology_for_ever() -> None:
    worker = Worker()
    asked = sent(worker.ask(put_request()))
    worker.receive(m.Failed(asked.id, FailedCode.REGROUP, 0, 0, [], ""))
    assert reply(worker.after(6)).code == FailedCode.INDETERMINATE


def test_an_answer_of_a_newer_ring_makes_it_ask_for_the_topology() -> None:
    worker = Worker()
    asked = sent(worker.ask(get_request(A)))
    effects = worker.receive(found(asked.id, b"")._replace(epoch=99))
    assert sent(effects) == m.TopologyRequest(NAMES_LEVEL, "test")
    assert reply(effects).epoch == 99


def test_a_member_that_has_just_begun_is_asked_again() -> None:
    """It may not reach the other owners yet."""
    worker = Worker()
    worker.ask(get_request(A))
    worker.lose()
    unavailable = m.Failed(sent(worker.link()).id, FailedCode.UNAVAILABLE, 2, 1, [], "")
    assert worker.receive(unavailable) == []
    assert worker.node.next_deadline() < worker.node.state.clock.monotonic() + 1
    assert sent(worker.after(0.2)).names == [A]
    worker.lose()
    assert worker.after(0.2) == []


def test_a_lost_request_without_time_left_fails_and_is_not_sent() -> None:
    worker = Worker()
    assert worker.ask(LostRequest(get_request(A)._replace(budget_ms=0), 0.0, START_MS)) == []
    assert reply(worker.after(0)).code == FailedCode.READ_FAILED
    assert worker.node.may_be_bypassed


@pytest.mark.parametrize("how", ["forgotten", "expired", "a change"])
def test_nothing_bypasses_a_request_that_is_not_waited_for(how: str) -> None:
    worker = Worker()
    limit = m.ManageRequest(0, 0, 1000, m.Management.LIMIT, ["", "", ""])
    earlier = sent(worker.ask(get_request(B)._replace(budget_ms=60_000), ticket=6))
    worker.ask(limit if how == "a change" else put_request())
    if how != "a change":
        assert worker.node.may_be_bypassed
        worker.after(10) if how == "expired" else worker.step(e.Forget(7))
    worker.receive(found(earlier.id, b""))
    assert not worker.node.may_be_bypassed
    worker.receive(found(sent(worker.ask(get_request(A), ticket=8)).id, b""))
    assert worker.node.may_be_bypassed


def test_the_lookup_of_a_sloppy_put_ends_when_its_owners_are_away() -> None:
    state, put = Worker().node.state, put_request(level=Consistency.ANY)
    lookup = LostPutLookup(state, put, 0.0, 0, state.node_id, [])
    assert lookup.on_answer(m.Failed.because(0, FailedCode.UNAVAILABLE, "")) is Next.PAUSE
    assert lookup.question(1000).level == Consistency.SLOPPY_QUORUM
    sloppy = found(0, b"")._replace(sloppy=True, has_owner=False)
    assert lookup.on_answer(sloppy) is Next.GIVE_UP
