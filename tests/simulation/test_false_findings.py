"""The campaign does not report a fault where the ring did all that it can do.

Some plans moved the only permanent member of a ring to another address. No client had ever heard of
any address that was left, and the campaign demanded that clients find the ring. A member now moves
only if another permanent member stays.

The campaign also compared the replicas of a value that expired during the comparison. One owner had
collected the value and another had not, so the replicas seemed to differ. The campaign now waits
until nothing expires while it compares.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.causality.vector_clock import FLOOR
from dynamokv.storage.lsm.options import Compaction, Compression, LSMOptions
from dynamokv.types import Consistency, Durability
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import replay
from tests.simulation.campaign.world import World
from tests.simulation.histories import ROW, A, B, Story, made_up, token_of_read, token_of_write

SPLIT_WITH_WRONG_CLOCKS = Plan(
    seed=191487158,
    members=9,
    hot_keys=1,
    cold_keys=0,
    operations_per_second=0.0,
    seconds=3.95,
    families=(("settled split", 1.0), ("clock offset", 1.0)),
    applications={"sloppy levels": 3, "sets": 2},
    aftermath=False,
)

MOVING = (
    Plan(
        seed=4832,
        grows=True,
        disk_us=20_000,
        clients=3,
        operations_per_second=0.0,
        families=(("restart elsewhere", 1.0), ("join", 0.3), ("lost newcomer", 3.0)),
    ),
    Plan(
        seed=1274,
        grows=True,
        disk_us=20_000,
        clients=2,
        operations_per_second=0.0,
        seconds=4.0,
        families=(("restart elsewhere", 3.0), ("join", 1.0), ("lost newcomer", 0.3)),
    ),
)


@pytest.mark.slow
@pytest.mark.parametrize("plan", MOVING, ids=lambda plan: f"seed {plan.seed}")
def test_a_permanent_member_stays_where_clients_look(plan: Plan) -> None:
    replay(plan)


@pytest.mark.slow
def test_no_value_expires_while_replicas_are_compared() -> None:
    replay(
        Plan(
            seed=3746,
            n=2,
            partitions=16,
            sibling_cap=4,
            latency_us=(100, 20000),
            disk_us=3000,
            tombstone_grace=1.0,
            tree_check_interval=0.1,
            hot_keys=2,
            cold_keys=0,
            budget_ms=300,
            families=(("full disk", 1.0), ("power cut", 1.0), ("wrong address", 3.0)),
        )
    )


def test_a_client_that_slept_while_all_its_members_left_gets_new_seeds() -> None:
    world = World(Plan(seed=1, members=1, newcomers=1))
    world.form()
    (first,), (client,) = world.members(), world.clients
    client.pause()
    world.join()
    world.cluster.run_until(world.all_ready, 20.0)
    world.leave(first)
    assert world.settle()
    client.resume()
    world.cluster.run(3.0)
    assert client.state.peers.up == {member.state.node_id for member in world.members()}
    assert first not in world.members()


def test_two_members_without_a_client_may_probe_each_other() -> None:
    replay(Plan(seed=1, members=2, clients=0, operations_per_second=0.0, seconds=0.5))


@pytest.mark.slow
def test_a_former_owner_may_be_a_fallback_replica_before_the_client_knows() -> None:
    """The campaign looked for the row at a member that held it as a hint."""
    replay(
        Plan(
            seed=660,
            newcomers=3,
            partitions=16,
            sibling_cap=4,
            scan_page_items=16,
            hedge_after=0.005,
            latency_us=(100, 20000),
            notice_us=200000,
            disk_us=20000,
            tombstone_grace=3.0,
            tree_check_interval=1.0,
            store=LSMOptions(
                memtable_bytes=4096,
                cache_bytes=262144,
                block_bytes=128,
                compression=Compression.NONE,
                bloom_bits=4,
                compaction=Compaction.SIZE_TIERED,
                table_bytes=2048,
                level_bytes=8192,
                merge_tables=2,
                slow_tables=4,
                stop_tables=20,
                scrub_seconds=1.0,
            ),
            hot_keys=2,
            cold_keys=0,
            applications={"sessions": 2},
            values_bytes=16,
            budget_ms=300,
            seconds=4.5,
            families=(
                ("reordering", 0.3),
                ("very late", 1.0),
                ("full queues", 1.0),
                ("slow links", 0.3),
                ("broken links", 0.3),
                ("power cut", 0.3),
                ("kill everything", 0.3),
                ("wiped disk", 1.0),
                ("join", 1.0),
                ("stale contexts", 0.3),
                ("bursts", 1.0),
                ("restarted newcomer", 3.0),
            ),
            aftermath=False,
        )
    )


@pytest.mark.slow
def test_a_stray_that_joined_where_a_clone_had_made_room_is_removed() -> None:
    replay(
        Plan(
            seed=929,
            members=5,
            newcomers=1,
            n=2,
            clients=3,
            partitions=64,
            in_flight_max=8,
            hint_bytes=3072,
            scan_page_items=16,
            latency_us=(500, 500),
            notice_us=5000,
            disk_us=50,
            tombstone_grace=3.0,
            tree_check_interval=0.1,
            store=LSMOptions(
                memtable_bytes=4096,
                cache_bytes=4096,
                block_bytes=128,
                bloom_bits=0,
                table_bytes=2048,
                level_bytes=65536,
                merge_tables=2,
                slow_tables=4,
                stop_tables=42,
                scrub_seconds=100.0,
            ),
            hot_keys=4,
            cold_keys=0,
            applications={"sessions": 2, "atomic keys": 1},
            values_bytes=64,
            families=(
                ("one-way cut", 0.3),
                ("broken links", 1.0),
                ("failing writes", 0.3),
                ("clock jump", 3.0),
                ("pause", 3.0),
                ("cloned disk", 1.0),
                ("stale contexts", 1.0),
                ("wrong address", 1.0),
                ("busy member", 1.0),
            ),
            aftermath=False,
        )
    )


@pytest.mark.slow
def test_a_leave_does_not_wait_for_a_replaced_member_that_runs_again() -> None:
    """Of the two owners that stay, the lost one lacks a write. Each quorum includes the other."""
    replay(
        Plan(
            seed=45015,
            clients=3,
            tombstone_grace=0.3,
            hot_keys=1,
            cold_keys=0,
            operations_per_second=8.0,
            seconds=2.6,
            families=(
                *(("slow disk", 0.3), ("failing syncs", 1.0), ("power cut", 1.0)),
                *(("wiped disk", 3.0), ("join", 0.3), ("restarted newcomer", 0.3)),
                *(("leave", 3.0), ("lost member", 1.0), ("visitor", 1.0)),
            ),
        )
    )


@pytest.mark.slow
def test_a_removed_member_is_started_once_when_the_ring_settles() -> None:
    """The operator restarted it, and then again as a machine that had been down."""
    replay(
        Plan(
            seed=72525605,
            members=5,
            newcomers=1,
            partitions=4,
            latency_us=(100, 20000),
            notice_us=200000,
            hot_keys=2,
            cold_keys=10,
            remove_after=3.0,
            operations_per_second=6.0,
            seconds=13.0,
            families=(("long outage", 1.0), ("duplication", 0.3)),
            aftermath=False,
        )
    )


@pytest.mark.slow
def test_a_sloppy_write_may_fail_if_its_side_refuses_its_timestamp() -> None:
    """Clocks differed by more than ``max_clock_drift``, and the write still had to succeed."""
    replay(replace(SPLIT_WITH_WRONG_CLOCKS, seed=13, members=5, partitions=1, seconds=4.0))


@pytest.mark.slow
def test_a_read_may_miss_a_sloppy_write_whose_timestamp_the_owners_refused() -> None:
    """A fallback member took it in their place, and they still had to know it."""
    replay(replace(SPLIT_WITH_WRONG_CLOCKS, read_lease=0.25, begins_with_leases=True))


@pytest.mark.slow
def test_a_second_region_needs_no_more_copies_than_the_first_has():
    families = (("added region", 0.7), ("change of n", 2.0))
    idle = {"clients": 0, "hot_keys": 1, "cold_keys": 0, "operations_per_second": 0.0}
    replay(Plan(seed=472, members=5, n=2, sites="aaabb", seconds=0.5, families=families, **idle))


@pytest.mark.slow
def test_the_first_region_gets_no_further_host_while_it_takes_its_name():
    """That host had no region, so it began a third one, which waited for ever for more members."""
    families = (("added region", 0.5), ("change of n", 1.0))
    idle = {"clients": 0, "hot_keys": 1, "cold_keys": 0, "operations_per_second": 0.05}
    ring = {"members": 5, "n": 2, "sites": "aabbb", "latency_us": (100, 2000)}
    replay(Plan(seed=841267824, seconds=3.0, families=families, **ring, **idle))


def test_a_write_that_only_a_client_knew_is_not_erased_by_an_earlier_floor():
    """Its member was removed behind a cut, and the owners have raised a floor without it."""
    story = Story(durable=False)
    lost = story.put(A, 5, b"lost")
    story.history.of(ROW).give(token := token_of_read(lost), story.history.of(ROW).seen(lost).known)
    story.minted(b"first", first := made_up({FLOOR: 10, B: 11}, (B, 11, b"first")))
    both = made_up({FLOOR: 10, B: 12}, (B, 11, b"first"), (B, 12, b"second"))
    story.minted(b"second", both, first, token)
    story.history.stored(ROW, None, first)
    assert story.broken == []


@pytest.mark.parametrize(("has_arrived", "broken"), [(False, []), (True, [Rule.DELETES])])
def test_a_floor_does_not_deliver_the_lost_write_of_a_receipt(has_arrived, broken):
    """What that write had replaced stays at the owners, as it does without a floor."""
    story = Story(durable=False)
    old = story.put(B, 3, b"old")
    story.told(b"old", receipt := token_of_write(b"", B, 3))
    story.put(A, 5, b"lost", token=receipt)
    story.told(b"lost", receipt := token_of_write(receipt, A, 5), Consistency.ONE)
    held = made_up({A: 5, B: 3}, (B, 3, b"old")) if has_arrived else old
    both = made_up({FLOOR: 10, B: 11}, (B, 3, b"old"), (B, 11, b"new"))
    story.minted(b"new", both, held, receipt)
    assert story.broken == broken


@pytest.mark.slow
def test_a_member_is_closed_if_a_new_leader_grants_its_interrupted_leave():
    """The operator waited for it to come back, since its stay had succeeded."""
    families = (("regrouping", 1.0), ("kill", 1.0), ("pause", 0.5), ("flapping fallback", 3.0))
    replay(
        Plan(
            seed=459138478,
            members=6,
            n=2,
            clients=0,
            partitions=16,
            durability=Durability.OS,
            engine="memory",
            hot_keys=1,
            cold_keys=0,
            operations_per_second=0.0,
            seconds=4.0,
            families=(*families, ("called-off leave", 1.0)),
        )
    )


@pytest.mark.slow
def test_a_removed_member_may_drop_its_own_hint_below_the_floor_of_the_ring():
    """Its write was lost with it, and the owners were blamed for erasing that."""
    replay(
        Plan(
            seed=686750202,
            members=5,
            partitions=4,
            notice_us=200000,
            disk_us=3000,
            tombstone_grace=0.3,
            floors_above=3,
            hot_keys=1,
            cold_keys=0,
            operations_per_second=0.0,
            seconds=3.7,
            families=(("removal behind a cut", 3.0),),
            applications={"sloppy levels": 3},
        )
    )


@pytest.mark.slow
def test_an_owner_may_draw_an_actor_that_looks_like_that_of_a_fallback_member():
    """Its reissued write was not noted, so the receipt seemed to name none."""
    idle = {"clients": 0, "hot_keys": 1, "cold_keys": 0, "operations_per_second": 0.0}
    replay(Plan(seed=885039431, seconds=0.17, families=(("write beside deletes", 2.0),), **idle))
