"""A sloppy write outlives the member, or the partition, that had its only copy."""

import math

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.progress import blocked_by
from dynamokv.records.keys import name_of
from dynamokv.types import Consistency
from dynamokv.wire.messages import Failed, Management
from dynamokv.wire.messages.stops import HintsLeft
from tests.protocol.membership.changing_ring import ChangingRing, core_of, fill, in_order, record_of
from tests.testing.simulation.clusters import held, put, put_of, values

pytestmark = pytest.mark.slow

KEYS = [f"sloppy {number}" for number in range(24)]


def written_alone(count=5, **settings):
    """A ring whose last member is cut off, and has the only copies of ``KEYS``."""
    ring = ChangingRing(count, partitions=8, **settings)
    ring.cluster.run(1.0)
    *ring.members, holder = in_order(ring)
    ring.cluster.network.partition([holder.address], [it.address for it in ring.members])
    ring.cluster.run(3.0)
    for key in KEYS:
        put(ring.cluster, holder, key, "kept", level=Consistency.ANY)
    return ring, holder


def stall_delivery(member):
    """It sends no hints. Returns what ends that."""
    delivery = core_of(member).hint_delivery
    delivery.deliver = lambda _: []
    return lambda: vars(delivery).pop("deliver")


def departing(action=Management.LEAVE, **settings):
    """The holder has given its partitions away, but none of its hints."""
    ring, holder = written_alone(**settings)
    resume = stall_delivery(holder)
    ring.cluster.network.heal()
    ring.cluster.run(3.0)
    ticket = ring.call(holder, action, holder.address)
    ring.cluster.run_until(lambda: not holder.state.ring.owns_data, 30, every=0.1)
    ring.cluster.run(2.0)
    assert ticket not in holder.replies
    return ring, holder, ticket, resume


def check(ring):
    ring.cluster.run(5.0)
    assert {key: values(ring.cluster, ring.members[0], key) for key in KEYS} == {
        key: ["kept"] for key in KEYS
    }


def warnings_of(ring):
    """A list that gets all later log lines about undelivered hints."""
    found = []
    ring.cluster.watchers.append(
        lambda _, __, effects: found.extend(
            it.text for it in effects if type(it) is e.Report and "undelivered" in it.text
        )
    )
    return found


@pytest.mark.parametrize("action", [Management.LEAVE, Management.HAND_OVER])
def test_a_leave_ends_only_when_the_hints_are_handed_on(action):
    """It ended when the partitions had moved, and the store was marked as safe to delete."""
    ring, holder, ticket, resume = departing(action)
    assert "hints" in blocked_by(core_of(ring.members[1]).life, holder.state.node_id, leaves=True)
    ring.kill(ring.members[-1])
    resume()
    assert ring.result(holder, ticket) == {}
    assert core_of(holder).life.has_handed_over
    ring.kill(holder)
    check(ring)


def test_hints_go_to_another_member_while_all_owners_are_down():
    ring, holder, ticket, resume = departing(n=1)
    ring.kill(owner := ring.members[-1])
    assert owner.state.node_id in holder.state.hints.by_target
    for member in ring.members:  # as after a tombstone collection in other partitions
        member.state.horizons.promise(holder.state.hybrid.last + 1)
    resume()
    assert ring.result(holder, ticket) == {}
    ring.kill(holder)
    ring.back(owner)
    check(ring)


def test_a_member_that_crashes_with_hints_left_is_waited_for():
    ring, holder, _, _ = departing()
    ring.kill(holder)
    ring.cluster.run(15.0)
    leader, node_id = ring.leader(), holder.state.node_id
    assert "start it" in blocked_by(core_of(leader).life, node_id, leaves=True)
    ring.back(holder)
    check(ring)
    assert record_of(leader).member(node_id) is None


def test_a_leave_that_the_ring_ends_during_a_cut_says_to_keep_the_directory():
    """Success would tell the caller to delete the only copies."""
    ring, holder = written_alone()
    ticket = ring.call(holder, Management.LEAVE, holder.address)
    assert (
        ring.result(ring.members[0], ring.call(ring.members[0], Management.LEAVE, holder.address))
        == {}
    )
    ring.cluster.network.heal()
    ring.cluster.run_until(lambda: ticket in holder.replies, 30, every=0.1)
    assert type(failed := holder.replies[ticket]) is Failed
    assert "keep its data directory" in str(failed)


def test_a_leave_that_is_cut_off_in_its_last_epoch_says_so_too():
    """The member had missed no record but the last, so the call succeeded."""
    ring = ChangingRing(4, partitions=8)
    *ring.members, leaving = in_order(ring)
    core_of(leaving).handoff._send = lambda *_: []
    leaving.state.custody.on_copied = lambda *_: None
    ticket = ring.call(leaving, Management.LEAVE, leaving.address)
    ring.cluster.run_until(lambda: not leaving.state.ring.owns_data, 30, every=0.1)
    ring.cluster.run(1.0)
    leader, epoch = ring.leader(), leaving.state.ring.epoch
    ring.cluster.network.partition([leaving.address], [it.address for it in ring.members])
    ring.cluster.run_until(lambda: not record_of(leader).member(leaving.state.node_id), 30)
    ring.cluster.network.heal()
    ring.cluster.run_until(lambda: ticket in leaving.replies, 30, every=0.1)
    assert (leaving.state.ring.epoch, core_of(leaving).life.has_handed_over) == (epoch + 1, False)
    assert "keep its data directory" in str(leaving.replies[ticket])


def test_a_leave_with_hints_on_a_full_disk_says_so_too():
    """The ring awaits no full disk, so the call succeeded with the only copies left behind."""
    ring, holder = written_alone()
    stall_delivery(holder)
    fill(ring, holder)
    ring.cluster.network.heal()
    ring.cluster.run(3.0)
    ticket = ring.call(holder, Management.LEAVE, holder.address)
    ring.cluster.run_until(lambda: ticket in holder.replies, 30, every=0.1)
    assert "keep its data directory" in str(holder.replies[ticket])


def test_a_departing_member_acknowledges_no_sloppy_write():
    ring, holder, _, _ = departing()
    ring.kill(*ring.members)
    ring.cluster.run(3.0)
    assert type(ring.cluster.ask(holder, put_of("late", "lost", Consistency.ANY))) is Failed


def test_a_member_in_memory_says_that_its_hints_end_with_it():
    ring, holder = written_alone(durable=False)
    warnings = warnings_of(ring)
    ring.cluster.stop(holder)
    assert "data_dir" in warnings[0]


def test_an_owner_whose_partition_moves_while_it_is_away_keeps_its_sloppy_writes():
    """It deleted the partition at its return, and with it the only copies."""
    ring, holder = written_alone(3)
    newcomers = [ring.start(name) for name in ("n4", "n5")]
    ring.cluster.network.partition([holder.address], [it.address for it in newcomers])
    ring.cluster.run_until(lambda: all(it.ready for it in newcomers), 60, every=0.1)
    delivery = core_of(holder).hint_delivery
    delivery.tick = lambda _: setattr(delivery, "due", math.inf) or []  # as if the count took long
    ring.cluster.network.heal()
    ring.cluster.run(6.0)
    del delivery.tick
    delivery.due = 0.0
    check(ring)
    moved = [key for key in KEYS if not holder.state.ring.owns(name_of(b"", key.encode()))]
    assert moved
    assert not any(held(holder, key) for key in moved)


def test_a_departing_member_may_hold_hints_until_it_reports_none():
    ring, holder, _, _ = departing()
    leader, member = ring.leader(), holder.state.node_id
    reports = core_of(leader).life.changes.hint_reports
    assert reports.may_hold_hints(member)
    reports.handlers[HintsLeft](member, HintsLeft(leader.state.ring.epoch, 0))
    assert not reports.may_hold_hints(member)
