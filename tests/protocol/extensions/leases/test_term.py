"""The lease time follows the distance and number of the owners, and a restart honours it."""

from dataclasses import replace

import pytest

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.leases.term import (
    LONG_LEASES,
    MARGIN,
    ROUND_TRIPS,
    LeaseTerm,
)
from dynamokv.records.keys import LEASE_SETTING_ROW, LENDING_ROW, LONG_LEASES_ROW
from dynamokv.wire import messages as m
from dynamokv.wire.messages.read_leases import LeaseGranted, LeaseRequest
from tests.protocol.extensions.leases.leasing import TERM, Leasing, replies
from tests.protocol.fakes import Store
from tests.protocol.single_node import of, only, sent
from tests.wire.test_golden import GOLDEN

LONGEST = TERM * limits.READ_LEASE_STRETCH_MAX


def with_a_far_peer(round_trip, **options):
    lone = Leasing(**options)
    lone.state.round_trips.forget(lone.peers[0])
    lone.state.round_trips.measure(lone.peers[0], round_trip)
    return lone


def granted_ms(lone):
    return only(LeaseGranted, lone.lease_to(lone.peers[0], term_ms=60_000)).term_ms


def after_upkeep(lone):
    """A second passes, in which a peer renews its lease."""
    effects = []
    for _ in range(4):
        granted_ms(lone)
        effects += lone.after(limits.UPKEEP_SECONDS / 4)
    return effects


@pytest.mark.parametrize(
    ("round_trip", "options", "seconds"),
    [
        (0.06, {}, TERM),
        (0.15, {}, 0.15 * ROUND_TRIPS),
        (0.9, {}, LONGEST),
        (0.9, {"request_timeout": 2.0}, 1.0),
    ],
)
def test_the_term_is_some_round_trips_within_its_bounds(round_trip, options, seconds):
    lone = with_a_far_peer(round_trip, **options)
    after_upkeep(lone)
    lone.durable()
    after_upkeep(lone)
    assert granted_ms(lone) == round(seconds * 1000)
    assert (LONG_LEASES_ROW in lone.store.rows) == (seconds > TERM)
    asked = lone.ask_for_leases() | sent(LeaseRequest, lone.after(seconds / 4))
    assert {it.term_ms for it in asked.values()} == {round(seconds * 1000)}


@pytest.mark.parametrize(
    ("n", "owners", "read_lease", "seconds"),
    [(5, 5, TERM, TERM), (6, 6, TERM, 0.625), (9, 9, TERM, 1), (9, 4, TERM, TERM), (9, 9, 2, 2)],
)
def test_the_term_grows_with_more_than_five_owners(n, owners, read_lease, seconds):
    lone = with_a_far_peer(0, read_lease=read_lease, request_timeout=10)
    ring, term = lone.state.ring, lone.state.leases.term
    ring.topology = replace(ring.topology, n=n)
    ring.owners = (tuple(bytes([at]) * 16 for at in range(owners)), *ring.owners[1:])
    lone.store.rows[LONG_LEASES_ROW] = LONG_LEASES
    term.start(is_damaged=False)
    term.adapt(lone.state.clock.monotonic(), is_used=True)
    assert term.seconds == seconds


def test_no_longer_lease_is_granted_before_the_row_is_durable():
    lone = with_a_far_peer(0.15)
    for failing in ("full", ""):
        assert [it.synced for it in of(e.Write, after_upkeep(lone)) if it.rows][-1]
        after_upkeep(lone)
        assert granted_ms(lone) == TERM * 1000
        lone.durable(failing=failing)
    after_upkeep(lone)
    assert granted_ms(lone) > TERM * 1000
    row = LONG_LEASES_ROW + lone.store.rows[LONG_LEASES_ROW]
    assert row == bytes.fromhex((GOLDEN / "long_leases.txt").read_text())


def test_the_row_goes_once_no_long_lease_can_be_running():
    lone = with_a_far_peer(0.9)
    after_upkeep(lone), lone.durable(), after_upkeep(lone)
    assert granted_ms(lone) == LONGEST * 1000
    lone.after(LONGEST * MARGIN)
    assert lone.store.newest(LONG_LEASES_ROW) == LONG_LEASES
    for _ in range(4):
        assert not sent(LeaseRequest, lone.after(limits.UPKEEP_SECONDS))
    assert lone.store.newest(LONG_LEASES_ROW) is None


def test_a_member_that_starts_with_the_row_honours_the_longest_term():
    store = Store()
    store.rows |= {LONG_LEASES_ROW: LONG_LEASES, LENDING_ROW: b"\x01"}
    lone = Leasing(store=store)
    effects = lone.write(lone.peers[0])[1] + lone.after(LONGEST * MARGIN - 0.001)
    assert replies(effects) == []
    assert type(*replies(lone.after(0.002))) is m.PutDone


def test_a_row_that_cannot_be_read_counts_as_present():
    class Damaged:
        def visible(self, key):
            raise StorageError("damaged")

    state = Leasing().state
    term = LeaseTerm(state, Damaged())
    term.start(is_damaged=False)
    assert term.assumed_until - state.clock.monotonic() == pytest.approx(LONGEST * MARGIN)


def test_a_member_that_restarts_with_a_lower_setting_honours_its_earlier_leases():
    """It waited only for the new length, so a holder that it could not reach read a stale value."""
    earlier = Leasing(read_lease=4.0, request_timeout=10.0)
    earlier.after(limits.UPKEEP_SECONDS), earlier.durable()
    row = earlier.store.rows[LEASE_SETTING_ROW]
    assert LEASE_SETTING_ROW + row == bytes.fromhex((GOLDEN / "lease_setting.txt").read_text())
    store = Store()
    store.rows[LEASE_SETTING_ROW] = row
    lone = Leasing(store=store)
    term = LeaseTerm(lone.state, lone.state.reader)
    term.start(is_damaged=False)
    assert term.assumed_until - lone.state.clock.monotonic() == pytest.approx(4 * MARGIN)
    lone.after(4.0)
    assert lone.store.newest(LEASE_SETTING_ROW) == row
    lone.after(limits.UPKEEP_SECONDS)
    assert lone.store.newest(LEASE_SETTING_ROW) is None
