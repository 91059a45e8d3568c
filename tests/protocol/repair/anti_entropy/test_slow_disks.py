"""Repair and listings on a disk whose reads take time: steps stay short, and the work ends."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from dynamokv import limits
from dynamokv.merkle.messages import StillReading
from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import partition_range
from dynamokv.wire import messages as m
from tests.protocol.repair.anti_entropy.pair import Pair, Side, held, row, some
from tests.protocol.single_node import NOW, of, sent

READ_SECONDS = 0.02


class SlowReads:
    """Advances a member's clock with each row that it scans, or reads for a peer."""

    def __init__(self, side: Side, patch: pytest.MonkeyPatch) -> None:
        self.count = 0
        clock, scan, visible = side.state.clock, side.store.scan_visible, side.store.visible
        monotonic = clock.monotonic

        def slow_scan(start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
            for found in scan(start, end):
                self.count += 1
                yield found

        def slow_get(key: bytes) -> bytes | None:
            self.count += 1
            return visible(key)

        patch.setattr(clock, "monotonic", lambda: monotonic() + self.count * READ_SECONDS)
        patch.setattr(side.store, "scan_visible", slow_scan)
        patch.setattr(side.store, "visible", slow_get)


def test_a_tree_build_leaves_the_loop_most_of_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    side = Side(0, some(30))
    reads, began = SlowReads(side, monkeypatch), side.state.clock.monotonic()
    while side.state.trees.unknown:
        before = reads.count
        side.after(limits.TREE_STEP_SECONDS)
        assert reads.count - before <= 2
    assert side.state.trees.rows(3) == 30
    assert reads.count * READ_SECONDS < (side.state.clock.monotonic() - began) / 4


@pytest.mark.parametrize(
    ("asked", "answer"),
    [
        (m.Fetch(7, 1, 5000, [*some(30)], [], m.REPAIR), m.Fetched),
        (m.Scan(7, 1, 5000, True, partition_range(3)[0], 5, b""), m.Scanned),
    ],
)
def test_a_peer_gets_a_short_page_after_a_rest(
    asked: m.Message, answer: type[m.Fetched], monkeypatch: pytest.MonkeyPatch
) -> None:
    side = Side(0, some(30))
    side.after(1)
    reads = SlowReads(side, monkeypatch)
    assert not sent(answer, side.receive(side.peers[0], asked))
    assert reads.count == 2
    [page] = sent(answer, side.after(0.5)).values()
    assert 0 < len(page.records) <= 2


def test_a_listing_rests_between_its_pages() -> None:
    side = Side(0, some(3))
    now = side.state.clock.monotonic()
    side.state.load.background_rate.rest(now, "listings", now + 1)
    scan = m.Scan(7, 1, 5000, False, partition_range(3)[0], 4, b"")
    assert not of(e.Send, side.receive(side.peers[0], scan))
    assert len(side.node.scans) == 1


@pytest.mark.slow
def test_a_listing_may_take_longer_than_all_tries(monkeypatch: pytest.MonkeyPatch) -> None:
    """The exchange of a large partition was given up each time, so it was never repaired."""
    monkeypatch.setattr("dynamokv.merkle.exchange.table_of", lambda _: b"\1" * 1024)
    pair = Pair(some(60), some(60) | {row(9): held(NOW - 3)})
    pair.round()
    monkeypatch.setattr(limits, "TREE_STEP_ROWS", 2)
    for _ in range(160):
        pair.round(0.2)
    assert pair.equal
    assert not pair.one.count("exchanges_given_up") + pair.other.count("exchanges_given_up")
    assert pair.sent["StillReading"]
    assert pair.sent["CompareRanges"]


def test_a_late_notice_is_ignored() -> None:
    side = Side(0, {})
    assert not side.receive(side.peers[0], StillReading(7, 2000))


@pytest.mark.slow
def test_an_exchange_ends_if_each_step_reads_one_row(monkeypatch: pytest.MonkeyPatch) -> None:
    ours, theirs = some(6), some(6, 10)
    pair = Pair(ours, theirs)
    pair.round()
    monkeypatch.setattr("dynamokv.protocol.base.read_budget.STEP_SECONDS", 1e-30)
    # The peer answers with more records than one step merges.
    monkeypatch.setattr("dynamokv.protocol.replica.requests.REPAIR", None)
    for _ in range(80):
        pair.round(0.05)
    assert pair.equal
    assert pair.one.rows == ours | theirs
    assert pair.sent["Fetch"] == pair.sent["Replicate"] == 6


def test_a_step_without_a_record_to_push_is_not_the_last(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EXCHANGE_KEYS", 1)
    pair = Pair(some(2), {})
    visible = pair.one.store.visible
    monkeypatch.setattr(pair.one.store, "visible", lambda it: None if it == row(0) else visible(it))
    pair.run(1)
    assert pair.other.rows == some(1, 1)
    assert pair.one.count("repaired_by_exchange_pushed") == 1
