"""Plans of campaigns that once failed pass, each within a second or two.

Some plans found bugs of the product. Others found campaigns that asked more of
a ring than it promises. Each plan fails again without its fix. When the faults of campaigns change,
a seed may stop showing its failure, and another seed has to be found.
"""

from __future__ import annotations

import pytest

from dynamokv.storage.lsm.options import Compression, LSMOptions
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play, replay

pytestmark = pytest.mark.slow


def test_a_replaced_member_ends_its_reads_without_a_context() -> None:
    """Every member refused the context of a read that a replaced member had answered.

    Its disk came back after another member had taken its place, and a read was under way. The read
    ended under the newest topology, whose secrets the replaced member does not have.
    """
    replay(
        Plan(
            seed=4515,
            grows=True,
            clients=2,
            latency_us=(100, 20000),
            notice_us=200000,
            hot_keys=4,
            cold_keys=10,
            seconds=7.3,
            families=(("wiped disk", 1.0),),
        )
    )


def test_a_range_that_all_owners_may_have_lost_waits_for_the_operator() -> None:
    """Two owners have damaged tables, and the third a damaged log."""
    outcome = play(
        Plan(
            seed=404842374,
            newcomers=1,
            partitions=4,
            range_rows=4,
            share_rest_ms=(200, 1000),
            stream_block_bytes=1024,
            notice_us=200000,
            disk_us=50,
            tombstone_grace=0.3,
            floors_above=3,
            store=LSMOptions(
                memtable_bytes=16384,
                cache_bytes=0,
                compression=Compression.NONE,
                table_bytes=32768,
                level_bytes=65536,
                level_ratio=2,
                slow_tables=6,
                stop_tables=22,
                scrub_seconds=100.0,
            ),
            hot_keys=2,
            cold_keys=8,
            direct_calls=True,
            read_loans=True,
            begins_with_leases=True,
            bounds=(120000,),
            early_evictions=True,
            values_bytes=600,
            operations_per_second=10.0,
            seconds=2.0,
            families=(("bit rot", 3.0),),
            applications={"cache": 3, "sets": 1, "locks": 2, "touches": 2},
            aftermath=False,
        )
    )
    assert outcome.findings == []
    assert outcome.happened["lost ranges given up"]


def test_both_paths_turn_to_the_same_coordinator_after_the_first() -> None:
    """The fast path went on to another owner than the one that takes over."""
    replay(
        Plan(
            seed=467359216,
            members=4,
            newcomers=3,
            sibling_cap=4,
            hint_bytes=300,
            scan_page_items=16,
            range_rows=7,
            share_rest_ms=(200, 1000),
            stream_block_bytes=64,
            both_paths=True,
            latency_us=(100, 20000),
            notice_us=500,
            disk_us=3000,
            tombstone_grace=0.3,
            floors_above=3,
            tree_check_interval=0.1,
            store=LSMOptions(
                memtable_bytes=65536,
                cache_bytes=4096,
                block_bytes=128,
                compression=Compression.NONE,
                bloom_bits=0,
                table_bytes=65536,
                level_bytes=8192,
                level_ratio=2,
                merge_tables=2,
                slow_tables=4,
                stop_tables=42,
                scrub_seconds=1.0,
            ),
            hot_keys=4,
            cold_keys=10,
            read_lease=0.25,
            read_loans=True,
            begins_with_leases=True,
            early_evictions=True,
            values_bytes=16,
            budget_ms=300,
            operations_per_second=10.0,
            families=(
                ("power cut everywhere", 1.0),
                ("copy behind fallbacks", 1.0),
                ("full disk", 1.0),
                ("clock freeze", 1.0),
                ("power cut", 1.0),
            ),
            applications={
                "sessions": 3,
                "touches": 1,
                "local reads": 2,
                "indexes": 1,
                "stored indexes": 2,
                "atomic keys": 2,
            },
            aftermath=False,
        )
    )


def test_a_bootstrapped_member_needs_only_the_keys_that_it_owns() -> None:
    """With `n=2` of five members, the membership checker expected all keys of the ring."""
    replay(
        Plan(
            seed=1043,
            members=5,
            n=2,
            partitions=16,
            seconds=6.0,
            operations_per_second=20.0,
            families=(("wiped disk", 1.0),),
        )
    )


def test_the_first_seed_of_a_growing_ring_keeps_its_disk() -> None:
    """The campaign wiped the only member that knew of the ring while another one joined.

    With `expect_members=1`, a founder without data founds a second ring unless another process
    tells it of the first.
    """
    replay(
        Plan(
            seed=5,
            grows=True,
            operations_per_second=0.0,
            seconds=1.25,
            families=(("wiped disk", 3.0), ("join", 3.0)),
        )
    )


def test_the_quiet_phase_begins_when_all_disks_are_idle() -> None:
    """Requests of the quiet phase timed out on a disk that was still busy with a stalled commit."""
    replay(
        Plan(
            seed=6,
            members=6,
            clients=0,
            partitions=16,
            hot_keys=1,
            cold_keys=0,
            budget_ms=300,
            operations_per_second=6.25,
            seconds=2.0,
            families=(("stalled disk", 3.0),),
        )
    )


def test_a_comparison_that_was_refused_in_a_move_is_made_again() -> None:
    """A member could never leave: an owner that stayed had been refused by others whose trees were
    not ready yet, and never proved its copy."""
    replay(
        Plan(
            seed=4798,
            members=5,
            n=5,
            clients=3,
            in_flight_max=8,
            hedge_after=0.005,
            notice_us=5_000,
            disk_us=20_000,
            tombstone_grace=3.0,
            hot_keys=1,
            cold_keys=0,
            applications={"atomic keys": 6},
            operations_per_second=8.0,
            seconds=3.0,
            families=(("pause", 3.0), ("wrong address", 0.3), ("leave", 3.0)),
            aftermath=False,
        )
    )


def test_a_disk_that_refuses_writes_makes_no_lost_one_known() -> None:
    """A put was made again on a disk that had refused an earlier write. That failed as well, and
    the next write of this member replaced it at another owner, though no writer had seen it."""
    replay(
        Plan(
            seed=80434,
            n=2,
            clients=2,
            in_flight_max=8,
            latency_us=(100, 20_000),
            disk_us=50,
            hot_keys=1,
            cold_keys=0,
            applications={"atomic keys": 6},
            operations_per_second=8.0,
            seconds=3.0,
            families=(("failing syncs", 1.0), ("bursts", 1.0)),
        )
    )


def test_late_loops_and_bursts_lose_no_increment() -> None:
    """A step did not see its own writes."""
    families = (("clean restart", 2.0), ("late loops", 1.0))
    replay(
        Plan(
            seed=0,
            applications={"atomic keys": 1},
            seconds=4.0,
            operations_per_second=5.0,
            families=families,
        )
    )
