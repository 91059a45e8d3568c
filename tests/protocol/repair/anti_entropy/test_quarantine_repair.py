"""A quarantine ends only after every other owner was asked for what was lost.

The quarantine ended although an owner had not been asked since the damage. It had been asked during
an earlier quarantine, or before more rows were lost. Rows that only this owner had were given up.
Then a quorum of the two others did not show a write that had been acknowledged.
"""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from dynamokv.ports import Range
from dynamokv.records.keys import partition_of
from dynamokv.types import Consistency
from tests.support.quarantined_ring import QuarantinedRing

pytestmark = pytest.mark.unmeasured

WITHOUT_N3 = ("n1", "n3"), ("n2", "n3")
WITHOUT_N2 = ("n1", "n2"), ("n2", "n3")
NOWHERE = b"no owner has it"


@pytest.mark.slow
def test_an_answer_during_an_earlier_quarantine_does_not_count() -> None:
    ring = QuarantinedRing()
    disk = ring.disks[0]
    ring.put(0, ring.names[0], Consistency.ALL)
    ring.cut(*WITHOUT_N3)
    ring.cluster.run(4.0)
    # The disk cannot read the row now, and can a moment later.
    disk.damaged = {ring.keys[0]}
    assert ring.get(0, ring.names[0]) is None
    ring.cluster.run(0.5)
    disk.damaged.clear()
    ring.cluster.run(20.0)
    assert not ring.unreadable()
    ring.cut()
    ring.cluster.run(10.0)
    ring.cut(*WITHOUT_N3)
    ring.cluster.run(4.0)
    ring.put(1, ring.names[1])
    ring.cluster.run(1.0)
    ring.cut(*WITHOUT_N2)
    disk.damaged = {ring.keys[1]}
    ring.get(0, ring.names[1])
    ring.cluster.run(15.0)
    assert ring.unreadable()
    assert disk.given_up == []
    ring.cut()
    ring.cluster.run(10.0)
    assert not ring.unreadable()
    assert ring.get(0, ring.names[1]) == [b"acknowledged"]


def lose_rows_with_n2_away(ring: QuarantinedRing) -> None:
    """n3 has neither of the first two keys. n2 has sent the first one, and is unreachable.

    A row that no owner has keeps the quarantine open.
    """
    disk = ring.disks[0]
    ring.cut(*WITHOUT_N3)
    ring.cluster.run(4.0)
    ring.put(1, ring.names[0])
    ring.put(1, ring.names[1])
    disk.damaged = {ring.keys[0], ring.keys[0] + NOWHERE}
    ring.get(0, ring.names[0])
    ring.cluster.run(20.0)
    assert ring.unreadable()
    assert ring.keys[0] not in disk.damaged


@pytest.mark.slow
def test_an_answer_from_before_more_was_lost_does_not_count() -> None:
    ring = QuarantinedRing()
    lose_rows_with_n2_away(ring)
    ring.disks[0].damaged.add(ring.keys[1])
    ring.cut(*WITHOUT_N2)
    ring.cluster.run(15.0)
    assert ring.unreadable()
    assert ring.disks[0].given_up == []
    ring.cut()
    ring.cluster.run(10.0)
    assert not ring.unreadable()
    assert ring.get(0, ring.names[1]) == [b"acknowledged"]


def test_an_answer_from_before_a_row_was_lost_again_does_not_count() -> None:
    """The row is written again in between, in the same range."""
    ring = QuarantinedRing()
    lose_rows_with_n2_away(ring)
    ring.disks[0].damaged.add(ring.keys[0])
    ring.cut(*WITHOUT_N2)
    ring.cluster.run(15.0)
    assert ring.unreadable()
    assert ring.disks[0].given_up == []


@pytest.mark.slow
def test_reads_that_fail_again_do_not_restart_the_repair() -> None:
    ring = QuarantinedRing()
    lose_rows_with_n2_away(ring)
    ring.cut(*WITHOUT_N2)
    state, disk = ring.members[0].state, ring.disks[0]
    tried = state.counters["trees_unreadable"]
    for _ in range(200):
        state.health.on_failed_read(map(partition_of, disk.damaged))
        ring.cluster.run(0.1)
    assert state.counters["trees_unreadable"] >= tried
    assert not ring.unreadable(), "n2 was asked long ago"
    assert disk.given_up == [ring.keys[0] + NOWHERE]


@pytest.mark.slow
def test_rows_lost_as_the_quarantine_ends_are_not_given_up() -> None:
    """Rows read as absent, and a quorum did not show an acknowledged write.

    They were lost between the last owner's answer and the end of the quarantine, and were given up
    with it. No owner had been asked for them. So only ranges end that were known when the end was
    decided.
    """
    ring = QuarantinedRing()
    disk, state = ring.disks[0], ring.members[0].state
    ring.put(0, ring.names[0], Consistency.ALL)
    ring.cut(("n1", "n2"))
    ring.cluster.run(4.0)
    disk.damaged = {ring.keys[0] + NOWHERE}
    state.health.on_failed_read(map(partition_of, disk.damaged))
    # n3 sends what it has. It will never see what n2 has besides.
    ring.cluster.run(15.0)
    assert ring.unreadable()
    ring.cut(*WITHOUT_N3)
    peer = ring.members[1].state
    ring.cluster.run_until(
        lambda: peer.node_id in state.peers.up and state.node_id in peer.peers.up, 10
    )
    ring.put(1, ring.names[1])
    heal = disk.heal

    def more_is_lost(ranges: Sequence[Range]) -> None:
        disk.heal = heal  # type: ignore[method-assign]
        disk.damaged.add(ring.keys[1])
        heal(ranges)

    disk.heal = more_is_lost  # type: ignore[method-assign]
    ring.cluster.run_until(lambda: bool(disk.given_up), 30)
    assert disk.given_up == [ring.keys[0] + NOWHERE]
    ring.cut(*WITHOUT_N2)
    ring.cluster.run(15.0)
    assert ring.get(0, ring.names[1]) is None, "n1 must not say that there is no value"
    assert ring.unreadable()
    ring.cut()
    ring.cluster.run(15.0)
    assert not ring.unreadable()
    assert ring.get(0, ring.names[1]) == [b"acknowledged"]
