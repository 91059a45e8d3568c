"""Every mechanism does its work when all rows are cold, and none waits for the disk."""

from functools import partial
from random import Random

import pytest

from dynamokv.ports import WholeStore, WouldBlock
from dynamokv.protocol.base.effects import InstallTable
from dynamokv.protocol.base.read_budget import ReadBudget
from dynamokv.protocol.coordinator.get import RETRY_SECONDS
from dynamokv.protocol.extensions.paxos.partition_prepare import unused_key
from dynamokv.protocol.repair.hinted_handoff.delivery import serve_hint
from dynamokv.records.keys import name_of
from dynamokv.runtime.working_set import ranges
from dynamokv.testing import Ring
from dynamokv.wire.messages import Hint
from tests.protocol.cold import make_disks_cold
from tests.protocol.extensions.clearing import test_sweep as clearing
from tests.protocol.extensions.eviction import test_evictor as evictor
from tests.protocol.extensions.eviction import test_expiry_sweep as expiry
from tests.protocol.extensions.eviction import test_shedding as shedding
from tests.protocol.extensions.eviction.caching import Cache
from tests.protocol.repair.range_transfer import test_catch_up as catch_up
from tests.protocol.repair.range_transfer import test_handoff as handoff
from tests.protocol.repair.range_transfer import test_streams as streams
from tests.protocol.repair.tombstone_gc import test_busy_round as busy_round
from tests.protocol.repair.tombstone_gc import test_resync as resync
from tests.support.records import record, value

pytestmark = pytest.mark.slow

ITEMS = {f"key {it:02}": Random(it).randbytes(5000 if it % 4 else 10) for it in range(24)}

SCENARIOS = {
    "clear": clearing.test_the_parts_of_a_large_entry_go_only_after_its_head,
    "expiry": partial(expiry.test_expired_values_are_freed_after_the_grace_period, False),
    "shedding": partial(shedding.test_only_large_cache_entries_of_orphans_are_shed, True, 1),
    "catch-up": catch_up.test_writes_during_a_stream_arrive_without_a_listing_of_keys,
    "stream": partial(
        streams.test_a_restarted_receiver_continues_behind_its_last_row, "kill", InstallTable
    ),
}


@pytest.fixture
def ring(monkeypatch):
    make_disks_cold(monkeypatch)
    monkeypatch.setattr(ranges, "SCAN_ROWS", 2)
    monkeypatch.setattr(ranges, "WALK_ROWS", 2)
    with Ring(3, partitions=4, tombstone_grace=1) as ring:
        ring.nodes[0].batch_put(ITEMS, consistency="ALL").raise_for_errors()
        yield ring


def miss(*_):
    raise WouldBlock


def state_and_row(ring):
    state = ring.nodes[0].session.process.state
    state.reader.working_set.expire()
    return state, state.ring.locate(name_of(b"", b"key 01"))[0]


def own_copy(node, keys=ITEMS):
    return {key: it for key in keys if (it := node.get(key, consistency="ONE")) is not None}


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_scenario_ends_as_it_does_in_memory(name, monkeypatch):
    make_disks_cold(monkeypatch)
    SCENARIOS[name]()


def test_listings_and_ranges_have_each_key_once(ring):
    kv = ring.nodes[1]
    assert sorted(kv.keys()) == [*ITEMS]
    items = kv.bucket("b").ordered("p")
    items.batch_put(ITEMS).raise_for_errors()
    assert [*items.items()] == [*ITEMS.items()]
    assert [*items.keys(reverse=True)] == [*ITEMS][::-1]


def test_a_watch_begins_with_the_stored_value(ring):
    ring.advance(3)
    for process in (it.session.process for it in ring.nodes):
        process.machine.read_hang.begin()
        process.later(100_000_000, process.machine.read_hang.end)
    with ring.nodes[1].watch("key 01") as watch:
        assert next(iter(watch)).value == ITEMS["key 01"]


def test_a_leased_read_waits_for_a_cold_row_and_other_uses_go_without_it(ring):
    state, key = state_and_row(ring)
    assert state.leases.copies.durable(key) is None
    with pytest.raises(WouldBlock):
        state.reader.working_set.attempt(partial(state.leases.copies._visible, key, waits=True))


def test_a_merge_with_a_sibling_needs_the_whole_record(ring):
    ring.nodes[0].close()
    ring.restart(ring.nodes[0])  # which moves the rows into a table
    state, key = state_and_row(ring)
    sibling = record(value(b"stranger", 1))
    state.reader.working_set.pinned = lambda: [key]
    for _ in ("head", "value"):
        assert not state.store.can_merge(key, sibling)
        ring.advance(0.001)
    assert state.store.can_merge(key, sibling)
    assert ITEMS["key 01"] in state.store.merge(key, sibling)


def test_a_get_that_begins_again_waits_for_its_row(ring):
    process = ring.nodes[0].session.process
    ring.advance(3)
    state_and_row(ring)
    process.state.health.on_grace(begins=True)
    process.later(1_000_000, partial(process.state.health.on_grace, begins=False))
    began = ring.seconds
    assert ring.nodes[0].get("key 01", consistency="ONE") == ITEMS["key 01"]
    assert ring.seconds - began > 1.5 * RETRY_SECONDS


def test_a_cold_hint_is_never_overwritten(ring):
    ring.advance(1)
    (state, key), away = state_and_row(ring), ring.nodes[2].session.process.state.node_id
    assert state.hints.is_empty
    ring.crash(ring.nodes[2])
    ring.advance(3)
    ring.nodes[0].put("key 01", 1)
    ring.advance(4)
    assert not state.hints.is_empty
    later = [record(value(b"stranger", 1))]
    assert state.hints.add_data(away, [key], later) is None
    with pytest.raises(AssertionError, match="could block"):
        state.hints.add_data(away, [key], later, bounded=False)


def test_hints_of_a_departing_member_are_taken_over(ring):
    """The first hint of a partition ended the proof that the second had no earlier one."""
    ring.advance(1)
    state, key = state_and_row(ring)
    sender = ring.nodes[2].session.process.state.node_id
    state.ring.departing = {sender}
    keys = [key, key + b"'"]
    hints = Hint(7, state.ring.epoch, 5000, sender, keys, [record(value(b"stranger", 1))] * 2)
    attempt = partial(state.reader.working_set.attempt, serve_hint, state, sender, hints)
    state.reader.working_set.has(keys)
    ring.advance(0.01)
    with pytest.raises(WouldBlock):
        attempt()
    ring.advance(0.01)
    [write] = attempt()
    assert len(write.rows) == 3 * len(keys)


def test_a_handoff_sends_a_cold_row_later(monkeypatch):
    former = handoff.copied_in_the_move(written=(handoff.LATE,))
    former.learn(handoff.SETTLED)
    with monkeypatch.context() as patch:
        patch.setattr(former.state.reader, "visible", miss)
        assert not former.pages()
    assert former.pages()[handoff.NEW].keys == [handoff.LATE]


def test_a_full_cache_evicts(monkeypatch):
    make_disks_cold(monkeypatch)
    cache = Cache(is_atomic=False)
    for key in range(evictor.FITTING + 5):
        cache.put(key)
    assert cache.count("evicted")
    assert cache.share() < 1


def test_partitions_are_prepared_ahead(ring):
    core = ring.nodes[0].session.process.core
    updater, process = core.atomic.updater, ring.nodes[0].session.process
    process.do(lambda: process.executor.perform(updater._lookahead.begin()))
    ring.advance(1)
    led = next(p for p, it in enumerate(core.state.ring.owners) if it[0] == core.state.node_id)
    assert updater.partitions.is_complete(unused_key(led), core.state.proposer.ballot(led))


def test_a_sloppy_put_renews_cold_hints(ring):
    for away in ring.nodes[1:]:
        ring.crash(away)
    for number in range(2):
        ring.advance(4)
        ring.nodes[0].put("key 01", number, consistency="ANY")
    counters = ring.nodes[0].session.process.state.counters
    assert (counters["hints_owed"], counters["hints_dropped"]) == (4, 0)


def test_hints_and_repair_reach_a_member_that_was_away(ring):
    first, _, away = ring.nodes
    ring.crash(away)
    ring.advance(3)
    changed = {key: value[::-1] for key, value in ITEMS.items()}
    for _ in range(2):
        first.batch_put(changed).raise_for_errors()
    ring.advance(3)
    ring.heal()
    ring.advance(5)
    assert own_copy(away) == changed
    assert first.session.process.state.counters["hints_delivered"] == len(ITEMS)


def test_members_join_and_leave_and_tombstones_go(ring):
    first, second, _ = ring.nodes
    newcomer = ring.add()
    first.leave()
    assert own_copy(newcomer) == ITEMS
    second.batch_delete([*ITEMS]).raise_for_errors()
    ring.advance(40)
    assert newcomer.session.process.state.counters["collected"] == len(ITEMS)


def test_a_resync_repeats_a_cold_page(monkeypatch):
    council = resync.Restored()
    council.restored.hold(resync.DELETED)
    with monkeypatch.context() as patch:
        patch.setattr(ReadBudget, "page", miss)
        council.meet()
    assert council.restored.held() == resync.DELETED
    council.wait(0.02)
    council.meet()
    assert council.restored.held() is None


def test_a_busy_round_collects_nothing_without_its_rows(monkeypatch):
    monkeypatch.setattr(WholeStore, "has", lambda *_, heads=False: not heads)
    with pytest.raises(AssertionError):
        busy_round.test_a_tombstone_goes_beside_a_key_that_is_never_equal(3)


def test_a_count_of_hints_goes_on_after_a_cold_row(ring):
    ring.crash(ring.nodes[2])
    ring.advance(3)
    ring.nodes[0].put("key 01", 1)
    ring.advance(4)
    state, _ = state_and_row(ring)
    hints, owners = state.hints, state.ring.owners
    total = hints.total
    hints.recount()
    hints.count(owners)
    assert hints.is_cold
    assert not hints.counted
    assert not hints.is_empty
    ring.advance(3)
    assert hints.counted
    assert hints.total == total > 0
