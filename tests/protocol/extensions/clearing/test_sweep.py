"""How the space of a cleared cache returns, and when its mark goes."""

from __future__ import annotations

import pytest

from dynamokv.api.large import heads
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Received
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.extensions.clearing.proposals import CLEAN_ROUNDS, ClearProposals
from dynamokv.protocol.extensions.clearing.sweep import ROWS_AT_ONCE
from dynamokv.protocol.extensions.eviction.removal import conditional_delete
from dynamokv.protocol.extensions.eviction.sampling import RowScanner, Sample
from dynamokv.protocol.extensions.eviction.use_times import UseTimes
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.records import evictable
from dynamokv.records.keys import atomic_name
from dynamokv.records.part_names import PARTS_BUCKET, part_names
from dynamokv.wire.messages import REPAIR, Replicate
from dynamokv.wire.messages.atomic import Prepare
from dynamokv.wire.messages.clears import Swept
from tests.protocol.extensions.clearing.cache_ring import PREFIX, SCAN, CacheRing, cleared_rows
from tests.protocol.extensions.paxos.requests import write
from tests.ring.records import ring_record

HEAD = heads.Head(bytes(16), 1, False, False, 1, bytes(16), True).content(heads.NONE)
PARTS = [atomic_name(PARTS_BUCKET.encode(), it.encode()) for it in part_names(bytes(16), 1)]


@pytest.mark.slow
def test_the_values_go_and_then_the_mark() -> None:
    ring = CacheRing(1, sweeps=True)
    member, names = ring.coordinator, [PREFIX + b"%d" % it for it in range(ROWS_AT_ONCE + 2)]
    for name in [*names, PREFIX[:1] + b"other"]:
        ring.ask(member, write(names=[name]))
    ring.clear(member)
    assert len(ring.ask(member, SCAN._replace(prefix=b"")).keys) == len(names) + 2
    ring.cluster.run_until(lambda: not member.state.ring.clears, 20)
    assert ring.listed(member) == 0


def test_a_delete_of_the_sweep_spares_a_later_value() -> None:
    ring = CacheRing(1)
    ring.ask(ring.coordinator, conditional_delete(ring.coordinator.state, ring.name, expected=0))
    assert ring.value(ring.coordinator)


@pytest.mark.slow
def test_the_mark_stays_until_an_absent_owner_has_lost_its_values() -> None:
    ring = CacheRing(sweeps=True)
    leader, other, absent = ring.owners
    machine = ring.cluster.kill(absent)
    ring.cluster.run(1)
    ring.clear(leader)
    ring.cluster.run(15)
    assert leader.state.ring.clears
    assert cleared_rows(leader) == cleared_rows(other) == 0
    back = ring.cluster.start(machine)
    ring.cluster.run_until(lambda: not leader.state.ring.clears, 90)
    assert b"value" not in (back.state.store.peek(back.state.ring.locate(ring.name)[0]) or b"")


def test_the_parts_of_a_large_entry_go_only_after_its_head() -> None:
    ring = CacheRing(1, sweeps=True)
    member, sweep = ring.coordinator, ring.coordinator.core.clearing._sweep
    coordinate = sweep._coordinate
    ring.ask(member, write(names=PARTS))
    ring.ask(member, write(HEAD))
    sweep._coordinate = lambda origin, it: coordinate(origin, it) if it.names == PARTS else []
    ring.clear(member)
    ring.cluster.run(1)
    assert ring.value(member, names=PARTS)
    sweep._coordinate = coordinate
    ring.cluster.run(4)
    assert not ring.value(member, names=PARTS)


def test_eviction_takes_cleared_values_and_no_live_one_beside_them() -> None:
    ring = CacheRing(1)
    member, state = ring.coordinator, ring.coordinator.state

    def sampled() -> Sample:
        sample = Sample(
            state.ring,
            state.store,
            state.clock,
            RowScanner(state.ring, state.reader, state.read_budget),
            UseTimes(state.clock, None, 64),
        )
        while not sample.is_complete:
            sample.step(sample.began)
        assert sample.select(1.0, with_small=True)
        return sample

    ring.ask(member, write(evictable.VALUE + bytes(1000), names=[PREFIX[:1] + b"other"]))
    ring.ask(member, write(evictable.VALUE))
    ring.ask(member, write(evictable.VALUE, names=PARTS))
    ring.ask(member, write(HEAD, names=[PREFIX + b"large"]))
    before = sampled()
    assert before.is_fresh(before.began)
    ring.clear(member)
    assert not before.is_fresh(before.began)
    assert {it.name for it in sampled().victims(spares=True)} == {ring.name, *PARTS}


@pytest.mark.slow
def test_a_copy_that_arrives_after_the_mark_has_gone_brings_nothing_back() -> None:
    ring = CacheRing(sweeps=True)
    state = ring.coordinator.state
    row = state.ring.locate(ring.name)[0]
    record = state.store.peek(row)
    ring.clear(ring.coordinator)
    ring.cluster.run_until(lambda: not any(it.state.ring.clears for it in ring.owners), 30)
    late = Replicate(0, state.ring.version, 0, [row], [record], REPAIR)
    for at, owner in enumerate(ring.owners):
        owner.feed(Received(ring.owners[at - 1].state.node_id, late))
    assert [ring.value(it) for it in ring.owners] == [b""] * 3


@pytest.mark.slow
def test_the_sweep_waits_for_its_deletes() -> None:
    ring = CacheRing(sweeps=True)
    held = [ring.hold(ring.coordinator, it, Prepare) for it in ring.owners]
    ring.clear(ring.coordinator)
    ring.cluster.run(1)
    assert max(len(it.messages) for it in held) == 1


def test_a_full_member_sweeps_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """It refused the writes that followed a clear for half a second."""
    ring = CacheRing(1, sweeps=True)
    health = ring.coordinator.state.health
    health.on_bound(Refusal("full", "no room"))
    monkeypatch.setattr(health, "on_bound", bool)  # the store itself has room
    ring.clear(ring.coordinator)
    ring.cluster.run(0.05)
    assert cleared_rows(ring.coordinator) == 0


def test_the_sweep_waits_for_the_background_rate() -> None:
    ring = CacheRing(1, sweeps=True)
    ring.coordinator.state.load.background_rate.turn = lambda *_: False
    ring.clear(ring.coordinator)
    ring.cluster.run(1)
    assert cleared_rows(ring.coordinator) == 1


def test_a_watched_key_does_not_wait_for_the_background_rate() -> None:
    ring = CacheRing(1, sweeps=True)
    state = ring.coordinator.state
    state.load.background_rate.turn = lambda *_: False
    state.store.watched[state.ring.locate(ring.name)[0]] = {}
    ring.clear(ring.coordinator)
    ring.cluster.run(0.05)
    assert cleared_rows(ring.coordinator) == 0


@pytest.mark.slow
def test_the_mark_stays_while_values_cannot_be_deleted_or_read() -> None:
    def damaged(*_: bytes) -> None:
        raise StorageError("damaged")

    for name, broken in (("_coordinate", lambda *_: []), ("scan_visible", damaged)):
        ring = CacheRing(1, sweeps=True)
        sweep = ring.coordinator.core.clearing._sweep
        setattr(sweep.state.reader if broken is damaged else sweep, name, broken)
        ring.clear(ring.coordinator)
        ring.cluster.run(15)
        assert ring.coordinator.state.ring.clears


@pytest.mark.slow
def test_no_report_is_sent_without_a_leader() -> None:
    other = CacheRing().owners[1]
    other.state.leader = lambda: None
    assert other.core.clearing._tell_leader(Swept(1, True)) == []


def test_marks_go_after_unbroken_rounds_of_all_owners_under_one_epoch() -> None:
    record = ring_record(3, partitions=1).cleared([(PREFIX, ())], ())
    owners = record.owners[0]
    ring = RingMap(owners[0])
    ring.set_topology(record)
    proposals = ClearProposals(ring, bool)

    def after(rounds, peers=owners, epoch=record.epoch, is_clean=True):
        for peer in peers * rounds:
            proposals.on_swept(peer, Swept(epoch, is_clean))
        return proposals.next_record(record)

    assert not after(CLEAN_ROUNDS, owners[:2])
    assert not after(CLEAN_ROUNDS, epoch=record.epoch - 1)
    assert not after(CLEAN_ROUNDS - 1)
    assert not after(1, is_clean=False)
    assert not after(CLEAN_ROUNDS - 1)
    assert after(1) == record.swept()
    assert not proposals.next_record(record.begun({0: owners[:2]}))
