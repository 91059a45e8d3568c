"""A restarted member keeps its identity despite transient read errors, and accepts frames of its
ring from its first event on."""

from __future__ import annotations

import errno
import random

import pytest

from dynamokv.errors import CorruptionError, StorageError
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.records.keys import IDENTITY_ROW, name_of
from dynamokv.ring.record_codec import encode
from dynamokv.runtime.startup.boot import remembered
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_faults import READS, Fault
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.runtime.fake_executor import PEER, TOPOLOGY, Core, FakeExecutor
from tests.storage.lsm.stores import open_store


@pytest.mark.slow
def test_a_start_without_a_readable_disk_changes_nothing() -> None:
    cluster = Cluster(seed=1)
    members = cluster.ring(3)
    name = name_of(b"", b"k")
    put = m.PutRequest(0, 0, 5000, Consistency.ALL, False, False, 0, [name], [b"v"], [])
    assert type(cluster.ask(members[0], put)) is m.PutDone
    node_id = members[2].state.node_id
    machine = cluster.stop(members[2])
    assert isinstance(machine.disk, SimulatedDisk)
    before = machine.disk.contents()
    machine.disk.faults.append(Fault(operations=READS, error=errno.EIO))
    with pytest.raises(StorageError, match="nothing was changed"):
        cluster.start(machine)
    machine.disk.faults.clear()
    assert machine.disk.contents() == before
    process = cluster.start(machine)
    cluster.run_until(lambda: process.ready)
    assert process.state.node_id == node_id
    cluster.run(1.0)
    get = m.GetRequest(0, 0, 5000, Consistency.ALL, True, [name])
    assert type(cluster.ask(process, get)) is m.GetDone


def test_a_store_with_one_unreadable_log_still_opens() -> None:
    disk = SimulatedDisk()
    engine = open_store(disk)
    engine.apply([(b"a", b"1")], sync=True)
    engine.close()
    engine = open_store(disk)
    engine.apply([(b"b", b"2")], sync=True)
    engine.close()
    log = max(path.name for path in disk.contents() if path.name.startswith("wal"))
    disk.faults.append(Fault(operations=READS, name=log, error=errno.EIO))
    engine = open_store(disk)
    assert engine.forgot
    assert engine.get(b"a") == b"1"
    assert engine.set_aside == (f"{log}.damaged",)


def test_a_store_that_lost_its_identity_gets_no_new_one() -> None:
    """Also at the next start, which finds no damage any more."""
    disk = SimulatedDisk()
    engine = open_store(disk)
    identity = remembered(engine, random.Random(0)).identity
    engine.apply([(IDENTITY_ROW, identity.encode())], sync=True)
    # Damage to the last record of a log would count as a write that a crash interrupted.
    engine.apply([(b"a", b"1")], sync=True)
    engine.close()
    log = next(path for path in disk.contents() if path.name.startswith("wal"))
    disk.flip(log, 8 * 60)
    for _ in range(2):
        engine = open_store(disk)
        with pytest.raises(CorruptionError, match="begin with an empty one"):
            remembered(engine, random.Random(0))
        engine.close()


def test_an_announcement_right_after_the_start_is_accepted() -> None:
    core = Core(topology=None)
    fake = FakeExecutor(core)

    def start() -> list[Effect]:
        core.state.ring.topology = TOPOLOGY
        return [e.Connect(PEER, "127.0.0.1:2")]

    fake.executor.perform(start())
    fake.receive(m.Announce(encode(TOPOLOGY)))
    assert fake.core.events == [e.Received(PEER, m.Announce(encode(TOPOLOGY)))]
    assert not fake.executor.counters["frames_before_join"]
