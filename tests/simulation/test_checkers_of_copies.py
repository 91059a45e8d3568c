"""The checkers of disks, wishes and outages, with invalid histories and unusual valid ones."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from dynamokv.protocol.membership.leaving.removals import Removals
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.types import Durability
from tests.ring.records import ids, joint_with, newcomer, owned_by, renewed, settled_record
from tests.simulation.campaign.checkers import outages
from tests.simulation.campaign.checkers.disks import WritesAreOnDisks
from tests.simulation.campaign.checkers.wishes import N, Wishes
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.n_changes import copies_among
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.world import World
from tests.simulation.histories import ROW, A, Story, token_of_read

# --- disks ----------------------------------------------------------------------------------------


def with_visitor(disks):
    record = settled_record(disks)
    return replace(record, members=(*record.members, replace(newcomer(9), durable=False)))


def broken_by_a_receipt(records, replicas, *, sync=True):
    story, disk = Story(), MemoryDisk()
    machine = SimpleNamespace(disk=disk, durability=Durability.FSYNC, settings={"durable": True})
    story.history.checkers = [WritesAreOnDisks(story.history.report, {"n0": machine}, durable=True)]
    for record in records:
        story.history.checkers[0].adopt(record)
    row = story.put(A, 1, b"paid")
    disk.apply([(ROW, row)], sync=sync)
    story.told(
        b"paid", token_of_read(row), replicas=[*ids(*replicas)], copies=(row,), epoch=record.epoch
    )
    return story.broken


def test_a_member_in_memory_does_not_count_beside_three_with_disks():
    assert broken_by_a_receipt([with_visitor(3)], (0, 9)) == [Rule.DISKS]
    assert broken_by_a_receipt([with_visitor(3)], (0, 1, 9)) == []


def test_a_member_in_memory_counts_until_a_third_disk_has_taken_its_partitions():
    short = owned_by(with_visitor(2), *ids(0, 1, 9))
    grown = renewed(short, members=with_visitor(3).members)
    assert broken_by_a_receipt([short, grown], (0, 9)) == []
    assert broken_by_a_receipt([short, owned_by(grown, *ids(0, 1, 2))], (0, 9)) == [Rule.DISKS]


def test_a_write_that_is_not_synced_is_found():
    assert broken_by_a_receipt([settled_record(3)], (0, 1), sync=False) == [Rule.DISKS]


# --- wishes ---------------------------------------------------------------------------------------

RECORD = settled_record(3)
LOWERED = RECORD.with_n(1)


@pytest.mark.parametrize("is_waiting", [False, True])
def test_only_a_call_that_still_waited_may_undo_a_later_one(is_waiting):
    wishes = Wishes((found := []).append)
    wishes.adopt(RECORD)
    wishes.begin(N, 1).is_waiting = lambda: is_waiting
    wishes.succeed(wishes.begin(N, 3))
    assert wishes.is_certain(N, 3) != is_waiting
    wishes.adopt(LOWERED)
    assert bool(found) != is_waiting


def test_a_later_call_may_change_n_although_it_has_not_succeeded():
    wishes = Wishes(pytest.fail)
    wishes.succeed(wishes.begin(N, 3))
    wishes.begin(N, 1).is_waiting = lambda: False
    wishes.adopt(LOWERED)
    assert not wishes.is_certain(N, 3)


def test_a_call_that_succeeds_on_an_old_record_is_found():
    wishes = Wishes((found := []).append)
    wishes.adopt(LOWERED)
    wishes.succeed(wishes.begin(N, 3))
    assert len(found) == 1


@pytest.mark.parametrize("state", [MemberState.LEAVING, MemberState.LOST])
def test_a_member_that_stays_may_be_lost_but_does_not_leave(state):
    wishes, (member,) = Wishes((found := []).append), ids(2)
    wishes.succeed(wishes.begin(member, MemberState.UP))
    wishes.adopt(RECORD.marked(member, state))
    assert bool(found) == (state is MemberState.LEAVING)


def test_an_interrupted_leave_may_not_be_granted_after_a_stay():
    wishes, (member,) = Wishes((found := []).append), ids(2)
    wishes.adopt(RECORD)
    wishes.begin(member, MemberState.LEAVING).is_waiting = lambda: False
    wishes.succeed(wishes.begin(member, MemberState.UP))
    wishes.adopt(RECORD.marked(member, MemberState.LEAVING))
    assert found


# --- outages --------------------------------------------------------------------------------------


def test_as_many_hosts_may_crash_as_in_the_manual():
    allowed = [outages.may_crash(settled_record(it, n=9)) for it in range(3, 10)]
    assert allowed == [1, 1, 2, 2, 3, 3, 4]
    assert outages.may_crash(joint_with(settled_record(7, n=9), *ids(0, 1, 2))) == 1


@pytest.mark.parametrize(
    ("zones", "copies"), [("     ", [5]), ("aabb", [4]), ("aabc", [3, 4]), ("aabbc", [5])]
)
def test_only_copies_that_a_zone_would_have_half_of_may_be_missing(zones, copies):
    record = settled_record(len(zones), n=9, zones=zones)
    assert [*copies_among([*record.members], record)] == copies


def findings_after_the_death_of(count):
    layout = {"engine": "memory", "partitions": 1, "members": 5, "n": 5, "remove_after": 1.0}
    world = World(Plan(seed=0, **layout))
    world.form()
    outage = outages.Outage(world)
    outage.kill(world.members()[:count])
    outage.demand_removal()
    outage.demand_join()
    return [it.text for it in world.history.findings if it.rule is Rule.OUTAGES]


@pytest.mark.slow
def test_calls_that_fail_after_an_outage_are_found():
    assert findings_after_the_death_of(2) == []
    assert "QUORUM" in findings_after_the_death_of(3)[0]


@pytest.mark.slow
def test_a_dead_host_that_stays_is_found(monkeypatch):
    monkeypatch.setattr(outages, "MEND_SECONDS", 10.0)
    monkeypatch.setattr(Removals, "due", lambda *_: None)
    assert "dead hosts stay" in findings_after_the_death_of(1)[0]


@pytest.mark.slow
def test_a_new_host_that_stays_out_is_found(monkeypatch):
    monkeypatch.setattr(outages, "MEND_SECONDS", 10.0)
    monkeypatch.setattr(World, "seeds", lambda it: ("nowhere:1",) if it.formed else ("n1:1",))
    world = World(Plan(seed=0, engine="memory", partitions=1, members=1, clients=0))
    world.form()
    outages.Outage(world).demand_join()
    assert "does not get in" in world.history.findings[0].text
