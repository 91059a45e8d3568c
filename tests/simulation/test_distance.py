"""What calls cost between far members, in round trips of virtual time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from dynamokv.testing import Ring

pytestmark = pytest.mark.slow

KEYS = [f"key {number}" for number in range(7)]

LAYOUTS: dict[str, dict[str, Any]] = {
    "zones 1,1,1": {"zones": [*"abc"]},
    "zones 2,2,2": {"zones": [*"aabbcc"]},
    "zones 3,3": {"zones": [*"aaabbb"]},
}


class FarRing:
    """A ring whose places are ``round_trip`` apart, with a member and a client in the second."""

    def __init__(self, round_trip: float, settings: dict[str, Any], **more: Any) -> None:
        count = len(settings.get("zones") or settings["regions"])
        given = {"partitions": 8, "read_lease": 0.5, "durability": "os", **settings, **more}
        self.ring = ring = Ring(count, round_trip=round_trip, **given)
        self.round_trip, self.member = round_trip, ring.nodes_in("b")[0]
        self.client = ring.client(zone=self.member.config.zone, region=self.member.config.region)
        ring.advance(2)

    def __enter__(self) -> FarRing:
        return self

    def __exit__(self, *_: object) -> None:
        self.ring.close()

    def trips(self, call: Callable[..., object], *arguments: Any, **options: Any) -> list[int]:
        """The whole round trips that a call takes, for each key."""
        found = []
        for key in KEYS:
            began = self.ring.seconds
            call(key, *arguments, **options)
            found.append(round((self.ring.seconds - began) / self.round_trip))
        return found

    def repeat(self, *reads: Callable[[str], object], rounds: int = 3) -> None:
        """Read each key a few times, as a slow reader does."""
        for _ in range(rounds):
            for read in reads:
                self.trips(read)
            self.ring.advance(0.7)

    def counters(self) -> Counter[str]:
        return sum((node.session.process.state.counters for node in self.ring), Counter())


def check_calls(far: FarRing, kv: Any) -> None:
    for level in ("ONE",):
        assert max(far.trips(kv.put, 0, consistency=level)) == 0
        assert max(far.trips(kv.get, consistency=level)) == 0
        assert max(far.trips(lambda _, it=level: kv.batch_get(KEYS, consistency=it))) == 0
    far.repeat(kv.get)
    assert max(far.trips(kv.get)) == 0

    def put(key: str, level: str) -> None:
        assert not kv.put(key, 1, consistency=level).sloppy

    for level in ("QUORUM",):
        assert max(far.trips(put, level)) <= 1
        assert (
            max(far.trips(lambda _, it=level: kv.batch_put(dict.fromkeys(KEYS), consistency=it)))
            <= 1
        )


@pytest.mark.unmeasured
@pytest.mark.parametrize("round_trip", [0.06, 0.15])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_calls_take_no_more_round_trips_than_their_level_needs(layout: str, round_trip: float):
    with FarRing(round_trip, LAYOUTS[layout]) as far:
        before = far.counters()
        check_calls(far, far.member)
        check_calls(far, far.client)
        since = far.counters() - before
        assert not since.keys() & {"peers_slow", "suspicions", "lease_pauses", "hedged_forwards"}


@pytest.mark.unmeasured
@pytest.mark.parametrize("round_trip", [0.06, 0.15])
@pytest.mark.parametrize(
    "layout", [{"zones": [*"abc"]}, {"regions": [*"aaabbb"]}], ids=["zones", "regions"]
)
def test_a_repeated_read_of_an_atomic_key_takes_no_round_trip(layout: Any, round_trip: float):
    with FarRing(round_trip, layout) as far:
        for value, kv in enumerate((far.member, far.client)):
            far.ring[0].atomic().batch_put(dict.fromkeys(KEYS, value))
            far.repeat(kv.atomic().get)
            assert max(far.trips(kv.atomic().get)) == 0
            assert {kv.atomic().get(key) for key in KEYS} == {value}


def test_a_client_without_a_zone_puts_beside_itself_and_makes_no_siblings():
    with FarRing(0.06, LAYOUTS["zones 3,3"], read_lease=0) as far:
        far.client.session.process.state.ring.far = frozenset()
        for value in range(3):
            assert max(far.trips(far.client.put, value, consistency="ONE")) == 0
        assert max(far.trips(far.client.get, consistency="ONE")) == 0
        assert not any(far.client.read(key, consistency="ALL").values[1:] for key in KEYS)
        assert max(far.trips(lambda _: [*far.client.keys()])) <= 1


def test_a_put_waits_for_far_owners_before_a_fallback_replica_counts():
    with FarRing(0.15, {"zones": [*"abbc"]}, read_lease=0) as far:
        far.ring.crash("n4")
        far.ring.advance(1)
        assert not any(far.member.put(key, 1).sloppy for key in KEYS)


def test_nobody_is_slow_or_hedged_against_for_being_far():
    with FarRing(0.4, LAYOUTS["zones 1,1,1"], read_lease=0) as far:
        before = far.counters()
        for kv in (far.member, far.client):
            assert max(far.trips(kv.put, 1) + far.trips(kv.get, consistency="ALL")) == 1
            assert max(far.trips(kv.get) + far.trips(kv.extend, 100)) <= 2
        client = far.client.session.process.state
        since = far.counters() - before + client.counters
        assert not since.keys() & {"peers_slow", "suspicions", "hedged_reads", "hedged_forwards"}
        assert not any(node.session.process.state.peers.slow for node in far.ring)
        assert client.round_trip(far.ring[0].session.process.state.node_id) == pytest.approx(
            0.4, rel=0.02
        )


def test_a_slow_reader_earns_leases_although_writes_outnumber_its_reads():
    with FarRing(0.15, LAYOUTS["zones 1,1,1"]) as far:
        found = []
        for turn in range(12):
            far.ring[0].batch_put({f"order {turn} {it}": 1 for it in range(20)})
            began = far.ring.seconds
            far.member.get("flag")
            found.append(far.ring.seconds - began)
        assert max(found[-4:]) < 0.01


def test_a_holder_is_not_refused_for_being_farther_than_the_majority():
    trips = {("a", "b"): 0.15, ("b", "c"): 0.15, ("a", "c"): 0.02}
    with Ring(3, zones=[*"abc"], round_trip=trips, partitions=8, read_lease=0.5) as ring:
        found = []
        for turn in range(25):
            ring[0].put(f"order {turn}", 1)
            began = ring.seconds
            ring[1].get("flag")
            found.append(ring.seconds - began)
        assert max(found[-15:]) < 0.01


def test_a_member_without_a_near_owner_borrows_from_a_far_one():
    with FarRing(0.15, {"zones": [*"abcd"]}) as far:
        assert any(far.member not in far.ring.owners(key) for key in KEYS)
        far.repeat(far.member.get, rounds=9)
        assert max(far.trips(far.member.get)) == 0
        assert max(far.trips(far.ring[0].put, 1)) <= 2
        assert not far.counters()["loan_pauses"]
