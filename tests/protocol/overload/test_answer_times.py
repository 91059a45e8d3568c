"""A slow peer is not waited for: which owner a request asks, and when a read is hedged early."""

from collections import Counter

import pytest

from dynamokv.limits import HEDGE_BURST
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.protocol.overload.answer_times import LAG_SECONDS_MAX, SAMPLES
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.extensions.paxos.requests import increment
from tests.protocol.single_client import MEMBERS, Asking
from tests.protocol.single_node import (
    NAME,
    SingleNode,
    get_request,
    no_reply,
    of,
    put_request,
    reply,
    sent,
)
from tests.ring.records import ring_record, with_all_voters

FAST, BUSY = 0.0003, 0.006
"""Seconds for the answer of an idle peer, and of one whose application computes."""


class Member:
    """A member whose peers each answer after their ``seconds``."""

    def __init__(self, count=3, **options):
        self.lone = SingleNode(count, **options)
        self.name = self.lone.name(mine=count == 3)
        self.load = self.lone.state.load
        self.peers = [
            one for one in self.lone.state.ring.locate(self.name)[1] if one != self.lone.me
        ]
        self.seconds = dict.fromkeys(self.peers, FAST)

    def answer(self, asked, kind):
        waited = 0.0
        for peer in sorted(asked, key=self.seconds.get):
            self.lone.wait(self.seconds[peer] - waited)
            waited = self.seconds[peer]
            self.lone.receive(peer, kind(asked[peer].id))

    def reads(self, count):
        """How often each peer is asked by so many reads, one after another."""
        counts = Counter()
        for _ in range(count):
            asked = sent(m.Fetch, self.lone.get(self.name))
            counts.update(list(asked))
            self.answer(
                asked, lambda id: m.DigestMatch(id) if len(self.peers) == 2 else fetched(id)
            )
        return counts

    def writes(self, count):
        for _ in range(count):
            asked = sent(m.Replicate, self.lone.put())
            self.lone.durable()
            self.answer(asked, m.Replicated)

    def is_hedged_within(self, seconds):
        """Whether the next read asks a second peer if the first one takes so long."""
        asked = sent(m.Fetch, self.lone.get())
        self.lone.wait(seconds)
        hedges = sent(m.Fetch, self.lone.node.pending.tick(self.lone.state.clock.monotonic()))
        self.answer(asked | hedges, m.DigestMatch)
        return bool(hedges)


def fetched(id):
    return m.Fetched(id, [b""])


@pytest.fixture(params=[True, False], ids=["fast path", "general path"])
def member(request):
    return Member(fast_path=request.param)


def in_zones(count, zone):
    return with_all_voters(ring_record(count, partitions=8, zone=zone))


# --- which replica a read asks --------------------------------------------------------------------


def test_reads_avoid_a_peer_after_one_late_read(member):
    busy, idle = member.peers
    member.reads(16)
    member.seconds[busy] = BUSY
    assert member.reads(100) == {busy: 1, idle: 99}


def test_reads_avoid_a_peer_that_acknowledges_writes_late(member):
    busy, idle = member.peers
    member.seconds[busy] = BUSY
    member.writes(8)
    assert member.reads(20) == {idle: 20}


def test_reads_stay_spread_over_peers_with_small_differences(member):
    member.seconds[member.peers[0]] = 2.5 * FAST
    member.writes(8)
    assert set(member.reads(100).values()) == {50}


def test_reads_stay_spread_if_gets_and_puts_alternate(member):
    counts = Counter()
    for _ in range(20):
        counts += member.reads(1)
        member.writes(1)
    assert set(counts.values()) == {10}


def test_reads_avoid_a_peer_that_waits_one_switch_interval_on_a_slow_network(member):
    busy, idle = member.peers
    member.seconds = {busy: 0.0025, idle: 0.0015}
    member.writes(8)
    assert member.reads(20) == {idle: 20}


def test_reads_stay_spread_over_peers_that_are_slow_alike(member):
    member.reads(64)
    member.writes(32)
    member.seconds = dict(zip(member.peers, (BUSY, 1.5 * BUSY), strict=True))
    member.writes(4)
    assert len(member.load.answer_times.lags) == 2
    assert set(member.reads(20).values()) == {10}


def test_reads_prefer_the_less_slow_of_two_slow_peers(member):
    member.writes(32)
    member.seconds = dict(zip(member.peers, (BUSY, 5 * BUSY), strict=True))
    member.writes(4)
    assert member.reads(4) == {member.peers[0]: 4}


def test_reads_stay_spread_if_all_peers_have_long_queues(member):
    member.writes(32)
    member.seconds = dict(zip(member.peers, (0.05, 0.25), strict=True))
    member.writes(4)
    assert len(member.load.answer_times.lags) == 2
    assert not member.load.answer_times.laggards(member.peers, member.lone.state.clock.monotonic())


def test_synced_writes_are_not_compared_with_reads(member):
    member.reads(32)
    member.seconds = dict.fromkeys(member.peers, BUSY)
    member.writes(8)
    assert not member.load.answer_times.lags


@pytest.mark.slow
def test_a_ring_that_stays_slow_has_no_laggards(member):
    member.reads(16)
    member.seconds = dict.fromkeys(member.peers, BUSY)
    member.reads(SAMPLES // 4)
    assert not member.load.answer_times.lags


def test_timely_writes_bring_reads_back_to_a_peer(member):
    member.seconds[member.peers[0]] = BUSY
    member.writes(8)
    member.seconds[member.peers[0]] = FAST
    member.writes(5)
    assert set(member.reads(20).values()) == {10}


@pytest.mark.parametrize("seconds", [BUSY, 1.0])
def test_a_slow_peer_is_tried_again_without_writes(member, seconds):
    busy, idle = member.peers
    member.reads(16)
    member.seconds[busy] = seconds
    member.reads(2)
    member.lone.wait(LAG_SECONDS_MAX)
    assert member.reads(20) == {busy: 1, idle: 19}, "once, while it is still slow"
    member.seconds[busy] = FAST
    for _ in range(12):
        member.lone.wait(LAG_SECONDS_MAX)
        member.reads(2)
    assert member.reads(20) == {busy: 10, idle: 10}


def test_a_lag_ends_with_the_connection(member):
    member.seconds[member.peers[0]] = BUSY
    member.writes(8)
    member.lone.step(e.PeerDown(member.peers[0]))
    assert not member.load.answer_times.lags


@pytest.mark.slow
def test_a_member_without_a_copy_asks_the_two_fastest_owners():
    member = Member(5)
    member.reads(16)
    member.seconds[member.peers[0]] = BUSY
    assert member.reads(30)[member.peers[0]] == 1


@pytest.mark.parametrize("fast_path", [True, False])
def test_reads_stay_in_their_zone_until_its_owner_lags(fast_path):
    topology = in_zones(3, lambda number: "aab"[number])
    member = Member(topology=topology, zone="a", fast_path=fast_path)
    near, far = member.lone.peers
    assert member.reads(20) == {near: 20}
    member.seconds[near] = BUSY
    assert member.reads(20) == {near: 1, far: 19}


def test_reads_rotate_over_other_zones():
    member = Member(topology=in_zones(3, lambda number: "abc"[number]), zone="a")
    assert set(member.reads(20).values()) == {10}


def test_reads_rotate_evenly_over_the_owners_that_do_not_lag():
    client = Client()
    client.calls(get_request(), 16)
    client.seconds[MEMBERS[0]] = BUSY
    client.calls(get_request(), 3)
    assert client.calls(get_request(), 40) == {MEMBERS[1]: 20, MEMBERS[2]: 20}


def test_a_put_does_not_wait_for_the_slowest_owner(member):
    asked = sent(m.Replicate, member.lone.put())
    assert no_reply(member.lone.durable())
    peer = member.peers[1]
    assert type(reply(member.lone.receive(peer, m.Replicated(asked[peer].id)))) is m.PutDone


# --- early hedges ---------------------------------------------------------------------------------


def after_outliers(member):
    """Both peers were busy for a while, which has raised the normal delay of a hedge."""
    member.reads(24)
    member.seconds = dict.fromkeys(member.peers, BUSY)
    member.reads(8)
    assert member.load.hedging.delay == pytest.approx(BUSY)


def test_a_read_is_hedged_early_after_an_outlier(member):
    after_outliers(member)
    assert not member.is_hedged_within(2 * FAST)
    assert member.is_hedged_within(BUSY / 4)


def test_a_read_is_not_hedged_early_once_the_peers_are_timely_again(member):
    after_outliers(member)
    member.seconds = dict.fromkeys(member.peers, FAST)
    member.writes(8)
    assert not member.is_hedged_within(BUSY / 4)


@pytest.mark.slow
def test_early_hedges_leave_half_of_the_budget_for_a_frozen_peer():
    member = Member()
    after_outliers(member)
    hedged = sum(member.is_hedged_within(BUSY / 4) for _ in range(20))
    assert 0 < hedged <= HEDGE_BURST / 2 + 3
    assert member.is_hedged_within(2 * BUSY)


# --- which coordinator a client asks --------------------------------------------------------------


class Client:
    """A client whose coordinators each answer after their ``seconds``."""

    def __init__(self):
        self.asking = Asking()
        self.first = first_owner(self.asking.client.state, NAME)
        self.seconds = dict.fromkeys(MEMBERS, FAST)

    def ask(self, request):
        ((peer, message),) = of(e.Send, self.asking.step(e.Request(1, request)))
        return peer, message.id

    def calls(self, request, count):
        """How often each member is asked by so many calls, one after another."""
        counts = Counter()
        for _ in range(count):
            peer, id = self.ask(request)
            counts[peer] += 1
            schedule = self.asking.schedule
            schedule.run_until(schedule.now_ns + round(self.seconds[peer] * 1e9))
            done = m.GetDone(id, 1, 2, [], [b""], [])
            if type(request) is m.PutRequest:
                done = m.PutDone(id, 1, 2, [], False, [], [b""], [])
            self.asking.receive(peer, done)
        return counts

    def with_busy_first_owner(self, seconds=BUSY):
        self.calls(get_request(), 16)
        self.seconds[self.first] = seconds
        assert self.calls(get_request(), 30)[self.first] == 1
        return self


@pytest.mark.parametrize("level", [Consistency.QUORUM, Consistency.ALL])
def test_quorum_puts_go_to_one_other_owner_while_the_first_lags(level):
    client = Client().with_busy_first_owner()
    (coordinator,) = client.calls(put_request(level=level), 10)
    assert coordinator != client.first
    client.asking.after(LAG_SECONDS_MAX)
    assert client.ask(put_request(level=level))[0] == client.first


def test_late_puts_alone_show_that_the_first_owner_lags():
    client = Client()
    client.calls(put_request(), 16)
    client.seconds[client.first] = BUSY
    assert client.calls(put_request(), 10)[client.first] == 1


def test_puts_stay_with_a_first_owner_that_lags_a_little():
    client = Client().with_busy_first_owner(0.002)
    assert client.ask(put_request())[0] == client.first


@pytest.mark.parametrize("write", [put_request(level=1), increment(1)], ids=["ONE", "atomic"])
def test_writes_that_need_one_coordinator_stay_with_a_lagging_first_owner(write):
    client = Client().with_busy_first_owner()
    assert client.ask(write._replace(names=[NAME]))[0] == client.first


def test_an_owner_that_is_down_does_not_make_the_others_laggards():
    client = Client()
    client.calls(get_request(), 64)
    client.asking.step(e.PeerDown(MEMBERS[0]))
    client.seconds.update({MEMBERS[1]: BUSY, MEMBERS[2]: 1.2 * BUSY})
    client.calls(get_request(), 8)
    assert client.calls(get_request(), 8) == {MEMBERS[1]: 4, MEMBERS[2]: 4}


def test_a_get_that_tries_a_slow_coordinator_again_is_hedged_early():
    client = Client().with_busy_first_owner()
    client.asking.after(LAG_SECONDS_MAX)
    asked = [client.ask(get_request())[0] for _ in MEMBERS]
    assert sorted(asked) == sorted(MEMBERS)
    (other,) = sent(m.GetRequest, client.asking.after(BUSY / 4))
    assert other != client.first


def test_quick_refusals_do_not_end_a_lag():
    client = Client().with_busy_first_owner()
    for _ in range(10):
        peer, id = client.ask(put_request(level=1))
        client.asking.receive(peer, m.Failed.because(id, m.FailedCode.RATE_LIMITED, "1"))
    assert client.first not in client.calls(get_request(), 10)
