"""Atomic keys and locks with three owners in each region, in virtual time."""

import pytest

import dynamokv
from dynamokv import Unavailable
from dynamokv.testing import Ring

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

ROUND_TRIP = 0.15
KEYS = [f"key {number}" for number in range(6)]


def ring_of(*regions, **settings):
    places = [region for region in regions for _ in range(3)]
    ring = Ring(len(places), regions=places, round_trip=ROUND_TRIP, **settings)
    ring.advance(2)
    return ring


def callers_in(ring, region):
    return [ring.nodes_in(region)[0], ring.client(region=region)]


def count_up(callers, counts):
    for caller in callers:
        for key in KEYS:
            counts[key] += 1
            assert caller.atomic("counts").incr(key) == counts[key]
            assert caller.atomic("counts").get(key) == counts[key]


def refuses_at_once(ring, caller):
    began, counts = ring.seconds, caller.atomic("counts")
    for key in KEYS:
        with pytest.raises(Unavailable):
            counts.incr(key)
        with pytest.raises(Unavailable):
            counts.get(key)
    errors = counts.batch_put(dict.fromkeys(KEYS, 0), partial=True).errors
    assert [type(errors.get(key)) for key in KEYS] == [Unavailable] * len(KEYS)
    with pytest.raises(dynamokv.QuorumError):
        caller.lock("free").acquire(blocking=False)
    return ring.seconds - began < ROUND_TRIP


@pytest.mark.parametrize(
    ("regions", "cut", "read_lease"),
    [(("eu", "us"), "us", 0.5), (("eu", "us", "ap"), "eu", 0.0)],
    ids=["the first of two regions goes on", "two of three go on without the first"],
)
def test_counters_and_locks_work_on_one_side_of_a_cut_and_are_refused_on_the_other(
    regions, cut, read_lease
):
    with ring_of(*regions, read_lease=read_lease) as ring:
        counts, minority = dict.fromkeys(KEYS, 0), callers_in(ring, cut)
        majority = [it for region in regions if region != cut for it in callers_in(ring, region)]
        count_up([majority[0], minority[1]], counts)
        kept, lost = majority[-1].lock("kept", ttl=5), minority[1].lock("lost", ttl=5)
        assert kept.acquire(timeout=2)
        assert lost.acquire(timeout=2)
        ring.cut_off(cut)
        successor = majority[0].lock("lost")
        assert successor.acquire(timeout=15)
        assert kept.held
        assert not lost.held
        count_up(majority, counts)
        ring.advance(10)  # until then, calls wait for owners that may be restarting
        assert all(refuses_at_once(ring, caller) for caller in minority)
        ring.heal()
        count_up(minority, counts)
        assert kept.held
        assert not minority[0].lock("lost").acquire(blocking=False)


def test_the_first_region_needs_all_of_its_owners_in_a_cut():
    with ring_of("eu", "us") as ring:
        callers = callers_in(ring, "eu")
        ring.cut_off("us")
        ring.crash(ring.nodes_in("eu")[-1])
        ring.advance(11)
        assert all(refuses_at_once(ring, caller) for caller in callers)


def round_trips_of(ring, call):
    began = ring.seconds
    call()
    return round((ring.seconds - began) / ROUND_TRIP)


@pytest.mark.parametrize("is_one_down", [False, True])
def test_a_write_takes_one_round_trip_in_the_first_region_and_a_read_takes_one_anywhere(
    is_one_down,
):
    with ring_of("eu", "us") as ring:
        home, abroad = callers_in(ring, "eu"), callers_in(ring, "us")
        if is_one_down:
            ring.crash(ring.nodes_in("eu")[-1])
            ring.advance(1)
        count_up(home[:1], dict.fromkeys(KEYS, 0))
        for callers, writing in ((home, 1), (abroad, 2)):
            for counts in [it.atomic("counts") for it in callers]:
                for key in KEYS:
                    assert round_trips_of(ring, lambda: counts.incr(key)) == writing  # noqa: B023
                    assert round_trips_of(ring, lambda: counts.get(key)) == 1  # noqa: B023
