"""``change_n`` and its plans on whole rings, by members and by clients."""

import asyncio
import logging

import pytest

import dynamokv
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.testing import Ring
from dynamokv.version import PREVIOUS_RELEASE

pytestmark = pytest.mark.slow

ROWS = {f"k{number}": number for number in range(30)}


def owner_counts(handle):
    return {len(owners) for owners in handle.ring()["owners"]}


def level_of(member):
    return member.session.process.state.ring.record.level


def test_n_is_raised_and_lowered_by_members_and_clients(caplog):
    caplog.set_level(logging.INFO, "dynamokv")
    with Ring(5, partitions=8) as ring:
        idle, member = ring.client(), ring[1]
        member.batch_put(ROWS).raise_for_errors()
        member.change_n(9)
        assert (member.status()["n"], owner_counts(member)) == (9, {5})
        idle.change_n(3)
        ring.advance(1)
        assert (member.status()["n"], owner_counts(member)) == (3, {3})
        assert idle.batch_get(ROWS) == ROWS
        epoch = member.status()["epoch"]
        idle.change_n(3)
        assert member.status()["epoch"] == epoch + 1
    assert "changed from 3 to 9" in caplog.text


def test_a_copy_that_would_make_a_zone_indispensable_is_left_out():
    with Ring(4, zones=["north", "south", "west", "north"], partitions=8) as ring:
        kv = ring.nodes_in("west")[0]
        (caveat,) = kv.plan(n=4)["caveats"]
        kv.change_n(4)
        assert "'north'" in caveat
        assert (kv.status()["advice"], owner_counts(kv)) == (caveat, {3})
        ring.cut_off("north")
        ring.advance(12)
        kv.batch_put(ROWS).raise_for_errors()
        ring.heal()
        ring.add(zone="south")
        kv.change_n(5)
        assert (kv.status()["advice"], owner_counts(kv)) == ("", {5})


def test_a_ring_of_seven_mends_itself_after_its_first_three_hosts_crash():
    with Ring(3, n=9, partitions=8, remove_after=10) as ring:
        hosts = [*ring, *(ring.add() for _ in range(4))]
        hosts[3].change_n(9)
        for host in hosts[:3]:
            ring.crash(host)
        ring.advance(60)
        assert ring.add().status()["away"] == {}


@pytest.mark.parametrize("n", [True, "6", 0, 10, 4.0, None])
def test_a_bad_n_is_refused(n):
    with Ring(1, partitions=8) as ring, pytest.raises(dynamokv.UsageError, match="1 to 9"):
        ring[0].change_n(n)


def test_a_raise_goes_on_after_its_timeout():
    with Ring(4, partitions=8) as ring:
        ring.crash(3)
        with pytest.raises(dynamokv.ChangeTimeout, match="n=4"):
            ring[0].change_n(4, timeout=15)
        ring.heal()
        ring.advance(30)
        assert owner_counts(ring[0]) == {4}


def test_a_change_of_n_leaves_the_way_back_open():
    with Ring(4, partitions=8, rollback_to=PREVIOUS_RELEASE) as ring:
        ring[0].change_n(4)
        assert owner_counts(ring[0]) == {4}
        assert level_of(ring[0]) == BASE_LEVEL


def test_a_raise_is_called_off_by_changing_n_back():
    async def scenario(ring):
        ring.crash(3)
        client = ring.client().asynchronous
        raising = asyncio.ensure_future(client.change_n(4))
        with pytest.raises(dynamokv.ChangeTimeout):
            await ring[0].asynchronous.change_n(4, timeout=3)
        ring[1].change_n(3)
        with pytest.raises(dynamokv.ChangeRefused, match="called off"):
            await raising

    with Ring(4, partitions=8) as ring:
        asyncio.run(scenario(ring))
        ring.heal()
        ring.advance(5)
        assert (ring[0].status()["n"], owner_counts(ring[0])) == (3, {3})


@pytest.mark.parametrize("notice_seconds", [0.01, 3])
def test_a_change_that_is_called_off_does_not_happen_later(notice_seconds):
    with Ring(5, partitions=8) as ring:
        first, second, *others = sorted(ring, key=lambda it: it.status()["node_id"])
        ring.partition([first], [second, *others])
        ring.advance(notice_seconds)
        with pytest.raises(dynamokv.ChangeTimeout):
            first.change_n(1, timeout=1)
        with pytest.raises(dynamokv.ChangeTimeout):
            first.change_n(3, timeout=1)
        second.change_n(3)
        ring.heal()
        ring.advance(20)
        assert {it.status()["n"] for it in (first, *others)} == {3}


def test_a_call_at_the_start_of_each_host_is_not_in_the_way_of_the_next_change():
    with Ring(5, partitions=8) as ring:
        for n, host in enumerate(ring, 3):
            for other in ring:
                other.change_n(max(3, n - 1))
            host.change_n(n)


def test_a_plan_is_what_the_change_then_moves():
    with Ring(4, zones=["a", "a", "b", "b"], partitions=16) as ring:
        assert ring[0].plan(n=4)["moving"] == ring.client().plan(n=2)["dropped"] == 16
        for handle in (ring[2], ring.client([3]), ring.client([0], zone="b")):
            assert handle.plan(joining=1)["assumes"]["zone"] == "b"
        assert ring[0].plan(joining=1, zone="c")["moving"] == 16
        plan = ring[0].plan(joining=1)
        newcomer = ring.add(zone="a")
        assert plan["copies"]["newcomer 1"] == newcomer.ring()["owned"][newcomer.node_id]
