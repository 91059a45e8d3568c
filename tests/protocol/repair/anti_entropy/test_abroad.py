"""Repair between regions: what was missed crosses once, and reaches all owners soon."""

import pytest

from dynamokv.merkle.messages import CompareRoot, CompareRoots
from dynamokv.protocol.base import effects as e
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.far_ring import FarRing, names
from tests.protocol.single_node import get_request

KEYS = names(120)
[KEY] = names(1)


def cut_ring(*sites, **settings):
    ring = FarRing("eu", *sites or ["us"], **settings)
    ring.network.cut_off("us")
    ring.cluster.run(3.0)
    return ring


def heal(ring, seconds):
    ring.forget_traffic()
    ring.network.heal()
    ring.converge(seconds)
    ring.cluster.run(4.0)


def hints_of(process):
    return sum(stats.keys for stats in process.state.hints.by_target.values())


def lag_of(process, region):
    return process.core.anti_entropy.lag_of(region)


def lose_messages(ring, is_lost):
    """Drop all messages with records for which ``is_lost(sender, receiver's id)``."""

    def rule(process, effect):
        has_value = type(effect) is e.Send and b"vvvv" in repr(effect.message).encode()
        return has_value and is_lost(process, effect.peer)

    ring.rules.append(rule)


@pytest.mark.slow
def test_a_write_in_a_cut_leaves_one_hint_and_crosses_once():
    ring = cut_ring()
    ring.put(ring["eu1"], KEYS)
    ring.put(ring["us2"], names(len(KEYS), b"other"))
    assert [hints_of(ring["eu1"]), hints_of(ring["us2"])] == [len(KEYS)] * 2
    heal(ring, 1.5)
    assert len(ring.rows(ring["us3"])) == 2 * len(KEYS)
    assert 1 < ring.copies_sent("eu", "us", len(KEYS)) < 1.2
    assert 1 < ring.copies_sent("us", "eu", len(KEYS)) < 1.2
    assert not any(map(hints_of, ring.members))


@pytest.mark.slow
def test_an_owner_that_is_down_in_a_reachable_region_gets_hints_of_its_own():
    ring = FarRing("eu", "us")
    for owner in ring.owners(KEY, "us")[1:]:
        ring.cluster.kill(owner)
    ring.cluster.run(1.0)
    ring.put(ring["eu1"], [KEY])
    assert hints_of(ring["eu1"]) == 2


@pytest.mark.slow
def test_comparisons_wait_for_the_hints_that_are_being_delivered():
    keys, ring = names(900), cut_ring(background_bytes_per_second=1_000_000)
    ring.put(ring["eu1"], keys)
    heal(ring, 12.0)
    assert ring.copies_sent("eu", "us", len(keys)) < 1.1


@pytest.mark.slow
def test_writes_beyond_the_hint_space_cross_once_too():
    ring = cut_ring(hint_bytes=500)
    ring.put(ring["eu1"], KEYS)
    ring.put(ring["us2"], names(len(KEYS), b"other"))
    assert hints_of(ring["eu1"]) < 10
    heal(ring, 7.0)
    assert len(ring.rows(ring["us3"])) == 2 * len(KEYS)
    assert ring.copies_sent("eu", "us", len(KEYS)) < 1.4
    assert ring.copies_sent("us", "eu", len(KEYS)) < 1.4


@pytest.mark.slow
def test_routine_comparisons_abroad_are_between_the_first_live_owners():
    ring = FarRing("eu", "us", partitions=1)
    ring.cluster.kill(ring.owners(KEY, "us")[0])
    ring.cluster.run(5.0)
    ring.forget_traffic()
    ring.cluster.run(61.0)
    pairs = {it[:2] for it in ring.seen if it[2] in (CompareRoot, CompareRoots)}
    here, there = (ring.owners(KEY, site)[0].name for site in ("eu", "us"))
    assert {(a, b) for a, b in pairs if a[:2] != b[:2]} == {(here, there), (there, here)}


@pytest.mark.slow
@pytest.mark.parametrize("reached", [0, 1])
def test_a_write_that_dies_with_its_relay_reaches_the_other_owners_soon(reached):
    ring = FarRing("eu", "us")
    relay, *others = ring.owners(KEY, "us")
    missing = {it.state.node_id for it in [relay, *others[reached:]]}
    lose_messages(ring, lambda _, peer: peer in missing)
    ring.put(ring["eu1"], [KEY])
    ring.cluster.run(0.5)
    assert not ring.rows(others[1])
    ring.rules.clear()
    ring.cluster.kill(relay)
    ring.cluster.run_until(lambda: all(map(ring.rows, others)), 5.0, every=0.1)


@pytest.mark.slow
def test_a_write_that_only_a_restarted_owner_has_reaches_the_other_region_soon():
    ring = FarRing("eu", "us")
    last = ring.owners(KEY, "eu")[-1]
    lose_messages(ring, lambda *_: True)
    ring.put(last, [KEY], level=Consistency.ONE)
    machine = ring.cluster.kill(last)
    ring.cluster.run(5.0)
    ring.rules.clear()
    ring.cluster.start(machine)
    ring.cluster.run_until(lambda: all(map(ring.rows, ring.members)), 9.0, every=0.1)


@pytest.mark.slow
def test_an_owner_that_returns_is_repaired_by_its_neighbours():
    ring = FarRing("eu", "us", hint_bytes=1)
    machine = ring.cluster.stop(ring["us1"])
    ring.cluster.run(1.0)
    ring.put(ring["eu1"], KEYS)
    ring.cluster.run(5.0)
    ring.cluster.start(machine)
    heal(ring, 5.0)
    assert len(ring.rows(ring["us1"])) == len(KEYS)
    assert ring.copies_sent("eu", "us", len(KEYS)) < 0.2


@pytest.mark.slow
def test_read_repair_at_local_quorum_stays_in_its_region():
    ring = FarRing("eu", "us")
    lose_messages(ring, lambda *_: True)
    ring.put(ring["eu1"], [KEY], level=Consistency.ONE)
    ring.rules.clear()
    ring.forget_traffic()
    ring.cluster.ask(ring["eu1"], get_request(KEY, level=Consistency.LOCAL_QUORUM))
    ring.cluster.run(0.2)
    assert ring.count(m.Replicate, "eu", "eu")
    assert not ring.count(m.Replicate, "eu", "us") + ring.count(m.Fetch, "eu", "us")


@pytest.mark.slow
@pytest.mark.parametrize("hint_bytes", [1 << 20, 500])
def test_the_lag_of_a_region_lasts_until_it_has_the_writes_also_after_a_restart(hint_bytes):
    ring = cut_ring(hint_bytes=hint_bytes)
    assert lag_of(ring["eu1"], "us") == 0
    ring.put(ring["eu1"], [KEY])
    ring.put(ring["eu1"], KEYS)
    ring.cluster.run(3.0)
    writer = ring.cluster.start(ring.cluster.kill(ring["eu1"]))
    ring.cluster.run(2.0)
    assert 5.0 <= lag_of(writer, "us") < 5.5
    assert lag_of(writer, "eu") == lag_of(writer, "nowhere") == 0
    ring.network.heal()
    ring.cluster.run_until(lambda: lag_of(writer, "us") == 0, 10.0, every=0.05)
    ring.converge(0.5)
