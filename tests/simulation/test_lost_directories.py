"""A member loses its directory beside writes. Its open files go on working, as on a real disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from dynamokv.runtime.startup.lost_directory import replacement_of
from dynamokv.runtime.system.directory_guard import TRUST_SECONDS, DirectoryGuard
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import DIRECTORY
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.testing.simulation.clusters import held, put, put_of, values

ELSEWHERE = Path("/elsewhere")


def emptied(disk):
    for name in disk.list_dir(DIRECTORY):
        disk.remove(DIRECTORY / name)


def moved(disk):
    disk.replace(DIRECTORY, ELSEWHERE)


def hidden_by_a_copy(disk):
    moved(disk)
    disk.make_dir(DIRECTORY)
    for name in disk.list_dir(ELSEWHERE):
        disk.open_append(DIRECTORY / name).append(disk.read(ELSEWHERE / name))


LOSSES = (emptied, moved, hidden_by_a_copy)


def guarded_ring(cluster, count, **settings):
    """Its first member has no seeds, so that an empty one in its place could found a ring."""
    members = cluster.ring(count, **settings)
    members[0].machine.settings |= {"seeds": (), "expect_members": None}
    for it in members:
        find = it.machine.disk.image.find
        it.committer.guard = DirectoryGuard(it.engine, DIRECTORY, it.clock.monotonic, find)
    return members


def write_for(cluster, members, seconds):
    """Put new keys through random members. Returns those that were acknowledged."""
    keys, end_ns = [], cluster.now_ns + seconds * 1e9
    while cluster.now_ns < end_ns:
        key = f"key {cluster.now_ns}"
        if type(cluster.ask(cluster.random.choice(members), put_of(key, key))) is m.PutDone:
            keys.append(key)
        cluster.run(cluster.random.uniform(0.0, 0.1))
    return keys


@pytest.mark.parametrize("lose", LOSSES)
def test_the_only_member_acknowledges_nothing_more_and_stays(lose):
    cluster = Cluster()
    [member] = guarded_ring(cluster, 1)
    put(cluster, member, "session", "ada")
    lose(member.machine.disk)
    cluster.run(2 * TRUST_SECONDS)
    assert write_for(cluster, [member], 0.3) == []
    assert values(cluster, member, "session") == ["ada"]
    assert replacement_of(member.core) is None


def test_the_directory_that_has_taken_its_place_is_left_alone():
    cluster = Cluster()
    [member] = guarded_ring(cluster, 1)
    put(cluster, member, "session", "ada")
    emptied(disk := member.machine.disk)
    cluster.run(2 * TRUST_SECONDS)
    cluster.stop(member)
    assert disk.list_dir(DIRECTORY) == []


def test_a_member_with_the_only_copy_of_its_share_stays():
    assert [replacement_of(it.core) for it in guarded_ring(Cluster(), 2, n=1)] == [None, None]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_member_with_peers_replaces_itself_and_no_write_is_lost(seed):
    cluster = Cluster(seed)
    members = guarded_ring(cluster, 3)
    keys = write_for(cluster, members, 0.3)
    lost = members.pop(seed // 3 % 3)
    LOSSES[seed % 3](lost.machine.disk)
    keys += write_for(cluster, [lost, *members], 0.5)
    assert type(cluster.ask(members[0], put_of("all", "", Consistency.ALL))) is m.Failed

    replacement = replacement_of(lost.core)
    cluster.stop(lost).wipe()
    new = cluster.start(
        lost.machine, address=f"{lost.name}:{2 - seed % 2}", **replacement._asdict()
    )
    keys += write_for(cluster, members, 0.5)
    ids = {it.state.node_id for it in (new, *members)}
    cluster.run_until(
        lambda: new.ready and {it.node_id for it in new.state.ring.topology.members} == ids
    )
    cluster.run_until(lambda: all(held(new, key) == [key] for key in keys), every=0.5)
    assert len(keys) > 5
