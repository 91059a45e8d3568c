"""A member restored from a backup writes only above the horizon of the other owners.

With a slow clock, it wrote before another member had told it the current horizon. The owners took
these writes for versions deleted long ago, and dropped them, but acknowledged them. Fallback
replicas did the same. When the member was rebuilt, its own copy was lost too.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from dynamokv.protocol.node import MemberNode
from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.single_node import get_request, put_request
from tests.simulation.campaign.faults.collecting import lose_horizons

pytestmark = pytest.mark.unmeasured

BEHIND_MS = 100_000
NAMES = [name_of(b"", b"k%d" % number) for number in range(20)]


class Restored:
    """Member ``n3`` of a ring that has collected since its backup was made, on a slow clock."""

    def __init__(self, count: int) -> None:
        self.cluster = Cluster(seed=1, memory=True)
        self.members = self.cluster.ring(count, tombstone_grace=1.0)
        kept = self.members[2].machine.snapshot()
        self.cluster.run(60)
        for name in NAMES:
            assert self.put(self.members[0], name, delete=True)
        self.cluster.run(60)
        machine = self.cluster.stop(self.members[2])
        machine.restore(kept)
        machine.clock.jump(-BEHIND_MS)
        self.started = self.cluster.start(machine, seeds=())

    def put(self, process: Process, name: bytes, *, delete: bool = False) -> bool:
        """Whether it is acknowledged."""
        level = Consistency.QUORUM
        request = put_request(names=[name], values=[b"new"], level=level, delete=delete)
        return type(self.cluster.ask(process, request)) is m.PutDone

    def acknowledged(self, ready: Callable[[], bool]) -> list[bytes]:
        """Write as soon as the member is ready; the names whose write was acknowledged."""
        node = self.started.core
        assert isinstance(node, MemberNode)
        self.cluster.watchers.append(lose_horizons)
        self.cluster.run_until(lambda: self.started.ready and ready())
        self.cluster.watchers.remove(lose_horizons)
        assert not node.state.horizons.heard, "it knows no horizon of another member yet"
        return [name for name in NAMES if self.put(self.started, name)]

    def shown(self, name: bytes) -> list[bytes]:
        """The values that the first member finds."""
        found = self.cluster.ask(self.members[0], get_request(name))
        assert type(found) is m.GetDone
        (record,) = found.records
        return [version.value for version in records.decode(record).versions] if record else []


@pytest.mark.slow
def test_owners_acknowledge_no_write_that_they_drop() -> None:
    ring = Restored(3)
    linked = ring.started.state.peers.up
    acknowledged = ring.acknowledged(lambda: len(linked) > 1)
    assert 0 < len(acknowledged) < len(NAMES), "some writes came too early"
    ring.cluster.run(60)
    assert [ring.shown(name) for name in acknowledged] == [[b"new"]] * len(acknowledged)


@pytest.mark.slow
def test_writes_succeed_once_the_horizon_is_known() -> None:
    ring = Restored(3)
    ring.cluster.run(3)
    assert all(ring.put(ring.started, name) for name in NAMES)


# --- If a member returns from a backup with a slow clock, its new writes survive tombstone
# collection. Acknowledged writes vanished. The backup did not have the member's promise to write
# nothing below the horizon of the others, and its clock was too far behind to adopt their
# watermark. So it wrote below the horizon. The others acknowledged those writes and dropped them as
# deleted long ago. The member's own copies went when it was rebuilt.


@pytest.mark.slow
def test_acknowledged_writes_of_a_restored_member_stay() -> None:
    cluster = Cluster(seed=1, memory=True)
    members = cluster.ring(3, tombstone_grace=1.0)
    kept = members[2].machine.snapshot()
    cluster.run(60)
    names = [name_of(b"", b"k%d" % number) for number in range(40)]
    for name in names:
        gone = cluster.ask(members[0], put_request(names=[name], delete=True))
        assert type(gone) is m.PutDone
    cluster.run(60)
    assert members[0].state.counters["collected"] == len(names)

    machine = cluster.stop(members[2])
    machine.restore(kept)
    machine.clock.jump(-BEHIND_MS)
    restored = cluster.start(machine)
    cluster.run(3)
    for name in names:
        request = put_request(names=[name], values=[b"new"], level=Consistency.QUORUM)
        assert type(cluster.ask(restored, request)) is m.PutDone
    cluster.run(60)
    for name in names:
        found = cluster.ask(members[0], get_request(name))
        assert type(found) is m.GetDone
        (record,) = found.records
        assert [version.value for version in records.decode(record).versions] == [b"new"]
