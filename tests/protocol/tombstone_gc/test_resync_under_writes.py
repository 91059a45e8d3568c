"""The resync of a restored member reaches every partition while writes arrive, and misses none.

Each statement of a member that is ahead began with the first partition that differs. If it
was written to all the time, deleted rows in later partitions stayed at the restored member.

A deleted row also stayed for good if the disk stood still for longer than a write fence lasts. The
fence of the first statement fell, and an old row came in. The second statement then drew a fence
with the same number. What still waited for the disk took that fence for its own, and the member
adopted the horizon with the old row behind it.
"""

from __future__ import annotations

from dynamokv import limits
from dynamokv.protocol.effects import WriteBarrier
from dynamokv.wire import messages as m
from dynamokv.wire.keys import name_of
from tests.protocol.council import NAME, X
from tests.protocol.tombstone_gc.test_resync import DELETED, HORIZON, Restored
from tests.support.records import record, value


def test_a_row_that_came_in_without_a_fence_is_compared() -> None:
    council = Restored()
    behind, ahead = council.restored, council.ahead
    ahead.do(ahead.collector.gossip.show(behind.id))
    council.pass_on()
    assert behind.store.begin(), "the disk stands still from here on"
    council.wait(limits.FENCE_SECONDS + 0.1)
    key = behind.state.locate(NAME)[0]
    behind.receive(ahead.id, m.Replicate(9, behind.state.epoch, 5000, [key], [DELETED]))
    ahead.do(ahead.collector.gossip.show(behind.id))
    council.pass_on()
    for after in behind.store.finish():
        assert type(after) is WriteBarrier
        behind.do(behind.collector.on_write_barrier(after))
    council.settle()
    council.go_on(120)
    assert council.reached
    assert behind.held() is None


def test_a_hot_partition_does_not_starve_the_others() -> None:
    council = Restored()
    names = [name_of(b"", b"%d" % number) for number in range(200)]
    name = {council.restored.state.locate(each)[0][1]: each for each in names}
    hot, cold = min(name), max(name)
    for seat in council.seats[:2]:
        for partition in (hot, cold):
            seat.state.horizons.adopt(partition, HORIZON)
            seat.state.horizons.collect(partition, HORIZON)
    council.restored.hold(DELETED, name[cold])
    for turn in range(5):
        # At each statement, a write of the hot partition is on its way to the restored member.
        council.ahead.hold(record(value(X, HORIZON + 10 + turn)), name[hot])
        council.meet(rounds=1)
        council.restored.hold(council.ahead.held(name[hot]), name[hot])
    assert council.restored.held(name[cold]) is None
