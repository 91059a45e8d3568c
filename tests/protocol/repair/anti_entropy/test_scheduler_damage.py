"""Owners that cannot read all of a partition, and get back what they cannot read."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from dynamokv import limits
from dynamokv.errors import CorruptionError
from dynamokv.merkle.messages import CompareLeaves, CompareRoot, DamagedCopy, Differing
from dynamokv.merkle.tree import FAN_OUT
from dynamokv.ports import Range
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.anti_entropy.exchange import ExchangeSession
from dynamokv.protocol.replica.damage import UNREADABLE
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.protocol.replica.horizons import KeptOut
from dynamokv.protocol.replica.store import ClockDrift
from dynamokv.records.keys import partition_of, partition_range
from dynamokv.wire import messages as m
from tests.protocol.fakes import Store
from tests.protocol.repair.anti_entropy.pair import Pair, Side, row, some
from tests.protocol.single_node import SingleNode, of, sent


def ranges(*keys: bytes) -> list[Range]:
    """One for each of these keys."""
    return [(key, key + b"\0") for key in keys]


class Rotten(Store):
    """A store with rotten rows: one can be read again when it was written anew, but no range with
    it before that is mended."""

    def __init__(self) -> None:
        super().__init__()
        self.rot: set[bytes] = set()
        self.quarantined = lambda: ranges(*sorted(self.rot))
        self.visible = self._read

    def _read(self, key: bytes) -> bytes | None:
        if key in self.rot and key not in self.rows:
            raise CorruptionError("block 7 is damaged")
        return self.disk.get(key)

    def newest(self, key: bytes) -> bytes | None:
        return super().newest(key) if key in self.staged else self.visible(key)

    def scan_visible(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        if any(start <= key < end for key in self.rot):
            raise CorruptionError("block 7 is damaged")
        return super().scan_visible(start, end)

    def scan_readable(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return iter([kept for kept in super().scan_visible(start, end) if kept[0] not in self.rot])


def rot(side: Side, *keys: bytes) -> list[e.LiftQuarantine]:
    """These rows of a member are rotten; what it has its store read again."""
    store = Rotten()
    store.rows.update(side.store.rows)
    store.rot.update(keys)
    store.change_listener = side.state.trees
    side.store = side.state.reader = side.state.store._reader = store
    side.state.trees._reader = side.state.trees.unreadable._reader = store
    mended: list[e.LiftQuarantine] = []
    step = side.node.step

    def seen(event: e.Event) -> list[e.Effect]:
        effects = step(event)
        for effect in of(e.LiftQuarantine, effects):
            mended.append(effect)
            for start, end in effect.lost:
                store.rot -= {key for key in store.rot if start <= key < end}
        return effects

    side.node.step = seen  # type: ignore[method-assign]
    for key in keys:
        del store.rows[key]
    return mended


def pair_with_rot(**settings: Any) -> tuple[Pair, list[e.LiftQuarantine]]:
    pair = Pair(some(20), some(20), **settings)
    mended = rot(pair.one, row(3), row(4))
    return pair, mended


def lone_with_quarantine() -> tuple[SingleNode, list[Range]]:
    """A member that has noticed a lost row, and the list of its quarantined ranges."""
    lone = SingleNode()
    lost = ranges(row(1))
    lone.store.quarantined = lambda: lost
    lone.state.load.background_rate.spend(0.0, 1 << 40)
    lone.state.health.on_failed_read(map(partition_of, [row(1)]))
    return lone, lost


def up(pair: Pair) -> None:
    """The third member has nothing, and says so at once."""
    for side in (pair.one, pair.other):
        third = next(p for p in side.peers if p not in (pair.one.me, pair.other.me))
        assert side.state.ring.topology is not None
        two = tuple(tuple(o for o in owners if o != third) for owners in side.state.ring.owners)
        side.state.ring.topology = replace(side.state.ring.topology, owners=two)
        side.state.ring.owners = two


@pytest.mark.slow
def test_what_cannot_be_read_is_brought_back_and_then_read_again() -> None:
    pair, mended = pair_with_rot()
    up(pair)
    pair.run(8.0)
    assert mended == [e.LiftQuarantine(ranges(row(3), row(4)))]
    assert pair.equal
    assert pair.one.count("partitions_mended") == 1
    assert not pair.one.state.trees.unreadable


@pytest.mark.slow
def test_damage_that_shows_later_is_brought_back_at_once_as_well() -> None:
    """Long after everything was compared, and long before it is again."""
    pair = Pair(some(20), some(20))
    up(pair)
    pair.run(8.0)
    mended = rot(pair.one, row(3), row(4))
    pair.one.state.health.on_failed_read(map(partition_of, [row(3)]))
    pair.run(2.0)
    assert mended == [e.LiftQuarantine(ranges(row(3), row(4)))]
    assert pair.equal


@pytest.mark.slow
def test_not_before_all_other_owners_gave_what_they_have() -> None:
    pair, mended = pair_with_rot()
    pair.run(8.0)
    assert not mended, "the third one is down"
    assert pair.one.count("repaired_by_exchange_fetched") == 2
    assert pair.one.state.trees.root(3) is None


@pytest.mark.slow
def test_an_exchange_that_began_before_more_was_lost_does_not_count() -> None:
    pair, mended = pair_with_rot()
    up(pair)
    sessions, lost = pair.one.node.anti_entropy.sessions, ranges(row(3), row(4))
    pair.one.store.quarantined = lambda: lost
    under_way = list[ExchangeSession]()
    while not under_way:
        pair.round()
        under_way = [each for each in sessions.values() if each.damage and not each.at_the_root]
    [session] = under_way
    lost += ranges(row(7))
    while not session.over:
        pair.round()
    assert pair.one.count("repaired_by_exchange_fetched") == 2, "it came to its end"
    assert not mended
    pair.run(8.0)
    assert mended == [e.LiftQuarantine(lost)]


def test_what_was_written_again_and_is_lost_again_is_another_damage() -> None:
    """Even if no read found it in between."""
    lone, lost = lone_with_quarantine()
    [again] = lost
    damage = lone.state.trees.unreadable[3]
    lost.clear()
    lone.after(limits.UPKEEP_SECONDS)
    lost.append(again)
    lone.after(limits.UPKEEP_SECONDS)
    assert lone.state.trees.unreadable[3] is not damage


@pytest.mark.slow
def test_who_gave_under_another_ring_is_asked_again() -> None:
    pair, _ = pair_with_rot()
    pair.run(5.0)
    one, other = pair.one, pair.other.me
    damage = one.state.trees.unreadable[3]
    assert damage.given.keys() == {other}
    one.learn(replace(one.topology, epoch=2, versions=(2,) * 8))
    one.after(limits.TREE_STEP_SECONDS)
    assert not damage.given


@pytest.mark.slow
def test_a_key_that_could_not_be_had_keeps_the_quarantine() -> None:
    pair, mended = pair_with_rot()
    up(pair)

    def damaged(key: bytes) -> bytes | None:
        if key == row(4):
            raise CorruptionError("block 7 is damaged")
        return pair.other.store.disk.get(key)

    pair.other.store.visible = damaged
    pair.run(5.0)
    assert not mended
    pair.other.store.visible = pair.other.store.disk.get
    pair.run(limits.TREE_RETRY_SECONDS_MAX)
    assert mended == [e.LiftQuarantine(ranges(row(3), row(4)))], "long before the slow round"


@pytest.mark.slow
def test_two_who_cannot_read_everything_tell_each_other_what_they_can() -> None:
    pair, mended = pair_with_rot()
    others = rot(pair.other, row(7))
    up(pair)
    pair.run(10.0)
    assert mended == [e.LiftQuarantine(ranges(row(3), row(4)))]
    assert others == [e.LiftQuarantine(ranges(row(7)))]
    assert pair.equal
    assert pair.one.rows.keys() == some(20).keys()


@pytest.mark.slow
@pytest.mark.parametrize("loses_an_answer", [False, True])
def test_interleaved_damage_is_mended(loses_an_answer) -> None:
    pair, lost = Pair(some(20), some(20)), ["DamagedCopy"] * loses_an_answer
    mended = rot(pair.one, row(3), row(5), row(7)), rot(pair.other, row(4), row(6), row(8))
    pair.lose = lambda it: type(it).__name__ in lost and bool(lost.pop())
    up(pair)
    pair.run(15.0)
    assert all(mended)
    assert not lost
    assert pair.one.rows.keys() == pair.other.rows.keys() == some(20).keys()


@pytest.mark.slow
def test_owners_that_have_overwritten_different_damage_mend_each_other() -> None:
    pair, mended = pair_with_rot()
    others = rot(pair.other, row(7))
    for side in (pair.one, pair.other):
        side.state.health.on_lost_record(3)
    up(pair)
    pair.run(10.0)
    assert mended
    assert others
    assert pair.equal
    assert not any(it.state.health.doubt.partitions for it in (pair.one, pair.other))


@pytest.mark.slow
def test_what_all_owners_have_lost_stays_in_quarantine_until_one_gives_it_up() -> None:
    """Each took the others' readable rows for a copy, and then the key read as missing."""
    pair, mended = pair_with_rot()
    others = rot(pair.other, row(4), row(7))
    up(pair)
    pair.run(2 * limits.TREE_RETRY_SECONDS_MAX)
    assert mended == others == []
    assert row(3) in pair.one.rows
    assert row(7) in pair.other.rows
    assert "abandon" in pair.one.state.trees.unreadable.text()
    pair.other.store.rot.clear()
    pair.run(3 * limits.TREE_RETRY_SECONDS_MAX)
    assert mended == [e.LiftQuarantine(ranges(row(3), row(4)))]
    assert pair.equal


@pytest.mark.slow
@pytest.mark.parametrize("cause", [it for it in DoubtCause if it is not DoubtCause.GIVEN_UP])
def test_a_copy_in_doubt_ends_no_quarantine(cause) -> None:
    """It had lost the same key with its log, and then the key read as missing."""
    pair = Pair(some(20), some(3) | some(16, first=4))
    mended = rot(pair.one, row(3), row(4))
    pair.other.state.health.on_lost_writes([3], cause)
    pair.other.state.health.on_lost_record(2)
    up(pair)
    pair.run(2 * limits.TREE_RETRY_SECONDS_MAX)
    assert not mended
    assert row(4) in pair.one.rows
    assert 3 in pair.other.state.health.doubt.partitions
    assert "abandon" in pair.one.state.trees.unreadable.text()
    pair.one.store.rot.clear()
    pair.run(3 * limits.TREE_RETRY_SECONDS_MAX)
    assert not pair.other.state.health.doubt.partitions
    assert pair.equal


def test_an_exchange_that_began_before_the_damage_gets_no_partial_listing() -> None:
    lone, lost = lone_with_quarantine()
    peer, leaves = lone.peers[0], CompareLeaves(9, 1, 3, [0], bytes(512))
    assert sent(m.Refused, lone.receive(peer, leaves))
    lone.receive(peer, CompareRoot(8, 1, 3, UNREADABLE))
    assert sent(Differing, lone.receive(peer, leaves))
    lost += ranges(row(7))
    assert sent(m.Refused, lone.receive(peer, leaves))


def test_a_damaged_read_makes_its_partition_unreadable() -> None:
    lone = SingleNode()
    trees = lone.state.trees
    lone.state.health.on_failed_read(map(partition_of, [row(1), row(2, partition=5)]))
    assert trees.unreadable.keys() == {3, 5}
    assert list(trees.fresh) == [3, 5]
    assert trees.root(3) is None
    lone.state.health.on_failed_read(map(partition_of, [row(1)]))
    assert list(trees.fresh) == [3, 5], "it is known already"
    lone.after(1.0)
    assert not trees.unreadable, "it could be read after all"
    trees.adopt(lone.topology, [0])
    lone.state.health.on_failed_read(map(partition_of, [row(1)]))
    assert not trees.unreadable, "it is not this member's"


def test_a_partition_that_goes_takes_its_damage_along() -> None:
    lone = SingleNode()
    lone.state.health.on_failed_read(map(partition_of, [row(1)]))
    lone.state.trees.adopt(lone.topology, [0])
    assert not lone.state.trees.unreadable


def test_one_who_cannot_read_everything_answers_only_another_such_one() -> None:
    lone = SingleNode()
    lone.state.load.background_rate.spend(0.0, 1 << 40)
    lone.state.health.on_failed_read(map(partition_of, [row(1)]))
    peer = lone.peers[0]
    whole = lone.receive(peer, CompareRoot(7, 1, 3, b"not an empty one"))
    assert sent(m.Refused, whole)
    effects = lone.receive(peer, CompareRoot(8, 1, 3, UNREADABLE))
    assert sent(DamagedCopy, effects)[peer] == DamagedCopy(8, *([it] for it in partition_range(3)))
    leaves = CompareLeaves(9, 1, 3, [0, 2], bytes(1024))
    [differing] = sent(Differing, lone.receive(peer, leaves)).values()
    assert differing.leaves == [*range(FAN_OUT), *range(2 * FAN_OUT, 3 * FAN_OUT)]


@pytest.mark.slow
@pytest.mark.parametrize("why", ["stamp", "poison", "fence"])
def test_a_key_that_is_not_taken_in_keeps_the_quarantine(
    why: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It counted as brought back, and was given up with the rest of its range."""
    pair, mended = pair_with_rot()
    up(pair)
    state = pair.one.state

    def refused(*_) -> bytes | KeptOut | None:
        if why == "stamp":
            raise ClockDrift("an hour ahead")
        if why == "poison":
            raise ValueError("no record")
        return KeptOut.FENCED

    with monkeypatch.context() as patched:
        patched.setattr(state.store, "merge_valid", refused)
        pair.run(5.0)
        assert not mended
        assert state.counters["exchange_keys_skipped"] >= 2
    pair.run(limits.TREE_RETRY_SECONDS_MAX)
    assert mended == [e.LiftQuarantine(ranges(row(3), row(4)))]
    pair.run(limits.TREE_RETRY_SECONDS_MAX)
    assert pair.equal
