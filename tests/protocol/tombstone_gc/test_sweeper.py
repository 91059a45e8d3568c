"""Going through a partition: in steps, and again when it is worth it."""

from __future__ import annotations

from collections.abc import Iterator

from dynamokv import limits
from dynamokv.errors import CorruptionError
from dynamokv.protocol import effects as e
from dynamokv.protocol.tombstone_gc.sweeper import NEVER, ScanResult, TombstoneSweeper
from tests.protocol.single_node import of
from tests.protocol.tombstone_gc.collecting_members import NOW, Council, Seat, X
from tests.support.records import record, tombstone, value

GONE = record(tombstone(X, NOW - 5))


def swept(seat: Seat, partition: int) -> list[list[bytes]]:
    """A pass from its beginning to its end: the keys that go, step by step."""
    sweeper = seat.collector.sweeper
    sweeper.begin(partition)
    taken = []
    while sweeper.due < NEVER:
        seat.council.wait(limits.COLLECT_STEP_SECONDS)
        effects = sweeper.step(seat.state.clock.monotonic())
        taken.append([key for write in of(e.Write, effects) for key, _ in write.rows])
        seat.do(effects)
        while seat.durable():
            pass
    return taken


def test_a_large_partition_is_gone_through_in_steps() -> None:
    council = Council()
    seat, count = council.driver, limits.COLLECT_STEP_ROWS
    keys = [bytes([0, council.partition, 1, 0]) + b"%04d" % n for n in range(2 * count + 5)]
    seat.store.rows.update(dict.fromkeys(keys, GONE))
    seat.state.horizons.adopt(council.partition, NOW)
    seat.state.horizons.collect(council.partition, NOW)
    assert swept(seat, council.partition) == [keys[:count], keys[count:-5], keys[-5:]]
    assert not any(key in seat.store.rows for key in keys)
    assert seat.state.counters["collected"] == len(keys)


def test_a_step_waits_for_its_time() -> None:
    council = Council()
    sweeper = council.driver.collector.sweeper
    now = council.driver.state.clock.monotonic()
    assert sweeper.step(now) == []
    sweeper.begin(1)
    assert sweeper.step(now - 1) == []
    assert sweeper.is_under_way(1)
    assert sweeper.step(now) == []
    assert not sweeper.is_under_way(1)


def test_a_survey_says_when_to_come_again() -> None:
    council = Council()
    seat = council.driver
    seat.hold(record(tombstone(X, NOW + 9)))
    seat.hold(record(value(X, NOW)), b"\0another")
    swept(seat, council.partition)
    scan_result = seat.collector.sweeper.scan_results[council.partition]
    assert scan_result.collectable_at == NOW + 10
    assert scan_result.next_at(seat.trees.root(council.partition)) == NOW + 10
    assert seat.held() is not None


def test_what_has_changed_since_the_survey_may_be_ripe_earlier() -> None:
    """A row that may go in a year was written anew, and may go in an hour."""
    scan_result = ScanResult(at=100, root=b"root", collectable_at=500)
    assert scan_result.next_at(b"root") == 500
    assert scan_result.next_at(b"another") == scan_result.next_at(None) == 100
    assert ScanResult(100, b"root", 50).next_at(b"another") == 50


def test_what_cannot_be_read_is_looked_at_again() -> None:
    council = Council()
    seat = council.driver
    seat.hold(GONE)

    class Broken:
        def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
            raise CorruptionError("block 7 is damaged")

    whole, seat.state.reader = seat.state.reader, Broken()  # type: ignore[assignment]
    assert swept(seat, council.partition) == [[]]
    assert council.partition not in seat.collector.sweeper.scan_results
    assert seat.state.counters["damaged_reads"] == 1
    seat.state.reader = whole
    swept(seat, council.partition)
    assert council.partition in seat.collector.sweeper.scan_results


def test_what_is_written_meanwhile_is_not_taken_away() -> None:
    """A row is looked at as it is in that moment, on its way or not."""
    council = Council()
    seat = council.driver
    seat.hold(GONE)
    seat.state.horizons.adopt(council.partition, NOW)
    seat.state.horizons.collect(council.partition, NOW)
    again = record(value(X, NOW + 3))
    seat.do([e.Write([(seat.state.locate(b"\0key")[0], again)])])
    assert swept(seat, council.partition) == [[]]
    assert seat.held() == again


def test_a_sweeper_begins_once_for_each_partition() -> None:
    seat = Council().driver
    sweeper = TombstoneSweeper(seat.state)
    sweeper.begin(3)
    sweeper.begin(3)
    assert sweeper.step(sweeper.due) == []
    assert sweeper.due == NEVER


def test_nothing_is_swept_while_the_foreground_is_hindered() -> None:
    council = Council()
    sweeper, now = council.driver.collector.sweeper, council.driver.state.clock.monotonic()
    sweeper.begin(1)
    council.driver.state.load.background_rate.spend(now, 1 << 40)
    assert sweeper.step(now) == []
    assert sweeper.is_under_way(1)
    assert sweeper.due > now


def test_what_a_full_disk_keeps_is_taken_away_later() -> None:
    council = Council()
    [seat, _] = council.others
    seat.hold(GONE)
    seat.state.horizons.adopt(council.partition, NOW)
    seat.state.horizons.collect(council.partition, NOW)
    seat.store.disk.failing = "full"
    swept(seat, council.partition)
    assert seat.held() == GONE
    seat.store.disk.failing = ""
    council.go_on()
    assert seat.held() is None
