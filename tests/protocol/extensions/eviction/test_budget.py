"""A member whose disk others have filled evicts only if the writes need it."""

import pytest

from dynamokv.protocol.extensions.eviction import budget
from dynamokv.protocol.membership.failure_detector.reachability import FULL_SECONDS
from dynamokv.wire.messages.vitals import CacheRoom
from tests.protocol.extensions.eviction.caching import BYTES_MAX, FITTING, Cache

PAGES = range(20)
LITTLE = BYTES_MAX // 5


def filled(members=3, pages=PAGES, **options):
    cache = Cache(bounds=(BYTES_MAX,) * members, other_bytes=0, partitions=8, **options)
    cache.fill(pages)
    return cache


def leave_room(member, limit_bytes):
    member.machine.other_bytes = 2 * (BYTES_MAX - limit_bytes)
    member.bounded.measure()


def passed_over(cache):
    return [it for it in cache.members if it.core.eviction.status()["passed_over"]]


@pytest.mark.slow
@pytest.mark.parametrize("is_atomic", [False, True])
def test_one_full_member_is_passed_over_and_recovers(is_atomic):
    """It evicted the whole ring's cache, to make room on its own disk."""
    cache = filled(is_atomic=is_atomic)
    full, actor = cache.first, cache.first.state.dots.actor
    leave_room(full, LITTLE)
    cache.put("at once")
    cache.run(3.0)
    assert (passed_over(cache), full.state.health.writable) == ([full], False)
    for number, member in enumerate(cache.members):
        cache.put(f"new {number}", via=member)
        assert cache.get(f"new {number}", via=full)
        assert full.state.node_id not in {
            member.state.proposer.coordinator_of(cache.name(it)) for it in PAGES
        }
    assert cache.count("evicted") == cache.count("waited_for_room") == 0
    leave_room(full, BYTES_MAX)
    cache.run(FULL_SECONDS + 3)
    assert (passed_over(cache), full.state.peers.full, full.state.dots.actor) == ([], set(), actor)
    cache.put("later")
    assert cache.holds("later")


@pytest.mark.slow
def test_a_log_that_grows_slowly_takes_only_a_part_of_the_cache():
    cache = filled()
    for limit_bytes in range(BYTES_MAX // 2, LITTLE // 2, -BYTES_MAX // 50):
        leave_room(cache.first, limit_bytes)
        cache.run(0.5)
    assert 0.7 * len(PAGES) <= len(cache.kept(PAGES, at=cache.members[1])) < len(PAGES)


@pytest.mark.sampled
@pytest.mark.parametrize(("members", "crowded"), [(1, 1), (2, 1), (3, 2), (3, 3)])
def test_members_evict_if_no_majority_has_room(members, crowded):
    cache = filled(members)
    for member in cache.members[:crowded]:
        leave_room(member, LITTLE)
    cache.run(5.0)
    assert passed_over(cache) == []
    cache.fill(range(100, 110))
    assert cache.get(109)


@pytest.mark.slow
def test_a_smaller_disk_that_nobody_else_uses_decides_for_all():
    cache = Cache(bounds=(LITTLE, BYTES_MAX, BYTES_MAX), other_bytes=0, partitions=8)
    cache.fill(range(FITTING // 2))
    assert cache.share() < 1


@pytest.mark.slow
def test_the_restart_of_a_second_member_evicts_nothing():
    cache = filled()
    leave_room(cache.first, LITTLE)
    machine = cache.cluster.stop(cache.members[1])
    cache.run(3.0)
    assert passed_over(cache) == [cache.first]
    cache.cluster.start(machine)
    cache.run(2.0)
    assert all(cache.get(key) for key in PAGES)


def test_a_member_whose_disk_refuses_writes_abstains_also_without_a_majority():
    cache = filled(2)
    leave_room(cache.first, LITTLE)
    seen = cache.first.core.eviction._budget
    assert seen.used_share > 1
    cache.first.state.health.on_disk(takes_writes=False)
    assert seen.used_share == 0


@pytest.mark.slow
def test_a_write_stops_waiting_when_its_member_is_passed_over():
    """It woke the evictor, which had nothing to do, in an endless loop."""
    cache = filled()
    eviction, now = cache.first.core.eviction, cache.first.clock.monotonic()
    leave_room(cache.first, int(cache.first.bounded.data_bytes))
    [deferred] = cache.first.core.request(1 << 40, cache.writing("waits"))
    assert not deferred.wait.may_go()
    leave_room(cache.first, LITTLE)
    eviction.tick(now)
    assert deferred.wait.may_go()
    assert eviction.due > now


def test_a_bound_that_is_not_repeated_is_forgotten():
    cache = filled(pages=())
    leave_room(cache.first, LITTLE)
    seen = cache.first.core.eviction._budget
    seen.on_room(cache.members[1].state.node_id, CacheRoom(1))
    assert not seen.abstains
    seen.upkeep(cache.first.clock.monotonic() + budget.HEARD_SECONDS + 1)
    assert seen.abstains


def test_a_setting_is_the_bound_and_a_member_without_any_shows_none():
    bounded, free = Cache(bounds=(BYTES_MAX, None), partitions=8).members
    assert free.core.receive(bounded.state.node_id, CacheRoom(1)) == []
    assert free.core.eviction.status() == {"eviction_bound": None, "passed_over": False}
    assert bounded.core.eviction.status() == {"eviction_bound": BYTES_MAX, "passed_over": False}


@pytest.mark.slow
@pytest.mark.unmeasured
def test_one_full_member_of_six_stays_in_the_ring_also_after_a_restart():
    cache = filled(6, remove_after=5.0)
    leave_room(cache.members[5], 1000)
    cache.run(2.0)
    cache.members[5] = cache.cluster.start(cache.cluster.stop(cache.members[5]))
    cache.run(15.0)
    assert (passed_over(cache), len(cache.first.state.ring.member_ids)) == (cache.members[5:], 6)
    assert all(cache.get(key, via=cache.members[5]) for key in PAGES)
