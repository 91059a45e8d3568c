"""The promises under "Expiry", for every kind of key, through the public API."""

from __future__ import annotations

from functools import partial

import pytest

from dynamokv import backup
from dynamokv.api.transactions.commit import Commit
from dynamokv.testing import Ring
from dynamokv.testing.simulation.schedule import SECOND
from tests.promises.kinds import KINDS, Counter, Everything, Indexed, Ordinary

pytestmark = pytest.mark.slow

TTL = 10
CALLS_SECONDS = 0.5
"""For one round of reads by all callers."""


def advance_to(ring, seconds):
    ring.advance(seconds - ring.seconds)


def set_clocks(ring, seconds):
    """The first member's clock is ahead of the others by this much."""
    ring[0].session.machine.clock.jump(round(seconds * 1000))


def with_local_copies(kv):
    return Ordinary(kv, max_stale=60)


@pytest.mark.parametrize("kind", [*KINDS, with_local_copies])
@pytest.mark.parametrize("skew", [0, 1, -1])
def test_every_reader_sees_a_value_until_its_ttl_and_no_longer(kind, skew):
    """The key is read all the time, so that leases, loans and local copies answer."""
    with Ring(4, partitions=8, read_lease=0.5) as ring:
        kind(ring[0]).create()
        set_clocks(ring, skew)
        readers = [kind(it) for it in (*ring, ring.client())]
        began = ring.seconds
        readers[0].write("key", 1, TTL)
        ended = ring.seconds
        last_sure = began + TTL - abs(skew) - CALLS_SECONDS
        for seconds in (-2, -1.5, -1, -0.5, 0):
            advance_to(ring, last_sure + seconds)
            assert [it.read("key") for it in readers] == [1] * len(readers)
        assert readers[1].is_listed("key")
        advance_to(ring, ended + TTL + abs(skew) + 0.01)
        assert [it.read("key") for it in readers] == [None] * len(readers)
        assert not any(it.is_listed("key") for it in readers)


@pytest.mark.parametrize("seconds_away", [TTL + 1, 150], ids=["briefly", "beyond the grace"])
def test_an_expiry_uncovers_no_older_value(seconds_away):
    """One owner has only the older value, which never expires."""
    kinds = tuple(it for it in KINDS if it is not Counter)  # An increment replaces nothing.
    with Ring(3, partitions=8) as ring:
        keys = Everything(ring[0], kinds).create()
        keys.write("key", 1)
        ring.advance(1)
        ring.crash(2)
        ring.advance(2)
        keys.write("key", 2, TTL)
        ring.advance(seconds_away)
        ring.restart(2)
        for seconds in (0.001, 150):
            ring.advance(seconds)
            for member in reversed(ring.nodes):
                Everything(member, kinds).expect("key", None)


def restart_all(ring, _):
    for member in ring:
        ring.crash(member)
    ring.advance(5)
    ring.heal()


def replace_all(ring, _):
    for member in ring.nodes:
        ring.add()
        member.leave()


def restore(ring, folder):
    backup.create(ring[0], folder)
    Everything(ring[0]).delete("key")
    ring.advance(5)
    backup.restore(ring[0], folder)


@pytest.mark.parametrize("event", [restart_all, replace_all, restore])
def test_restarts_moves_and_restores_keep_the_time_of_an_expiry(event, tmp_path):
    ttl = 60
    with Ring(3, partitions=8) as ring:
        keys, began = Everything(ring[0]).create(), ring.seconds
        keys.write("key", 1, ttl)
        ended = ring.seconds
        event(ring, tmp_path)
        advance_to(ring, began + ttl - CALLS_SECONDS)
        Everything(ring[1]).expect("key", 1)
        advance_to(ring, ended + ttl + 0.01)
        Everything(ring[1]).expect("key", None)


@pytest.mark.parametrize("skew", [4.9, -4.9])
def test_an_index_has_an_item_for_as_long_as_it_lives(skew):
    """Items and their entries have different first owners, whose clocks differ."""
    names, looks = [f"user {it}" for it in range(12)], 0
    with Ring(6, partitions=8) as ring:
        Indexed(ring[0]).create()
        for member in [*ring][::2]:
            member.session.machine.clock.jump(round(skew * 1000))
        callers = [Indexed(it) for it in [*ring][:3]]
        for number, name in enumerate(names):
            callers[number % 3].write(name, 1, TTL)
        for _ in range(TTL + 6):
            ring.advance(0.7)
            for caller in callers:
                for name in names:
                    if caller.read(name) is None:
                        assert name not in caller.bucket, "a query overlooks a live item"
                    else:
                        looks += 1
        assert looks > 3 * len(names)


class IndexedWithALongName(Indexed):
    """Its items sort behind their entries."""


@pytest.mark.parametrize("late_team", range(2))
@pytest.mark.parametrize("items", [1, 4])
def test_an_index_has_an_item_whose_commit_was_slow(items, late_team, monkeypatch):
    """Each ``ttl`` began when its key was held. So an item that was held eight seconds after its
    entry outlived it: queries missed the item, and another one could take its unique value."""
    with Ring(6, partitions=8) as ring:
        users, run, due = IndexedWithALongName(ring.client()), Commit.run, []
        users.create()
        users.write("first", 1, 1)  # From now on, the client knows of the index.
        team = sorted({tuple(sorted(it)) for it in ring[0].ring()["owners"]})[late_team]

        def pause_and_run(commit, **options):
            while due:
                ring.pause(member := due.pop())
                resume = partial(ring.cluster.resume, member.session.process)
                ring.cluster.schedule.after(8 * SECOND, resume)
            return run(commit, **options)

        def write(tx, names):
            for name in names:
                tx[users.bucket].put(name, {"name": name, "number": 1}, ttl=TTL)

        monkeypatch.setattr(Commit, "run", pause_and_run)
        for first in range(0, 4, items):
            due += [it for it in ring if it.node_id in team]
            users.kv.transact(write, [f"user {first + it}" for it in range(items)], timeout=30)
            assert not due
            live = [*users.bucket.keys()]
            assert live
            while live:
                assert not [it for it in live if not users.read(it) and it in users.bucket]
                ring.advance(1)
                live = [*users.bucket.keys()]
