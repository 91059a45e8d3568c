"""The promises under "Failures that a ring survives", for every kind of key."""

from __future__ import annotations

from itertools import combinations, permutations, product

import pytest

from dynamokv import Unavailable
from dynamokv.testing import Ring
from tests.promises.kinds import WITH_LEVELS, Atomic, Everything, Ordered

pytestmark = pytest.mark.slow

NOTICE_SECONDS = 2


def serves_without(ring, down, number):
    """Each kind keeps its last value and takes the next, and so does a key of each partition."""
    for member in down:
        ring.crash(member)
    ring.advance(NOTICE_SECONDS)
    first, *_, last = (it for it in ring if it not in down)
    Everything(first).expect("key", number - 1 or None)
    Everything(first).write("key", number)
    Everything(last).expect("key", number)
    values = dict.fromkeys(map(str, range(50)), number)
    first.atomic("many").batch_put(values).raise_for_errors()
    assert dict(last.atomic("many").items()) == values
    ring.heal()


def test_five_copies_survive_any_two_crashes():
    with Ring(5, n=5, partitions=8) as ring:
        Everything(ring[0]).create()
        for number, down in enumerate(combinations(ring, 2), 1):
            serves_without(ring, down, number)


def test_six_members_survive_a_crash_in_each_team():
    with Ring(6, partitions=8) as ring:
        Everything(ring[0]).create()
        teams = {tuple(sorted(it)) for it in ring[0].ring()["owners"]}
        assert len(teams) == 2
        members = {it.node_id: it for it in ring}
        for number, down in enumerate(product(*sorted(teams)), 1):
            serves_without(ring, [members[it] for it in down], number)


@pytest.mark.parametrize("level", ["ONE", "ANY"])
@pytest.mark.parametrize("survivor", range(3))
def test_the_last_of_three_serves_all_but_atomic_keys(level, survivor):
    with Ring(3, partitions=8) as ring:
        last = ring[survivor]
        for key in ("changed", "deleted"):
            Everything(last, WITH_LEVELS, consistency="ALL").write(key, 1)
        for member in ring:
            if member is not last:
                ring.crash(member)
        ring.advance(NOTICE_SECONDS)
        keys = Everything(last, WITH_LEVELS, consistency=level)
        keys.expect("changed", 1)
        keys.write("changed", 2)
        keys.write("new", 1)
        keys.delete("deleted")
        expected = {"changed": 2, "new": 1, "deleted": None}
        for key, number in expected.items():
            keys.expect(key, number)
        assert [*Ordered(last, consistency=level).bucket.keys()] == ["changed", "new"]
        with pytest.raises(Unavailable):
            Atomic(last).read("changed")
        ring.heal()
        ring.advance(5)
        for member, (key, number) in product(ring, expected.items()):
            Everything(member, WITH_LEVELS, consistency="ONE").expect(key, number)


def test_a_stopped_ring_starts_in_any_order():
    with Ring(3, partitions=8) as ring:
        Everything(ring[0]).create()
        for number, (first, second, third) in enumerate(permutations(ring), 1):
            Everything(third).write("key", number)
            for member in ring:
                member.close()
            first.session.start()
            ring.advance(5)
            ring.restart(second)
            Everything(first).expect("key", number)
            ring.restart(third)


@pytest.mark.parametrize("fault", [Ring.crash, Ring.pause, lambda ring, it: ring.partition([it])])
@pytest.mark.parametrize("victim", range(3))
def test_every_kind_of_call_works_without_one_of_three(victim, fault):
    """The member that fails holds read leases."""
    with Ring(3, partitions=8, read_lease=0.5) as ring:
        kv = ring[victim - 1]
        keys = Everything(kv).create()
        keys.write("key", 1)
        for _ in range(5):
            Everything(ring[victim]).expect("key", 1)
        fault(ring, victim)
        ring.advance(NOTICE_SECONDS)
        keys.write("key", 2)
        keys.expect("key", 2)
        with kv.lock("job") as lock, kv.watch("flag") as watch, kv.subscribe("news") as news:
            assert not watch.get().exists
            kv.put("flag", 1), kv.publish("news", 2)
            assert (lock.held, watch.get(timeout=5).value, news.get(timeout=5).value) == (1, 1, 2)
        for kind in keys.kinds:
            assert kind.is_listed("key")
            kind.bucket.clear()
        keys.expect("key", None)
