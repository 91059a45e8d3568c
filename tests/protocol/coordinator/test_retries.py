"""Calls wait for owners that will be back, and fail at once when an outage has lasted."""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.retries import BACKGROUND_TICKETS
from dynamokv.records.keys import partition_range
from dynamokv.records.record import context_of
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.cluster import plain_cluster
from tests.protocol.extensions.paxos.requests import increment, read
from tests.protocol.single_client import MEMBERS, RING, Asking
from tests.protocol.single_node import (
    NAME,
    SingleNode,
    failed,
    get_request,
    no_reply,
    only,
    put_request,
    reply,
    request_id,
    sent,
)
from tests.ring.records import owned_by, renewed
from tests.simulation.local_socket import LocalSocket, start_worker

REQUESTS = (
    get_request(),
    put_request(),
    m.Touch(0, 0, 5000, Consistency.QUORUM, 1000, NAME),
    increment(1),
    read(again=True),
    m.Scan(0, 0, 5000, False, partition_range(0)[0], 8, b""),
    m.Publish(0, 0, 5000, [NAME], b"news", 0, 0, 0),
)


class Outage:
    """Two of three members have just stopped. The third has a worker, and the ring a client."""

    def __init__(self) -> None:
        self.cluster = cluster = plain_cluster()
        self.member, *others = cluster.ring(3)
        LocalSocket(cluster.local, self.member)
        worker = start_worker(cluster, "worker", self.member.machine)
        self.callers = self.member, worker, cluster.client("client", self.member.address)
        cluster.run(11)
        self.stopped = [*map(cluster.stop, others)]
        cluster.run(0.1)
        self._calls: list[tuple[Process, int]] = []

    def call(self, budget_ms: int = 5000) -> None:
        """Each process makes a call of each kind."""
        requests = [request._replace(budget_ms=budget_ms) for request in REQUESTS]
        self._calls = [(it, it.request(request)) for it in self.callers for request in requests]

    def replies_after(self, seconds: float) -> list[Any]:
        self.cluster.run(seconds)
        return [it.replies[ticket] for it, ticket in self._calls if ticket in it.replies]

    def codes_after(self, seconds: float) -> set[int | None]:
        """The errors of the calls, which must all have ended; None for a success."""
        replies = self.replies_after(seconds)
        assert len(replies) == len(self._calls)
        return {getattr(it, "code", None) for it in replies}


def member(**settings: Any) -> SingleNode:
    return SingleNode(restart_seconds=10.0, **settings)


@pytest.mark.slow
def test_calls_of_every_kind_and_process_wait_for_a_restart() -> None:
    outage = Outage()
    outage.call()
    assert outage.replies_after(3) == []
    outage.cluster.start(outage.stopped[0])
    assert outage.codes_after(1.5) == {None}


@pytest.mark.slow
def test_calls_wait_within_their_timeout_and_not_at_all_once_the_outage_has_lasted() -> None:
    outage = Outage()
    outage.cluster.run(9.5)
    outage.call(budget_ms=2000)
    assert outage.replies_after(1.6) == []
    assert outage.codes_after(0.4) == {FailedCode.UNAVAILABLE}
    outage.call()
    assert outage.codes_after(0.1) == {FailedCode.UNAVAILABLE}


@pytest.mark.slow
def test_no_call_waits_for_an_owner_that_is_long_gone_because_another_comes() -> None:
    outage = Outage()
    cluster = outage.cluster
    cluster.run(10)
    cluster.start(outage.stopped[0])
    cluster.run(2)
    began = cluster.now_ns
    assert type(cluster.ask(outage.member, get_request(level=Consistency.ALL))) is m.Failed
    assert cluster.now_ns - began < SECOND / 100


def test_a_read_under_way_is_retried() -> None:
    lone = member(up=[0])
    lone.get()
    assert no_reply(lone.step(e.PeerDown(lone.peers[0])))
    lone.peer_up(lone.peers[1])
    assert only(m.Fetch, lone.after(0.1)).budget_ms == 4900


def test_a_put_under_way_sends_the_same_version_to_the_owner_that_returns() -> None:
    lone = member(up=[0])
    first = only(m.Replicate, lone.put())
    assert no_reply(lone.durable() + lone.step(e.PeerDown(lone.peers[0])) + lone.after(0.1))
    lone.peer_up(lone.peers[1])
    second = only(m.Replicate, lone.after(0.1))
    assert second.records == first.records
    lone.durable()
    assert type(reply(lone.receive(lone.peers[1], m.Replicated(second.id)))) is m.PutDone


def test_a_put_that_goes_on_over_an_unreadable_row_erases_no_later_write() -> None:
    lone = member(up=[0])
    first = only(m.Replicate, lone.put())
    lone.durable()
    later = only(m.Replicate, lone.put())
    lone.durable()
    assert type(reply(lone.receive(lone.peers[0], m.Replicated(later.id)))) is m.PutDone
    lone.step(e.PeerDown(lone.peers[0]))
    lone.store.disk.damaged.add(lone.row)
    for peer in lone.peers:
        lone.peer_up(peer)
    again = sent(m.Replicate, lone.after(0.1))[lone.peers[1]]
    assert again.records == first.records
    # Its copy lacks the later write. So it does not count, and its next dot does not cover that.
    assert no_reply(lone.durable() + lone.receive(lone.peers[1], m.Replicated(again.id)))
    assert lone.state.dots.actor not in context_of(later.records[0])
    assert type(reply(lone.receive(lone.peers[0], m.Replicated(again.id)))) is m.PutDone


def test_a_paused_put_goes_on_at_the_owners_of_a_new_topology() -> None:
    lone = SingleNode(4, up=[0, 2], restart_seconds=10.0)
    gone, down, heir = lone.peers
    before = owned_by(lone.topology, lone.me, gone, down)
    lone.learn(before)
    first = only(m.Replicate, lone.put(sloppy=False))
    assert no_reply(lone.durable() + lone.step(e.PeerDown(gone)))
    lone.learn(owned_by(before, lone.me, gone, heir))
    assert sent(m.Replicate, lone.after(0.1))[heir].records == first.records


def test_an_acknowledgement_that_follows_the_end_of_its_link_ends_the_pause() -> None:
    lone = member(up=[0])
    id = request_id(lone.put())
    assert no_reply(lone.step(e.PeerDown(lone.peers[0])) + lone.durable())
    assert type(reply(lone.receive(lone.peers[0], m.Replicated(id)))) is m.PutDone


def test_a_put_that_may_have_been_applied_does_not_begin_again() -> None:
    client = Asking(restart_seconds=10.0)
    [owner] = sent(m.PutRequest, client.step(e.Request(1, put_request())))
    effects = client.step(e.PeerDown(owner))
    assert not client.after(0.1)
    assert failed(effects) == FailedCode.INDETERMINATE


def test_a_put_that_has_waited_for_its_link_is_not_hedged() -> None:
    client = Asking(known=False)
    client.learn(RING)
    effects = client.step(e.Request(1, put_request()._replace(budget_ms=5000)))
    for member in MEMBERS:
        effects += client.link(member)
    assert len(sent(m.PutRequest, effects)) == 1
    assert not sent(m.PutRequest, client.after(1.1))
    assert failed(client.after(4)) == FailedCode.INDETERMINATE


def test_a_put_that_a_former_owner_has_refused_before_it_closed_goes_on_once() -> None:
    client, later = Asking(), renewed(RING)
    effects = client.step(e.Request(1, put_request()))
    [owner] = sent(m.PutRequest, effects)
    client.receive(owner, m.Refresh(request_id(effects), later.epoch))
    assert sent(m.PutRequest, client.step(e.PeerDown(owner)))
    assert not sent(m.PutRequest, client.learn(later))


@pytest.mark.parametrize("cause", [m.NO_CAUSE, m.Cause.MAYBE_APPLIED])
def test_an_atomic_write_under_way_is_repeated_if_that_can_tell_its_outcome(cause: m.Cause) -> None:
    client = Asking(restart_seconds=10.0)
    [(owner, request)] = sent(m.AtomicRequest, client.step(e.Request(1, increment(1)))).items()
    failure = m.Failed.because(request.id, FailedCode.INDETERMINATE, "", cause)
    effects = client.receive(owner, failure)
    if cause:
        assert failed(effects) == FailedCode.INDETERMINATE
    else:
        assert failed(client.after(0.1)) == FailedCode.REPEAT


def test_an_atomic_write_that_keeps_failing_is_repeated_ever_more_slowly() -> None:
    """While a move waited for a wrong clock, each call made twenty rounds of Paxos a second."""
    client = Asking(restart_seconds=100.0)

    def pause_after_failure() -> int:
        [(owner, sent_one)] = sent(m.AtomicRequest, client.step(e.Request(1, increment(1)))).items()
        client.receive(owner, m.Failed.because(sent_one.id, FailedCode.INDETERMINATE, ""))
        return next(count for count in range(1, 99) if not no_reply(client.after(0.051)))

    pauses = [pause_after_failure() for _ in range(20)]
    assert pauses == sorted(pauses)
    assert (pauses[0], pauses[-1]) == (1, 10)
    client.after(1.0)
    assert pause_after_failure() == 1


@pytest.mark.slow
def test_a_waiting_call_holds_its_place_until_it_is_cancelled() -> None:
    lone = member(up=[], in_flight_max=1)
    assert no_reply(lone.put())
    assert failed(lone.put(ticket=2)) == FailedCode.OVERLOADED
    lone.step(e.Forget(1))
    lone.peer_up(lone.peers[0])
    assert not sent(m.Replicate, lone.after(0.1))
    assert sent(m.Replicate, lone.put(ticket=3))


def test_background_work_does_not_wait() -> None:
    assert failed(member(up=[]).put(ticket=BACKGROUND_TICKETS - 1)) == FailedCode.UNAVAILABLE


def test_a_shared_member_that_closes_gives_the_calls_back() -> None:
    lone = member(up=[])
    lone.put()
    assert failed(lone.node.pending.retries.close()) == FailedCode.UNAVAILABLE
    assert failed(lone.put(ticket=2)) == FailedCode.UNAVAILABLE


@pytest.mark.slow
def test_a_closed_member_does_not_have_its_own_caller_repeat_a_write_for_ever() -> None:
    outage = Outage()
    member, again = outage.member, increment(1)._replace(again=True)
    before = member.request(again)
    member.do(lambda: member.executor.perform(member.core.pending.retries.close()))
    after = member.request(again)
    outage.cluster.run(0.01)
    assert member.replies[before].code == FailedCode.REPEAT
    assert member.replies[after].code == FailedCode.INDETERMINATE
