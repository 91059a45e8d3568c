"""A sweep deletes what is dead, in steps, and reads little else."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import inf
from random import Random

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica.expiry_index import DEADLINE_GRACES, ENTRY_BYTES, UNKNOWN_ROWS
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.records.keys import is_data_row, name_of, row_key
from dynamokv.testing.simulation.clocks import START_MS
from tests.protocol.fakes import Disk, Store
from tests.protocol.repair.tombstone_gc.collecting_members import NOW, Council, Seat, X
from tests.protocol.single_node import of
from tests.support.records import record, tombstone, value

GONE = record(tombstone(X, NOW - 5))
LASTING = record(value(X, NOW - 5))
NEXT_YEAR = record(value(X, NOW - 5, expires_ms=START_MS + 31_536_000_000))
PARTITION = 1


class CountingDisk(Disk):
    """Counts the rows that it is asked for, or that a scan hands out."""

    read = 0

    def get(self, key: bytes) -> bytes | None:
        self.read += 1
        return super().get(key)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        for row in super().scan(start, end):
            self.read += 1
            yield row


class Swept(Seat):
    """A member with real trees, whose index has room for ``listed`` keys."""

    def __init__(self, listed: int = 1000) -> None:
        self.disk = CountingDisk()
        super().__init__(Council(), 0, Store(self.disk))
        trees = self.store.change_listener = self.state.trees
        del trees.root, trees.expiry_index
        trees.begin_empty(PARTITION)
        self.sweeper, self.index = self.collector.sweeper, trees.expiry_index(PARTITION)
        self.index.room = listed * (ENTRY_BYTES + len(key_of(0)))

    def write(self, keys: Iterable[bytes], row: bytes | None) -> None:
        self.do([e.Write([(key, row) for key in keys])])
        self.durable()

    def begin(self, horizon: int = NOW) -> None:
        self.state.horizons.adopt(PARTITION, horizon)
        self.state.horizons.collect(PARTITION, horizon)
        self.sweeper.begin(PARTITION)

    def step(self) -> list[bytes]:
        """The keys that the next step deletes."""
        self.council.wait(limits.COLLECT_STEP_SECONDS)
        effects = self.sweeper.tick(self.state.clock.monotonic())
        self.do(effects)
        while self.durable():
            pass
        return [key for write in of(e.Write, effects) for key, _ in write.rows]

    def sweep(self, horizon: int = NOW) -> list[list[bytes]]:
        """A whole sweep: the keys that go, step by step. ``disk.read`` counts its reads."""
        self.disk.read, steps = 0, []
        self.begin(horizon)
        while self.sweeper.due < inf:
            steps.append(self.step())
            assert len(steps) < 20, "the sweep does not end"
        return steps

    @property
    def keys(self) -> list[bytes]:
        return sorted(filter(is_data_row, self.store.rows))


def key_of(number: int, bucket: bytes = b"b") -> bytes:
    return row_key(PARTITION, name_of(bucket, b"%05d" % number))


def keys_of(numbers: Iterable[int], bucket: bytes = b"b") -> list[bytes]:
    return [key_of(number, bucket) for number in numbers]


@pytest.mark.parametrize("listed", [1000, 0])
def test_many_dead_rows_are_deleted_in_steps(listed: int) -> None:
    member, count = Swept(listed), limits.COLLECT_STEP_ROWS
    keys = keys_of(range(2 * count + 5))
    member.write(keys, GONE)
    assert member.sweep() == [keys[:count], keys[count:-5], keys[-5:]]
    assert member.keys == []
    assert member.state.counters["collected"] == len(keys)
    assert not member.sweeper.has_dead(PARTITION, 2 * NOW)


@pytest.mark.slow
@pytest.mark.parametrize("other", [LASTING, NEXT_YEAR], ids=["lasting", "expiring next year"])
def test_a_sweep_reads_only_the_rows_that_it_deletes(other: bytes) -> None:
    """Each risen horizon caused a scan of the whole partition."""
    member = Swept(listed=40)
    member.write(keys_of(range(0, 600, 2)), other)
    for first in (1, 3, 5):
        dead = keys_of(range(first, 600, 60))
        member.write(dead, GONE)
        assert member.sweep(NOW + first) == [dead]
        assert member.disk.read == len(dead)


def test_a_risen_horizon_alone_causes_no_read() -> None:
    member = Swept(listed=4)
    member.write(keys_of(range(10)), NEXT_YEAR)
    assert (member.sweep(), member.disk.read) == ([], 0)


@pytest.mark.slow
def test_a_flood_is_found_by_a_scan_of_its_own_buckets() -> None:
    member = Swept(listed=8)
    member.write(keys_of(range(300), b"m"), NEXT_YEAR)
    dead = keys_of(range(50), b"a") + keys_of(range(50), b"z")
    member.write(dead, GONE)
    assert sorted(key for step in member.sweep() for key in step) == dead
    # The tree has to read each row that a write replaces.
    assert member.disk.read <= 2 * len(dead)


def test_one_scan_lists_the_rows_of_many_later_sweeps() -> None:
    member, read = Swept(listed=40), 0
    for number in range(120):
        member.write([key_of(number * 7 % 120)], record(tombstone(X, NOW + number)))
    for number in range(120):
        assert member.sweep(NOW + number + 1) == [[key_of(number * 7 % 120)]]
        read += member.disk.read
    assert read < 3 * 120


def test_a_step_waits_for_its_time() -> None:
    member = Swept()
    member.write([key_of(1)], GONE)
    now = member.state.clock.monotonic()
    assert member.sweeper.tick(now) == []
    member.begin()
    assert member.sweeper.tick(now - 1) == []
    assert member.sweeper.is_under_way(PARTITION)
    assert member.sweeper.tick(now) != []
    assert not member.sweeper.is_under_way(PARTITION)


def test_a_partition_has_something_to_collect_from_its_first_dead_row_on() -> None:
    member = Swept()
    member.write([key_of(1)], NEXT_YEAR)
    member.write([key_of(2)], LASTING)
    assert not member.sweeper.has_dead(PARTITION, NOW + 10)
    member.write([key_of(1)], record(tombstone(X, NOW + 9)))
    assert not member.sweeper.has_dead(PARTITION, NOW + 9)
    assert member.sweeper.has_dead(PARTITION, NOW + 10)
    member.write([key_of(1)], LASTING)
    assert not member.sweeper.has_dead(PARTITION, NOW + 10)


def test_to_ask_a_partition_of_lasting_rows_hashes_none_of_its_changes() -> None:
    member = Swept()
    member.write([key_of(1)], LASTING)
    assert not member.sweeper.has_dead(PARTITION, NOW)
    assert key_of(1) in member.state.trees.tree(PARTITION).after


@pytest.mark.parametrize("listed", [10, 0])
def test_a_partition_that_cannot_be_read_is_left_to_repair(listed: int) -> None:
    member = Swept(listed)
    member.write([key_of(1)], GONE)
    member.disk.damaged.add(key_of(1))
    assert member.sweep() == [[]]
    assert member.state.counters["damaged_reads"] == 1
    assert PARTITION in member.state.trees.unreadable


def test_a_sweep_ends_with_its_tree_or_its_owners() -> None:
    member = Swept()
    member.write([key_of(1)], GONE)
    member.begin()
    member.sweeper.cancel(frozenset([PARTITION + 1]))
    assert member.sweeper.due < inf
    member.sweeper.cancel(frozenset([PARTITION]))
    assert member.sweeper.due == inf
    member.begin()
    member.state.trees.forget(PARTITION)
    assert (member.step(), member.sweeper.due) == ([], inf)
    assert member.sweeper.on_refused(e.SweepRefused(key_of(1), key_of(2))) == []


@pytest.mark.parametrize("listed", [10, 0])
@pytest.mark.parametrize("is_refused", [False, True])
def test_a_write_in_progress_is_not_deleted(listed: int, is_refused: bool) -> None:
    """If the disk then refuses that write, the dead row is still known."""
    member = Swept(listed)
    member.write([key_of(1)], GONE)
    member.begin()
    member.do([e.Write([(key_of(1), LASTING)])])
    member.disk.failing = "full" * is_refused
    assert member.step() == []
    member.disk.failing = ""
    member.sweep()
    assert member.store.rows.get(key_of(1)) == (None if is_refused else LASTING)


@pytest.mark.parametrize("row", [None, LASTING, NEXT_YEAR])
def test_a_row_that_is_listed_too_early_is_read_once(row: bytes | None) -> None:
    member = Swept()
    member.write([key_of(1)], row)
    member.state.trees.expiry_index(PARTITION).add(key_of(1), NOW - 9)
    assert member.sweep() == [[]]
    assert member.sweep() == []
    assert member.sweeper.has_dead(PARTITION, 2 * NOW) is (row == NEXT_YEAR)


def test_nothing_is_swept_while_the_foreground_is_hindered() -> None:
    member = Swept()
    member.write([key_of(1)], GONE)
    member.begin()
    now = member.state.clock.monotonic()
    member.state.load.background_rate.spend(now, 1 << 40)
    assert member.sweeper.tick(now) == []
    assert member.sweeper.is_under_way(PARTITION)
    assert member.sweeper.due > now


@pytest.mark.parametrize("listed", [10, 0])
def test_what_a_full_disk_keeps_is_deleted_later(listed: int) -> None:
    member, keys = Swept(listed), keys_of(range(3))
    member.write(keys, GONE)
    member.disk.failing = "full"
    assert member.sweep() == [keys]
    assert member.keys == keys
    member.disk.failing = ""
    member.tick()
    member.step()
    assert member.keys == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_each_sweep_leaves_exactly_the_rows_that_are_not_dead(seed: int) -> None:
    """Also with more rows and buckets than the index has room for, and writes during its scans."""
    random, member, horizon = Random(seed), Swept(listed=6), NOW
    for _ in range(12):
        if random.random() < 0.2:
            member.index.cover(UNKNOWN_ROWS)
        for _ in range(20):
            time = horizon + time_at(random.randrange(8))
            expiring = record(value(X, horizon, expires_ms=time // time_at(1)))
            row = random.choice([None, LASTING, NEXT_YEAR, expiring, record(tombstone(X, time))])
            member.write([key_of(random.randrange(5), b"%d" % random.randrange(12))], row)
            member.step()
            if random.random() < 0.2:
                member.begin(horizon)
        horizon += time_at(2)
        ends = {key: collectable_at(member.store.rows[key]) for key in member.keys}
        member.sweep(horizon)
        assert member.keys == [key for key, at in ends.items() if at is None or at > horizon]
        assert len(member.index.listed) <= 6
    assert member.state.counters["collected"] > 20


def with_sessions(ends: Iterable[int]) -> Swept:
    member = Swept(listed=40)
    for number, at in enumerate(ends):
        member.index.add(key_of(number), at)
    return member


@pytest.mark.slow
def test_steady_expiry_reads_about_eight_rows_for_each_dead_one() -> None:
    """All expiring rows were scanned whenever the few listed ones had expired."""
    member, read = Swept(listed=20), 0
    owners = member.state.ring.owners
    member.state.ring.owners = [(member.state.node_id,)] * len(owners)
    for turn in range(100):
        member.write(keys_of(range(turn, 1500, 100)), record(tombstone(X, NOW + turn)))
    for horizon in range(NOW, NOW + 40):
        if PARTITION in member.collector._sweep_or_choose(horizon):
            member.sweep(horizon)
            read += member.disk.read
    collected = member.state.counters["collected"]
    assert collected >= 300
    assert read < 12 * collected


@pytest.mark.parametrize("reason", ["deadline", "full", "other bucket", "unknown rows"])
def test_stragglers_wait_only_until_there_is_a_reason_to_scan(reason: str) -> None:
    member, horizon = with_sessions([NOW] * 45 + [2 * NOW] * 1500), NOW
    assert member.sweeper.has_dead(PARTITION, horizon)
    assert not member.sweeper.wants(PARTITION, horizon)
    if reason == "deadline":
        horizon += time_at(round(DEADLINE_GRACES * member.state.settings.tombstone_grace * 1000))
    elif reason == "full":
        member.state.peers.full = {X}
    elif reason == "other bucket":
        member.write(keys_of(range(400), b"queue"), GONE)
    else:
        member.index.cover(UNKNOWN_ROWS._replace(at=NOW, first=key_of(0), end=key_of(9)))
        member.write(keys_of(range(2000, 2050)), NEXT_YEAR)
    assert member.sweeper.wants(PARTITION, horizon)


def test_listed_rows_do_not_wait_for_a_span_without_dead_ones() -> None:
    assert with_sessions([NOW] + [2 * NOW] * 500).sweeper.wants(PARTITION, NOW)
