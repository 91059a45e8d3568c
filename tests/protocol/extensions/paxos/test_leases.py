"""Leases and their fencing tokens, whatever the offsets between wall clocks."""

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.errors import CorruptionError
from dynamokv.protocol.extensions.paxos import lock_timers
from dynamokv.protocol.extensions.paxos.acceptor_requests import serve_accept
from dynamokv.protocol.extensions.paxos.lock_timers import LockTimers
from dynamokv.records.keys import LEASE_BUCKET, atomic_name, partition_of
from dynamokv.records.registers import Register
from dynamokv.testing import Ring
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.testing.simulation.schedule import SECOND, Schedule
from dynamokv.wire.messages import Refused, atomic
from dynamokv.wire.messages.atomic import Accept
from tests.protocol.extensions.paxos.coordinating import Coordinator
from tests.protocol.single_node import sent

TTL = 10
NAME = atomic_name(LEASE_BUCKET.encode(), b"job")


def take(node, ttl=TTL):
    """One attempt to take the lease, which is never renewed."""
    return node.atomic(LEASE_BUCKET).add("job", 1, ttl=ttl)


def token(node):
    return node.atomic(LEASE_BUCKET).read("job").version


def owners(ring):
    """The numbers of the members, in the order in which they coordinate the lease."""
    states = [node.session.running().state for node in ring]
    ids = [state.node_id for state in states]
    return [
        ids.index(it) for it in states[0].ring.owners[partition_of(states[0].ring.locate(NAME)[0])]
    ]


def set_clock(ring, number, seconds):
    ring[number].session.machine.clock.jump(seconds * 1000)


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("behind", [-8, 0, 8, 60, 3600])
def test_the_next_coordinator_ends_a_lease_after_its_ttl(behind):
    """It compared the expiry with its own wall clock, and gave the lock to a second holder."""
    with Ring(3) as ring:
        first, second, _ = owners(ring)
        set_clock(ring, first, -behind)
        assert take(ring[second])
        taken = ring.seconds
        ring.crash(first)
        ring.advance(taken + TTL - 0.2 - ring.seconds)
        assert not take(ring[second])
        ring.advance(0.4)
        assert take(ring[second])


@pytest.mark.slow
def test_a_wall_clock_that_jumps_ahead_does_not_end_a_lease():
    with Ring(3) as ring:
        assert take(ring[0])
        for number in range(3):
            set_clock(ring, number, 2 * TTL)
        assert not take(ring[0])


@pytest.mark.slow
def test_a_restarted_coordinator_counts_the_ttl_again():
    with Ring(3) as ring:
        first, second, _ = owners(ring)
        assert take(ring[second])
        ring.advance(TTL / 2)
        ring.restart(first)
        ring.heal()
        assert not take(ring[first])
        ring.advance(TTL - 0.2)
        assert not take(ring[first])
        ring.advance(0.4)
        assert take(ring[first])


@pytest.mark.slow
def test_the_only_member_knows_after_a_restart_when_a_lease_ends():
    """A cron job that crashed under its lock tries once in each run."""
    with Ring(1) as ring:
        assert take(ring[0])
        ring.restart(0)
        assert not take(ring[0])
        ring.advance(TTL)
        ring.restart(0)
        assert take(ring[0])


@pytest.mark.slow
def test_collection_waits_for_the_clock_of_the_coordinator():
    """The horizon of the others was ahead of the expiry at once."""
    with Ring(3, tombstone_grace=0.1) as ring:
        first, second, _ = owners(ring)
        set_clock(ring, second, -9)
        ring.crash(first)
        ring.advance(3)
        assert take(ring[second], ttl=30)
        taken = ring.seconds
        ring.heal()
        ring.advance(taken + 29 - ring.seconds)
        assert not take(ring[first])


@pytest.mark.slow
def test_a_lease_whose_holder_is_gone_is_collected():
    with Ring(3, tombstone_grace=1) as ring:
        assert take(ring[0], ttl=1)
        ring.advance(40)
        states = [node.session.running().state for node in ring]
        assert [state.reader.newest(state.ring.locate(NAME)[0]) for state in states] == [None] * 3


@pytest.mark.slow
def test_tokens_grow_when_the_coordinator_is_far_behind():
    """It did not adopt a version more than ``max_clock_drift`` ahead, and made a lower one."""
    with Ring(3) as ring:
        first, second, _ = owners(ring)
        ring.crash(first)
        ring.advance(30)
        assert take(ring[second])
        tokens = [token(ring[second])]
        set_clock(ring, first, -60)
        ring.heal()
        for _ in range(3):
            assert ring[first].atomic(LEASE_BUCKET).delete("job")
            assert take(ring[first])
            tokens.append(token(ring[first]))
        assert tokens == sorted(set(tokens))


def lease(version, ttl_ms=5_000, expires_ms=99):
    return Register(b"", version, expires_ms, 0, b"", atomic.integer(ttl_ms))


def test_a_stored_lease_without_its_ttl_ends_at_its_wall_time():
    timers = LockTimers(NodeClock(Schedule()))
    assert timers.localize(b"job", lease(1, ttl_ms=1), 500, is_sole_writer=False).expires_ms == 99


def test_the_oldest_timer_is_dropped_and_its_lease_lasts_longer(monkeypatch):
    monkeypatch.setattr(lock_timers, "TIMERS_MAX", 2)
    schedule = Schedule()
    timers = LockTimers(NodeClock(schedule))
    for key in (b"a", b"b", b"c"):
        timers.start(key, lease(1), 5_000)
    schedule.run_until(2 * SECOND)
    assert timers.localize(b"c", lease(1), 100, is_sole_writer=False).expires_ms == 3_100
    assert timers.localize(b"a", lease(1), 100, is_sole_writer=False).expires_ms == 5_100


def test_the_timer_of_an_abandoned_lease_goes_with_its_row_and_no_sooner():
    """Each lock whose holder had died left a timer, up to 65,536 of them."""

    def read(key):
        if key == b"damaged":
            raise CorruptionError("a checksum differs")
        return b"record" if key == b"stored" else None

    for key, seconds, left_ms in [
        (b"collected", 6, 5_000),
        (b"stored", 6, 0),
        (b"damaged", 6, 0),
        (b"not yet stored", 1, 4_000),
    ]:
        schedule = Schedule()
        timers = LockTimers(NodeClock(schedule), read)
        timers.start(key, lease(1), 5_000)
        schedule.run_until(seconds * SECOND)
        timers.start(b"another", lease(1), 5_000)
        assert timers.localize(key, lease(1), 0, is_sole_writer=False).expires_ms == left_ms


def test_a_lease_is_kept_by_the_later_of_wall_clock_and_hybrid_time():
    assert lock_timers.kept_until_ms(lease(1, expires_ms=6_000), time_at(900), 10) == 6_010
    assert lock_timers.kept_until_ms(lease(1, expires_ms=6_000), time_at(70_000), 10) == 75_010


def test_a_malformed_proposal_for_a_lease_is_refused_and_not_timed():
    one = Coordinator()
    proposal = Accept(
        7, one.state.ring.version, 1_000, b"", [one.state.ring.locate(NAME)[0]], [b"junk"]
    )
    assert sent(
        Refused, serve_accept(LockTimers(one.state.clock), one.state, one.peers[0], proposal)
    )
