"""A move works in small steps, at the background rate. Its bursts held up requests for seconds."""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.overload.background_rate import Pace
from dynamokv.protocol.repair.anti_entropy.exchange import COMPARED_ROW_BYTES
from dynamokv.protocol.repair.range_transfer.incoming_partitions import REPORT_SECONDS
from dynamokv.records.keys import name_of
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire.messages import Fetch
from tests.protocol.fakes import Store
from tests.protocol.repair.anti_entropy.pair import Pair, held, row
from tests.protocol.repair.range_transfer.copying import (
    NEW,
    PARTITION,
    Copying,
    moving_ring,
    reports,
)
from tests.protocol.single_node import put_request


@pytest.mark.slow
def test_exchanges_do_not_all_fetch_before_the_first_has_paid() -> None:
    rows = {row(number, number % 8): held() for number in range(8 * limits.EXCHANGE_KEYS)}
    a_page = limits.EXCHANGE_KEYS * limits.BACKGROUND_ROW_BYTES
    pair = Pair({}, rows, background_bytes_per_second=a_page)
    pair.run(0.5)
    assert pair.sent["Fetch"] == 1


@pytest.mark.slow
def test_at_the_lowest_rate_one_exchange_at_a_time_fetches_small_pages() -> None:
    pair = Pair({}, {row(number, number % 8): held() for number in range(8 * 64)})
    pages: list[int] = []
    pair.lose = lambda message: type(message) is Fetch and pages.append(len(message.keys))
    for _ in range(100):
        pair.one.state.load.background_rate.hinders_peer = True
        pair.one.state.load.background_rate.share = limits.BACKGROUND_FLOOR
        pair.other.node.anti_entropy._scheduled.clear()
        pair.round()
        assert len(pair.one.node.anti_entropy.sessions) <= 1
    assert max(pages) < limits.EXCHANGE_KEYS


@pytest.mark.slow
def test_rows_that_are_only_compared_count_against_the_rate() -> None:
    rows = {row(number, 0): held() for number in range(4 * limits.TREE_STEP_ROWS)}
    a_step = limits.TREE_STEP_ROWS * COMPARED_ROW_BYTES
    pair = Pair(rows, rows | {row(10**6, 0): held()}, background_bytes_per_second=a_step)
    pair.run(2.5)
    assert not pair.sent["CompareKeys"]
    pair.run(5.0)
    assert pair.sent["CompareKeys"]


@pytest.mark.slow
def test_a_move_begins_at_the_base_rate_but_a_later_phase_does_not() -> None:
    copying = Copying()
    rate = copying.state.load.background_rate
    assert rate.share == 1.0
    copying.settle(2.0)
    copying.learn(moving_ring(joint=True))
    assert rate.share > 4.0


def test_only_a_move_that_no_missing_copy_waits_for_is_patient() -> None:
    copying = Copying()
    rate, ring = copying.state.load.background_rate, moving_ring()
    assert rate.pace is Pace.PATIENT
    copying.learn(ring.aborted([PARTITION]))
    assert rate.pace is Pace.USUAL

    lost = ring.owners[PARTITION][2]
    short = ring.with_voters(ring.owners[PARTITION][:1]).marked(lost, MemberState.LOST)
    assert Copying(short).state.load.background_rate.pace is Pace.URGENT
    assert Copying(short, node_id=short.voters[0]).state.load.background_rate.pace is Pace.USUAL


def leftovers(pages: int, partition: int) -> Store:
    store = Store()
    count = pages * limits.COLLECT_STEP_ROWS
    store.rows.update({row(number, partition): held() for number in range(count)})
    return store


@pytest.mark.slow
def test_leftovers_are_deleted_at_the_background_rate_and_hold_up_no_copy() -> None:
    store = leftovers(4, PARTITION - 1)
    store.disk.drops = False
    keys = set(store.rows)
    a_page = limits.COLLECT_STEP_ROWS * limits.BACKGROUND_ROW_BYTES
    copying = Copying(store=store, background_bytes_per_second=a_page)
    copying.settle(1.5)
    assert 0 < len(keys - store.rows.keys()) <= limits.COLLECT_STEP_ROWS
    assert copying.state.ring.holds(PARTITION)


@pytest.mark.slow
def test_leftovers_do_not_starve_the_tree_builder() -> None:
    store = leftovers(8, PARTITION)
    store.rows.update(leftovers(8, 0).rows)
    ring = moving_ring(joint=True)
    former = ring.owners[PARTITION][-1]
    copying = Copying(
        ring.settled([PARTITION]), node_id=former, store=store, background_bytes_per_second=10**6
    )
    copying.settle(0.5)
    assert copying.state.trees.rows(0) == 8 * limits.COLLECT_STEP_ROWS


def test_deleting_goes_on_behind_the_last_page_and_then_looks_at_all() -> None:
    store = leftovers(3, PARTITION)
    store.disk.drops = False
    keys = sorted(store.rows)
    copying = Copying(store=store, background_bytes_per_second=10**9)
    copying.settle(0.02)  # the drop fails
    copying.after(0.02)
    copying.durable(failing="DiskFull")
    copying.settle(0.02)
    assert keys[0] in store.rows
    assert keys[limits.COLLECT_STEP_ROWS] not in store.rows
    copying.settle(0.5)
    assert store.rows.keys().isdisjoint(keys)


def test_copies_share_a_report_but_the_last_one_does_not_wait() -> None:
    ring = moving_ring()
    copying = Copying(ring.begun({p: (*ring.owners[p][:2], NEW) for p in (3, 4, 5)}))
    copying.settle()

    def reported(*done: int) -> list[list[int]]:
        for partition in done:
            for owner in copying.owners:
                copying.copies.on_equal(owner, partition)
        return [it.partitions for it in reports(copying.step(e.Tick()) + copying.durable())]

    assert reported(2) == [[2]]
    assert reported(2) == reported(3) == reported(4) == []
    copying.wait(REPORT_SECONDS + 0.001)
    assert reported() == [[2, 3, 4]]
    assert reported(5) == [[2, 3, 4, 5]]


def test_the_last_joint_copy_does_not_wait_for_those_that_are_copying() -> None:
    ring = moving_ring(joint=True)
    copying = Copying(ring.begun({p: (*ring.owners[p][:2], NEW) for p in (3, 4)}))
    copying.settle()
    copying.copies.on_equal(copying.owners[0], 3)
    copying.settle()
    copying.equals(*copying.owners)
    assert PARTITION in reports(copying.settle())[0].partitions


# --- A member with hints to deliver still sends pages of a transfer to a newcomer. The newcomer got
# no page before all hints were delivered, because they took every turn of the background rate.
# After ten seconds it took the member for silent. It became ready without the data that only this
# member had, although the member was up all the time.


COUNT = 600


def rows(process: Process) -> int:
    """The number of data rows in its store."""
    return len(list(process.state.reader.scan(b"\0\0", b"\x80")))


@pytest.mark.slow
@pytest.mark.unmeasured
def test_pages_and_hints_take_turns() -> None:
    cluster = Cluster(0, memory=True, shuffled=False)
    settings: dict[str, Any] = {
        "seeds": ("n1:1", "n2:1", "n3:1"),
        "expect_members": 2,
        "background_bytes_per_second": 64 * 1024,
    }
    n1 = cluster.start(cluster.machine("n1"), **settings)
    n2 = cluster.start(cluster.machine("n2"), **settings)
    cluster.run(4.0)
    machine = cluster.kill(n2)
    cluster.run(3.0)
    for first in range(0, COUNT, 50):
        for number in range(first, first + 50):
            name = name_of(b"", b"%d" % number)
            n1.request(put_request(level=Consistency.ONE, names=[name], values=[b"value"]))
        cluster.run(0.05)
    cluster.run(10.0)
    assert rows(n1) == COUNT
    cluster.start(machine, **settings)
    cluster.run(1.0)
    n3 = cluster.start(cluster.machine("n3"), **settings)
    cluster.run(8.0)
    status = n1.state.hints.status()
    assert sum(each["keys"] for each in status.values()) > COUNT / 4, "many hints still wait"
    assert rows(n3) > 20
    cluster.run(52.0)
    assert n3.ready
    assert rows(n3) == COUNT


def test_leftovers_wait_while_the_member_sends_a_stream() -> None:
    copying = Copying(moving_ring().aborted([PARTITION]), store=leftovers(1, PARTITION + 1))
    copying.copies.sends_until = copying.state.clock.monotonic() + 0.5
    rows = set(copying.store.rows)
    copying.settle(0.4)
    assert rows <= set(copying.store.rows)
    copying.settle(1.0)
    assert PARTITION + 1 not in copying.copies.leftovers.partitions


@pytest.mark.parametrize(("pace", "left"), [(Pace.PATIENT, 48), (Pace.URGENT, 0)])
def test_one_step_begins_many_copies_only_if_they_are_urgent(pace: Pace, left: int) -> None:
    """The only host that stayed took a third of the grace period just to begin its copies."""
    copying = Copying()
    copying.state.load.background_rate.pace = pace
    waiting = copying.copies.leftovers
    waiting.partitions = dict.fromkeys(range(64))
    waiting.delete_some(dict.fromkeys(range(64), copying.state.ring.epoch))
    assert len(waiting.partitions) == left


@pytest.mark.slow
def test_leftovers_wait_while_a_member_hands_over() -> None:
    """Their syncs held up the copies and records that had only the grace period."""
    copying = Copying(moving_ring().aborted([PARTITION]), store=leftovers(1, PARTITION + 1))
    copying.copies.hurry()
    rows = set(copying.store.rows)
    copying.settle(1.0)
    assert rows <= set(copying.store.rows)
    copying.settle(limits.SOURCE_SILENT_SECONDS)
    assert PARTITION + 1 not in copying.copies.leftovers.partitions


@pytest.mark.parametrize(("size", "expected"), [(100_000, [4, 2, 2, 2]), (100, [4, 6])])
def test_a_hand_over_fetches_large_rows_in_small_pages(size: int, expected: list[int]) -> None:
    """Megabytes for each exchange held up the members that had to agree on its end."""
    pair = Pair({}, {row(number, 0): held(value=bytes(size)) for number in range(10)})
    pair.one.state.load.background_rate.has_deadline = True
    pages: list[int] = []
    pair.lose = lambda message: type(message) is Fetch and pages.append(len(message.keys))
    pair.run(1.0)
    assert pages == expected
