"""The leader of many partitions plans in steps, and a change of its inputs cannot starve it."""

from dynamokv.protocol.membership.agreeing.move_plans import STEPWISE_PARTITIONS, MovePlans
from dynamokv.ring.record import MemberState
from dynamokv.ring.replanning import Presence
from dynamokv.testing.simulation.cluster import Cluster
from tests.ring.plans import replan
from tests.ring.records import ring_record

RING = ring_record(5, partitions=STEPWISE_PARTITIONS)
ALL = Presence(frozenset(RING.region_of))


def leaving(number):
    return RING.marked(node_id=RING.members[number].node_id, state=MemberState.LEAVING)


def with_a_plan():
    plans = MovePlans()
    assert plans.due(leaving(4), ALL, {}, 0.0) == {}
    assert len([*plans.under_way]) >= 5
    return plans


def test_a_plan_in_steps_is_the_same_as_one_at_once():
    plans = with_a_plan()
    assert plans.due(leaving(4), ALL, {}, 0.0) == replan(leaving(4), ALL) != {}
    assert plans.due(leaving(3), ALL, {}, 0.0) == {}
    assert plans.under_way


def test_after_an_outdated_plan_the_next_is_made_at_once():
    plans = with_a_plan()
    assert plans.due(leaving(3), ALL, {}, 0.0) == replan(leaving(3), ALL)
    assert not plans.under_way


def test_a_new_plan_counts_though_the_last_one_for_its_record_was_in_vain():
    plans, record, rooms = MovePlans(), leaving(4), {}
    alone = Presence(frozenset([record.members[4].node_id]))
    for presence in (alone, ALL):
        plans.due(record, presence, rooms, 0.0)
        assert [*plans.under_way]
        assert bool(plans.due(record, presence, rooms, 0.0)) == (presence is ALL)


def test_a_newcomer_gets_its_place_and_its_moves_in_one_record():
    cluster, epochs = Cluster(memory=True, shuffled=False), {}
    settings = {"seeds": ("n1:1",), "partitions": STEPWISE_PARTITIONS}
    first = cluster.start(cluster.machine("n1"), **settings)
    cluster.run_until(lambda: first.ready)
    cluster.watchers.append(
        lambda *_: epochs.setdefault(first.state.ring.epoch, first.state.ring.record)
    )
    second = cluster.start(cluster.machine("n2"), **settings)
    cluster.run_until(lambda: second.ready)
    joined = next(it for it in epochs.values() if len(it.members) == 2)
    assert all(joined.moves)
