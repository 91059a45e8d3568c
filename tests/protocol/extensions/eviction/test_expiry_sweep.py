"""Expired values are freed while a member is away, although no bound is near."""

from itertools import chain, repeat
from unittest.mock import DEFAULT, Mock

import pytest

from dynamokv import limits
from dynamokv.errors import CorruptionError
from dynamokv.ports import WouldBlock
from dynamokv.protocol.extensions.eviction.removal import Remover
from dynamokv.protocol.replica import trees
from dynamokv.protocol.replica.expiry_index import UNKNOWN_ROWS
from tests.protocol.extensions.eviction.caching import Cache

GRACE = 15.0


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("is_atomic", [False, True])
def test_expired_values_are_freed_after_the_grace_period(is_atomic):
    cache = Cache(is_atomic=is_atomic, bounds=(None,) * 3, tombstone_grace=GRACE)
    cache.fill(range(12), evict=False, ttl_ms=1000)
    cache.put("small", 100, ttl_ms=1000), cache.put("lasting")
    cache.put("later", evict=False, ttl_ms=1_000_000)
    machine = cache.cluster.kill(cache.members[2])
    cache.run(GRACE)
    assert len(cache.kept(range(12))) == 12
    cache.run(limits.COLLECT_SECONDS)
    for member in cache.members[:2]:
        keys = [*range(12), "small", "lasting", "later"]
        assert cache.kept(keys, member) == ["small", "lasting", "later"]
    assert cache.count("expired_freed") == 12
    returned = cache.cluster.start(machine)
    cache.run(GRACE + 3 * limits.COLLECT_SECONDS)
    assert [cache.record(key, returned) for key in range(12)] == [None] * 12


@pytest.mark.slow
def test_the_sweep_gives_way_to_other_work():
    cache = Cache(bounds=(None,) * 3, tombstone_grace=1.0)
    cache.cluster.kill(cache.members[2])
    cache.fill(range(6), ttl_ms=1000)
    for member in cache.members[:2]:
        rate = member.state.load.background_rate
        rate.turn, rate.pause = lambda *_: False, lambda _: 1.0
    cache.run(2 * limits.COLLECT_SECONDS)
    assert len(cache.kept(range(6))) == 6


def away(monkeypatch, room):
    """A ring without one member, whose expiry indexes have this room, and some expiring values."""
    monkeypatch.setattr(trees, "MEMBER_BYTES", room)
    monkeypatch.setattr(limits, "COLLECT_STEP_ROWS", 2)
    cache = Cache(is_atomic=False, bounds=(None,) * 3, tombstone_grace=1.0, partitions=1)
    cache.fill(range(6), evict=False, ttl_ms=1000)
    cache.put("lasting")
    owners = cache.first.state.ring.owners[0]
    cache.members.sort(key=lambda member: owners.index(member.state.node_id))
    cache.first = cache.members[0]
    cache.cluster.kill(cache.members[2])
    return cache


@pytest.mark.slow
def test_values_that_the_index_has_no_room_for_are_freed_too(monkeypatch):
    """Also if the first rows are cold."""
    cache = away(monkeypatch, room=0)
    reader = cache.first.state.reader
    reader.scan = Mock(wraps=reader.scan, side_effect=chain([WouldBlock], repeat(DEFAULT)))
    cache.run(limits.COLLECT_SECONDS + 2)
    assert cache.kept([*range(6), "lasting"]) == ["lasting"]
    assert cache.first.state.task_status["freeing"]["cold"] == 1


@pytest.mark.slow
def test_a_removal_that_fails_is_repeated_by_the_next_sweep(monkeypatch):
    cache = away(monkeypatch, room=10_000)
    with monkeypatch.context() as patch:
        patch.setattr(Remover, "_free", lambda *_: [])
        cache.run(limits.COLLECT_SECONDS + 2)
    assert len(cache.kept(range(6))) == 6
    cache.run(limits.COLLECT_SECONDS + 2)
    assert cache.kept(range(6)) == []


@pytest.mark.slow
def test_a_partition_that_cannot_be_read_is_left_to_repair(monkeypatch):
    def damaged(key):
        raise CorruptionError("block 7 is damaged")

    cache = away(monkeypatch, room=10_000)
    reader, newest = cache.first.state.reader, cache.first.state.reader.newest
    reader.newest = lambda key: damaged(key) if key == cache.row(3) else newest(key)
    cache.cluster.run_until(lambda: cache.count("damaged_reads"), limits.COLLECT_SECONDS + 2)
    reader.newest = newest
    cache.run(2 * limits.COLLECT_SECONDS)
    assert cache.kept(range(6)) == []


@pytest.mark.slow
def test_a_row_that_is_listed_and_in_a_span_is_freed_once(monkeypatch):
    """The batch named its key twice, so the other owner dropped it as malformed."""
    cache = away(monkeypatch, room=10_000)
    monkeypatch.setattr(limits, "COLLECT_STEP_ROWS", 100)
    cache.first.state.trees.expiry_index(0).cover(UNKNOWN_ROWS)
    cache.run(limits.COLLECT_SECONDS + 2)
    assert cache.kept(range(6), cache.members[1]) == []
    assert cache.count("expired_freed") == 6
