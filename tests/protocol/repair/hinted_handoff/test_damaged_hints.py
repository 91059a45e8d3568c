"""A hint that cannot be read blocks neither other hints nor the collection of tombstones.

Three faults were seen when some hints could not be read while they were counted:

- Hints of the same partition were delivered only when the owners compared that partition.
- Every partition counted as one with hints. So no tombstone was collected until a restart, and
  then again none.
- If the hints could be read later, their delivery subtracted them from sums without them. The sums
  came to nothing while hints were left. A collection round that relied on them would have raised
  the horizon above those hints.
"""

from __future__ import annotations

import pytest

from dynamokv.protocol.repair.hinted_handoff.delivery import LOOK_AGAIN_SECONDS, LOOK_FIRST_SECONDS
from dynamokv.records.keys import name_of, partition_of, row_key
from dynamokv.wire import messages as m
from tests.protocol.repair.hinted_handoff.hint_holder import LATER, OLD, Holder


def holder_with(count: int, damaged: int) -> Holder:
    """A member that has just started with ``count`` hints, and cannot read one of them."""
    holder = Holder()
    holder.keep(count)
    holder.store.disk.damaged.add(holder.kept()[damaged])
    holder.node.hint_delivery.recount()
    for _ in range(60):
        holder.after(LATER)
    while not holder.state.hints.counted:
        holder.after(LATER)
    return holder


@pytest.mark.slow
def test_hints_beside_a_damaged_one_are_delivered() -> None:
    holder = holder_with(5, damaged=2)
    delivered = holder.delivered()
    assert delivered == {holder.row_of(number) for number in (0, 1, 3, 4)}
    assert holder.state.hints.holds(holder.partition)


@pytest.mark.slow
def test_a_damaged_hint_blocks_collection_in_its_own_partition_only() -> None:
    holder = holder_with(3, damaged=1)
    hints = holder.state.hints
    held = {partition for partition in range(8) if hints.holds(partition)}
    assert held == {holder.partition}


@pytest.mark.slow
def test_hints_that_can_be_read_again_are_counted_again() -> None:
    holder = holder_with(3, damaged=0)
    hints = holder.state.hints
    assert hints.doubtful == {holder.partition}
    holder.store.disk.damaged.clear()
    holder.after(LOOK_AGAIN_SECONDS)
    for _ in range(60):
        holder.after(LATER)
    assert hints.doubtful == set()
    assert sum(account.keys for account in hints.by_target.values()) == 3


@pytest.mark.slow
def test_hints_are_delivered_however_long_one_stays_damaged() -> None:
    """The count that looks for it again takes several ticks. Each of them began it anew."""
    holder = holder_with(3, damaged=0)
    holder.after(LOOK_AGAIN_SECONDS)
    assert not holder.state.hints.counted
    for _ in range(100):
        if not holder.state.hints.counted:
            holder.after(LATER)
    assert holder.state.hints.counted
    assert holder.delivered() == {holder.row_of(number) for number in (1, 2)}


class ReadableAgain(Holder):
    """A member that has just started, with hints for one target in two partitions.

    It could not read those of the first partition while it counted, and can now.
    """

    def __init__(self, each: int) -> None:
        super().__init__(partitions=64)
        rows = enumerate(self.state.ring.owners)
        self.both = [p for p, row in rows if self.me not in row and self.target in row][:2]
        for partition in self.both:
            keys = [row_key(partition, name_of(b"", b"%d" % number)) for number in range(each)]
            asker = next(o for o in self.state.ring.owners[partition] if o != self.target)
            hint = m.Hint(7, self.state.ring.epoch, 5000, self.target, keys, [OLD] * each)
            self.receive(asker, hint)
            self.durable()
        damaged = self.store.disk.damaged
        damaged.update(self.kept()[:each])
        self.node.hint_delivery.recount()
        while not self.state.hints.counted:
            self.after(LATER)
        damaged.clear()


@pytest.mark.slow
def test_a_partition_has_hints_until_all_are_delivered() -> None:
    holder = ReadableAgain(128)
    first, second = holder.both
    hints = holder.state.hints
    assert hints.doubtful == {first}
    page = holder.comes_up()
    assert page is not None
    assert len(page.keys) == 128
    holder.acknowledge(page)
    holder.durable()
    assert len(holder.kept()) == 128
    assert hints.holds(second)


@pytest.mark.slow
def test_hints_that_can_be_read_again_are_all_delivered() -> None:
    holder = ReadableAgain(128)
    assert len(holder.delivered()) == 256
    assert not holder.kept()
    hints = holder.state.hints
    assert not hints.by_target
    assert not hints.doubtful
    assert not any(hints.holds(partition) for partition in holder.both)


@pytest.mark.slow
def test_sums_of_hints_do_not_fall_below_zero() -> None:
    holder = ReadableAgain(2)
    holder.acknowledge(holder.comes_up())
    (status,) = holder.state.hints.status().values()
    assert (status["keys"], status["bytes"]) == (0, 0)


# --- A hint that cannot be read does not block the other hints for the same member. One unreadable
# hint held up all of them, also those before it. The member that came back missed these writes
# until anti-entropy compared its partitions.


def test_hints_around_an_unreadable_one_are_delivered() -> None:
    holder = Holder()
    holder.keep(5)
    other = next(
        partition
        for partition, row in enumerate(holder.state.ring.owners)
        if partition > holder.partition and holder.target in row and holder.me not in row
    )
    mine = [holder.row_of(number) for number in range(5)]
    holder.partition = other
    holder.keep(2)
    holder.store.disk.damaged.add(holder.kept()[2])
    holder.store.disk.quarantines = False
    delivered = holder.delivered()
    assert delivered == {*mine[:2], holder.row_of(0), holder.row_of(1)}
    assert holder.state.hints.holds(partition_of(mine[0]))


@pytest.mark.slow
def test_hints_are_soon_counted_again_after_short_damage() -> None:
    """Those that the damage had spared waited for five minutes, and so did their tombstones."""
    holder = Holder()
    holder.keep(3)
    disk, hints = holder.store.disk, holder.state.hints
    disk.damaged.update(holder.kept())
    holder.node.hint_delivery.recount()
    while not hints.counted:
        holder.after(LATER)
    assert (hints.total, hints.doubtful) == (0, {holder.partition})
    disk.damaged.clear()
    holder.after(LOOK_FIRST_SECONDS)
    for _ in range(10):
        holder.after(LATER)
    assert (hints.total, hints.doubtful) == (3, set())
