"""A removal ends one version on all owners, and neither hides a newer one nor uncovers an older."""

from itertools import permutations

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.protocol.extensions.eviction.candidates import candidate_of
from dynamokv.protocol.extensions.eviction.removal import POLL_SECONDS, Remover
from dynamokv.protocol.membership.phase import Phase
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.records import record as records
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.types import Actor, Consistency
from dynamokv.wire import messages as m
from tests.protocol.extensions.eviction.caching import Cache
from tests.protocol.extensions.paxos import requests as atomic
from tests.support.records import record, value

both_kinds = pytest.mark.parametrize("is_atomic", [False, True])


def unbounded(**options):
    return Cache(bounds=(None,) * 3, **options)


def judged(cache, key="key"):
    return candidate_of(cache.row(key), cache.record(key))


def remove(cache, *victims):
    """Let the first member remove these. Returns how many records have changed."""
    member = cache.first
    remover, now = member.core.eviction._remover(), member.clock.monotonic

    def perform(step):
        member.do(lambda: member.executor.perform(step()))

    perform(lambda: remover.begin(victims, now()))
    while remover.victims:
        perform(lambda: remover.poll(now()))
        cache.run(POLL_SECONDS)
    return remover.changed


def heal(cache):
    cache.cluster.network.heal()
    cache.run(15.0)
    assert len({cache.record("key", member) for member in cache.members}) == 1


@both_kinds
def test_a_value_that_is_written_after_it_was_judged_stays(is_atomic):
    cache = unbounded(is_atomic=is_atomic)
    cache.put("key")
    victim = judged(cache)
    cache.put("key", 500, evict=False)
    assert remove(cache, victim) == 1
    assert cache.get("key") == cache.value("key", 500, evict=False)
    assert not cache.count("evicted")


@pytest.mark.slow
@both_kinds
def test_a_write_that_the_evicting_member_has_missed_stays(is_atomic):
    cache = unbounded(is_atomic=is_atomic)
    cache.put("key")
    victim = judged(cache)
    cache.cut_off(cache.first)
    cache.run(3.0)
    cache.put("key", 500, via=cache.members[1], evict=False)
    remove(cache, victim)
    heal(cache)
    assert cache.get("key") == cache.value("key", 500, evict=False)


@pytest.mark.slow
def test_an_older_sibling_that_the_evicting_member_has_missed_does_not_return():
    cache = unbounded(is_atomic=False)
    cache.cut_off(cache.members[2])
    cache.run(3.0)
    cache.put("key", 500, via=cache.members[2], level=Consistency.ONE)
    cache.put("key")
    assert remove(cache, judged(cache)) == 1
    heal(cache)
    assert cache.get("key") is None
    # The sibling still takes room, and can go too.
    assert remove(cache, judged(cache)) == 1
    assert not cache.holds("key")


@pytest.mark.slow
@both_kinds
def test_an_owner_that_has_missed_an_eviction_does_not_bring_the_value_back(is_atomic):
    """The value is older than the horizon, so its tombstone looked collectable at once."""
    cache = unbounded(is_atomic=is_atomic, tombstone_grace=1.0, partitions=1)
    cache.put("key"), cache.put("expiring", ttl_ms=1)
    cache.run(5.0)
    assert cache.record("expiring") is None
    cache.cut_off(cache.members[2])
    cache.run(3.0)
    assert remove(cache, judged(cache)) == 1
    cache.run(5.0)
    assert cache.record("key") is not None
    heal(cache)
    assert [cache.get("key", member) for member in cache.members] == [None] * 3
    cache.run(5.0)
    assert [cache.record("key", member) for member in cache.members] == [None] * 3


@pytest.mark.slow
def test_evictions_by_two_members_at_once_end_in_equal_records():
    cache = unbounded(is_atomic=False)
    cache.put("key")
    cache.cut_off(cache.first)
    cache.run(3.0)
    remove(cache, judged(cache))
    cache.first = cache.members[1]
    remove(cache, judged(cache))
    heal(cache)
    assert cache.get("key") is None


@pytest.mark.slow
@both_kinds
def test_a_touch_wins_against_the_freeing_of_an_expired_value(is_atomic):
    cache = unbounded(is_atomic=is_atomic)
    cache.put("key", evict=False, ttl_ms=5000)
    victim, name = judged(cache), cache.name("key")
    cache.cut_off(cache.first)
    cache.run(3.0)
    touch = m.Touch(0, 0, 5000, Consistency.QUORUM, 1_000_000, name)
    cache.ask(
        atomic.touch(names=[name], ttl_ms=1_000_000) if is_atomic else touch, cache.members[1]
    )
    cache.run(4.0)
    if is_atomic:
        heal(cache)
    remove(cache, victim)
    heal(cache)
    assert cache.get("key") == cache.value("key", evict=False)


def test_an_eviction_wins_against_a_touch():
    cache = unbounded(is_atomic=False)
    cache.put("key", ttl_ms=100_000)
    touched = records.extended(cache.record("key"), 0, 1 << 50)
    remove(cache, judged(cache))
    assert records.join_records(touched, cache.record("key")) == cache.record("key")


@pytest.mark.slow
def test_an_ordinary_value_is_freed_without_any_other_member():
    cache = unbounded(is_atomic=False)
    cache.put("key", evict=False, ttl_ms=1000)
    cache.cut_off(cache.first)
    cache.run(3.0)
    assert remove(cache, judged(cache)) == 1
    assert (cache.holds("key"), cache.count("expired_freed")) == (False, 1)


@pytest.mark.parametrize("why", ["not ready", "no disk", "in doubt"])
def test_a_member_that_may_not_write_removes_nothing(why):
    cache = unbounded(is_atomic=False)
    cache.put("key")
    state = cache.first.state
    if why == "in doubt":
        state.health.on_lost_writes(range(len(state.ring.owners)), DoubtCause.DAMAGE)
    cache.first.core.life.phase = Phase.JOINING if why == "not ready" else Phase.SERVING
    state.health.on_disk(takes_writes=why != "no disk")
    assert remove(cache, judged(cache)) == 0
    assert cache.holds("key")


def test_a_row_that_has_gone_meanwhile_is_no_eviction():
    cache = unbounded(is_atomic=False)
    cache.put("key")
    victim = judged(cache)
    cache.first.engine.apply([(victim.key, None)], sync=True)
    assert (remove(cache, victim), cache.count("evicted")) == (1, 0)


def test_an_eviction_makes_no_copy_that_hides_a_missed_write():
    """The other owners show no sibling beside a replaced version, so the tombstone looked current,
    and reads from the table of the evicting member missed an acknowledged write."""
    cache = unbounded(is_atomic=False, read_lease=1.0, lease_reads_min=1, partitions=1)
    first, name = cache.first, cache.name("key")
    cache.put("key")
    while not first.table.get(name):
        cache.get("key"), cache.run(0.01)
    receive = first.core.receive
    first.core.receive = lambda peer, it: [] if type(it) is m.Replicate else receive(peer, it)
    cache.put("key", 500, via=cache.members[1], evict=False)
    assert remove(cache, judged(cache)) == 1
    assert cache.get("key") == cache.value("key", 500, evict=False)


@pytest.mark.slow
@pytest.mark.parametrize("evict", [False, True])
def test_a_value_that_is_freed_while_others_collect_it_leaves_nothing(evict):
    """The other owners refused the tombstone as deleted, and its owner kept it for a later horizon.
    So their trees differed for ever, and nothing more was collected in that partition."""
    cache = unbounded(is_atomic=False, tombstone_grace=1.0, partitions=1)
    sweeper = cache.first.core.collector.sweeper
    step, sweeper.step = sweeper.step, lambda now: setattr(sweeper, "due", now + 0.1) or []
    cache.put("key", evict=evict, ttl_ms=1)
    cache.cluster.run_until(lambda: cache.record("key", cache.members[1]) is None, 30.0)
    assert remove(cache, judged(cache)) == 1
    sweeper.step = step
    cache.run(30.0)
    assert [cache.record("key", member) for member in cache.members] == [None] * 3


@pytest.mark.slow
def test_tombstones_are_collected_while_evictions_go_on():
    """An evicted version counted as new below the round's time, so each busy round failed."""
    cache = unbounded(is_atomic=False, tombstone_grace=1.0, partitions=1)
    cache.fill(range(250), 300)
    cache.cluster.network.latency.set(50 * MILLISECOND, 50 * MILLISECOND)
    for key in range(250):
        remove(cache, judged(cache, key))
        if cache.record(0) is None:
            return
    pytest.fail("nothing was collected")


def test_a_tombstone_wins_against_its_value_beside_a_concurrent_write():
    cache = unbounded(is_atomic=False)
    cache.put("key")
    beside = records.join_records(cache.record("key"), record(value(Actor(b"a" * 8), 1)))
    remove(cache, judged(cache))
    for one, other in permutations((beside, cache.record("key"))):
        assert records.live_values(records.join_records(one, other), 0) == [b"v"]


@pytest.mark.slow
def test_an_atomic_key_is_read_while_only_its_coordinator_has_yet_to_collect_it():
    """It proposed the tombstone again, and the read failed because the others refused that."""
    cache = unbounded(tombstone_grace=1.0, partitions=1)
    leader = cache.first.state.ring.owners[0][0]
    cache.first = next(it for it in cache.members if it.state.node_id == leader)
    cache.put("key")
    assert remove(cache, judged(cache)) == 1
    cache.first.core.collector.sweeper.begin = lambda partition: None
    cache.cluster.run_until(lambda: sum(not cache.record("key", it) for it in cache.members) == 2)
    assert cache.ask(cache.reading("key")._replace(again=True))[1:] == (False, 0, b"", 0)


@pytest.mark.slow
def test_atomic_victims_go_in_one_batch_for_each_coordinator(monkeypatch):
    cache, keys, requests = unbounded(), range(12), []
    cache.fill(keys)
    origin = Remover._origin
    monkeypatch.setattr(Remover, "_origin", lambda *given: requests.append(1) or origin(*given))
    assert remove(cache, *(judged(cache, key) for key in keys)) == len(keys)
    assert len(requests) == len(cache.members)


def test_a_value_of_which_only_the_head_can_be_read_stays(monkeypatch):
    """The member decoded an absent record in its place, which raised a ValueError in its core."""

    def damaged(key):
        if key == victim.key:
            raise CorruptionError("block 7 is damaged")
        return newest(key)

    cache = unbounded(is_atomic=False)
    cache.put("key")
    victim, before, reader = judged(cache), cache.record("key"), cache.first.state.reader
    newest = reader.newest
    monkeypatch.setattr(reader, "newest", damaged)
    monkeypatch.setattr(reader, "newest_head", newest)
    assert remove(cache, victim) == 0
    assert {cache.record("key", member) for member in cache.members} == {before}
    assert not cache.first.state.health.doubt.partitions
