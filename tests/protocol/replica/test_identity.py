"""Who a node is when it starts, by what its store remembers; and what makes it doubt that."""

from __future__ import annotations

from functools import partial
from itertools import count
from random import Random

import pytest

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.errors import StorageError
from dynamokv.protocol.replica.identity import Identity, next_identity
from dynamokv.records import keys as row_keys
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_loss import Kill, Loss, PowerCut
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine
from dynamokv.types import Actor, NodeId
from dynamokv.wire import codec
from tests.protocol.cluster import plain_cluster
from tests.protocol.extensions.paxos import requests as atomic
from tests.protocol.single_node import ACTOR, NOW
from tests.testing.disks import crash_at_call
from tests.testing.simulation.clusters import put, put_of

ID = NodeId(bytes(range(16)))
CLEAN = Identity(ID, ACTOR, True, NOW)


def start(stored: Identity | None, *, forgot: bool = False) -> Identity:
    return next_identity(stored.encode() if stored else None, forgot=forgot, rng=Random(1))


def test_the_row_says_what_it_was_told() -> None:
    assert Identity.decode(CLEAN.encode()) == CLEAN


def test_a_new_store_gets_an_id_and_an_actor() -> None:
    born = start(None)
    assert (len(born.node_id), len(born.actor), born.clean, born.ceiling) == (16, 8, False, 0)
    assert start(None) == born, "of the random source that is handed in"


def test_after_a_clean_stop_a_node_goes_on_under_its_name() -> None:
    assert start(CLEAN) == CLEAN._replace(clean=False)


@pytest.mark.parametrize(("clean", "forgot"), [(False, False), (False, True), (True, True)])
def test_after_anything_else_it_has_a_new_name(clean: bool, forgot: bool) -> None:
    before = CLEAN._replace(clean=clean)
    after = start(before, forgot=forgot)
    assert after.actor != before.actor
    assert after._replace(actor=before.actor) == before._replace(clean=False)


DAMAGED = {
    "another version": [2, *CLEAN],
    "a field less": [1, *CLEAN[:3]],
    "a field more": [1, *CLEAN, 0],
    "no list": "identity",
    "short id": [1, ID[:15], *CLEAN[1:]],
    "id as text": [1, "x" * 16, *CLEAN[1:]],
    "short actor": [1, ID, ACTOR[:7], True, 0],
    "actor as text": [1, ID, "x" * 8, True, 0],
    "clean as number": [1, ID, ACTOR, 1, 0],
    "ceiling as flag": [1, ID, ACTOR, True, True],
    "ceiling below": [1, ID, ACTOR, True, -1],
    "ceiling beyond": [1, ID, ACTOR, True, 2**80],
}


@pytest.mark.parametrize("ceiling", [2**64, 2**72])
def test_a_ceiling_that_has_overflowed_counts_as_a_crash(ceiling: int) -> None:
    assert Identity.decode(CLEAN._replace(ceiling=ceiling).encode()) == (ID, ACTOR, False, 0)


@pytest.mark.parametrize("fields", DAMAGED.values(), ids=DAMAGED)
def test_a_damaged_identity_is_refused(fields: object) -> None:
    with pytest.raises(ValueError, match=r"identity|CBOR"):
        next_identity(codec.encode(fields), forgot=False, rng=Random(1))


def test_a_truncated_identity_is_refused() -> None:
    with pytest.raises(ValueError, match="CBOR"):
        next_identity(CLEAN.encode()[:-1], forgot=False, rng=Random(1))


# --- over its lives -------------------------------------------------------------------------------


def test_names_over_clean_stops_and_crashes() -> None:
    cluster = plain_cluster()
    member = cluster.member("n1")
    cluster.run(2.0)
    first = member.state.dots.actor
    member = cluster.start(cluster.stop(member))
    cluster.run(1.0)
    assert member.state.dots.actor == first
    member = cluster.start(cluster.power_cut(member))
    cluster.run(1.0)
    assert member.state.dots.actor != first, "the row was made unclean before the first write"


@pytest.mark.parametrize("clean", [True, False])
def test_a_new_life_starts_above_every_time_of_the_last_one(clean: bool) -> None:
    cluster = plain_cluster()
    member = cluster.start(cluster.machine("n1", offset_ms=60_000))
    cluster.run(2.0)
    put(cluster, member, "key", "value")
    used = member.state.hybrid.last
    machine = cluster.stop(member) if clean else cluster.power_cut(member)
    machine.clock.jump(-60_000)
    assert cluster.start(machine).state.dots.mint() > used, "although its clock went back"


@pytest.mark.slow
@pytest.mark.parametrize("fast_path", [True, False])
@pytest.mark.parametrize("is_atomic", [True, False])
def test_time_does_not_go_back_behind_the_first_write_after_a_pause(
    is_atomic: bool, fast_path: bool
) -> None:
    """Each owner loses its power as soon as it has the write, and starts with a slow clock."""
    cluster = plain_cluster()
    members = cluster.ring(3, fast_path=fast_path)
    write = atomic.write if is_atomic else partial(put_of, "k", "v")
    cluster.ask(members[0], write())
    cluster.run(20.0)
    before = members[0].state.hybrid.last
    members[0].request(write())
    cluster.run(0.05)
    written = members[0].state.hybrid.last
    assert wall_ms_of(written) - wall_ms_of(before) >= 20_000
    for machine in [cluster.power_cut(member) for member in members]:
        machine.clock.jump(-3_600_000)
        assert cluster.start(machine).state.dots.mint() > written


@pytest.mark.slow
def test_an_idle_member_that_crashes_refuses_all_earlier_ballots() -> None:
    """The ballots of a member that has crashed begin at its ceiling, which is ahead of the time."""
    cluster = plain_cluster()
    busy, idle, _ = cluster.ring(3)
    cluster.run(20.0)
    for _ in range(2):
        busy = cluster.start(cluster.kill(busy))
        cluster.run(0.1)
    ballot = busy.state.proposer.ballot(0)
    idle = cluster.start(cluster.power_cut(idle))
    assert idle.state.acceptor.promised(0) > ballot


# --- A member that lost a row reports the loss at each start until its new identity is on the disk.
# The store reported the loss at one opening only. If the process was killed before it had written
# its new identity, the next start heard of no loss. The member then went on under its old actor and
# with its horizons, as if the row had been deleted.


HORIZON = b"\x01" + (1).to_bytes(8) + (1).to_bytes(8)
CALLS = 25
"""Calls to the disk, at least, until a store is open and has the member's new identity."""


def stopped(cluster: Cluster) -> tuple[Machine, Actor]:
    """The machine of a member with horizons that lost a row after its clean stop, and its actor."""
    first, _, third = cluster.ring(3)
    third.engine.apply([(row_keys.horizon_row(p), HORIZON) for p in range(8)], sync=True)
    put(cluster, first, "k", "this row", level=3)
    machine = cluster.stop(third)
    disk = machine.disk
    assert isinstance(disk, SimulatedDisk)
    [(path, at)] = [
        (p, x.find(b"this row")) for p, x in disk.contents().items() if b"this row" in x
    ]
    disk.flip(path, 8 * at)
    return machine, third.state.dots.actor


@pytest.mark.slow
def test_a_loss_is_reported_until_it_is_acknowledged() -> None:
    cluster = Cluster()
    machine, actor = stopped(cluster)
    for _ in range(3):
        engine, (identity, *_) = machine.open()
        assert engine.forgot
        assert identity.actor != actor
        machine.lose(Kill())
    process = cluster.start(machine)
    cluster.run_until(lambda: process.ready)
    cluster.run(0.1)
    assert process.state.dots.actor != actor
    assert not process.state.horizons.adopted
    engine, (identity, *_) = cluster.stop(process).open()
    assert not engine.forgot
    assert identity.actor == process.state.dots.actor


@pytest.mark.parametrize("loss", [Kill(), PowerCut(contents=0.0, names=0.0)])
@pytest.mark.slow
def test_a_crash_at_any_disk_call_does_not_hide_the_loss(loss: Loss) -> None:
    cluster = Cluster()
    machine, actor = stopped(cluster)
    disk = machine.snapshot()
    reported = 0
    for calls in count(1):
        machine.restore(disk)
        crash_at_call(machine, calls, loss)
        try:
            process = cluster.start(machine)
        except StorageError:
            assert machine.name not in cluster.running
        else:
            cluster.run(0.01)
            if process.alive:
                break
        engine, (identity, *_) = machine.open()
        assert identity.actor != actor
        kept = list(engine.scan(row_keys.HORIZONS, row_keys.WATERMARK_ROW))
        assert engine.forgot or not kept
        reported += engine.forgot
    assert calls > reported > CALLS


@pytest.mark.slow
def test_a_loss_is_reported_again_if_the_disk_refuses_the_new_identity() -> None:
    """Other rows that are written meanwhile acknowledge nothing."""
    cluster = Cluster()
    machine, actor = stopped(cluster)
    disk = machine.disk
    assert isinstance(disk, SimulatedDisk)
    machine.close(machine.open()[0])
    disk.capacity_bytes = disk.used_bytes()
    process = cluster.start(machine)
    cluster.run(0.01)
    disk.capacity_bytes = None
    assert not process.ready
    process.engine.apply([(b"a row", b"1")], sync=True)
    cluster.kill(process)
    engine, (identity, *_) = machine.open()
    assert engine.forgot
    assert identity.actor != actor
