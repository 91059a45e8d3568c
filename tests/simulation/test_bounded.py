"""Runs of bounded members find nothing, and do find a ring that does not make room."""

from dataclasses import replace

import pytest

from dynamokv.protocol.extensions.eviction.backpressure import WaitingWrites
from dynamokv.protocol.extensions.eviction.evictor import Evictor
from dynamokv.protocol.extensions.polls.watch.replicas import WatchedReplicas
from dynamokv.runtime.calls.put_order import PutOrder
from dynamokv.runtime.waiting import needs
from dynamokv.storage.lsm.options import Compression, LSMOptions
from dynamokv.testing.simulation.bound import SimulatedBound
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play, replay

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

CALM = Plan(
    seed=0,
    partitions=4,
    engine="memory",
    bounds=(120_000,),
    applications={"cache": 3},
    operations_per_second=0.0,
    seconds=1.0,
    aftermath=False,
)


FILES = replace(
    CALM,
    engine="lsm",
    store=LSMOptions(memtable_bytes=16_000, table_bytes=32_000, compression=Compression.NONE),
)


def found_in(plan):
    return "\n".join(map(str, play(plan).findings))


def test_disks_that_other_programs_fill_are_no_finding():
    outcome = play(replace(CALM, seconds=3.0, families=(("crowded disk", 3.0),)))
    assert outcome.findings == []
    assert outcome.struck["crowded disk"] > 1


def test_a_ring_that_evicts_nothing_is_found(monkeypatch):
    monkeypatch.setattr(Evictor, "wake", lambda *_, **__: None)
    assert "a marked write fails" in found_in(CALM)


def test_a_store_that_passes_its_bound_is_found(monkeypatch):
    monkeypatch.setattr(Evictor, "wake", lambda *_, **__: None)
    monkeypatch.setattr(WaitingWrites, "hold", lambda *_: None)
    monkeypatch.setattr(SimulatedBound, "measure", lambda _: None)
    assert "times its bound" in found_in(CALM)


@pytest.mark.parametrize(
    ("fault", "changes", "state"),
    [
        ("bit rot", {}, "evicted from damaged files"),
        ("damaged log", {"small_space": True}, "evicted from a small space"),
        ("join", {"newcomers": 1, "stream_block_bytes": 1024}, "streamed under a size limit"),
    ],
)
def test_bounds_on_files_meet_damage_and_streams(fault, changes, state):
    plan = replace(FILES, seconds=2.0, families=((fault, 3.0),), **changes)
    for seed in range(10):
        outcome = play(replace(plan, seed=seed))
        assert outcome.findings == []
        if outcome.happened[state] and outcome.struck[fault]:
            return
    pytest.fail(f"no run has reached {state!r}")


@pytest.mark.parametrize("small_space", [False, True])
def test_files_from_which_nothing_is_evicted_are_found(monkeypatch, small_space):
    monkeypatch.setattr(Evictor, "wake", lambda *_, **__: None)
    assert "a marked write fails" in found_in(replace(FILES, small_space=small_space))


def test_no_eviction_is_demanded_of_owners_without_a_bound():
    assert found_in(replace(CALM, n=1, bounds=(None,))) == ""


def test_a_watcher_that_misses_an_eviction_is_found(monkeypatch):
    monkeypatch.setattr(WatchedReplicas, "on_changed", lambda *_: [])
    assert "a watcher of an evicted key shows [True]" in found_in(CALM)


def test_a_write_that_overtakes_one_of_its_key_is_found(monkeypatch):
    plan = replace(CALM, seconds=3.0, applications={"cache": 3, "write order": 6})
    assert not found_in(plan)
    # Both the caller and the member keep the order of writes that wait for room.
    monkeypatch.setattr(PutOrder, "add", lambda *_: True)
    monkeypatch.setattr(needs, "names_written", lambda _: ())
    assert "(order)" in found_in(plan)


def test_the_expiry_sweep_is_no_finding_without_bounds():
    """It runs once a member has been away for ten seconds."""
    plan = Plan(
        seed=0,
        partitions=4,
        tombstone_grace=0.3,
        remove_after=12.0,
        hot_keys=1,
        cold_keys=10,
        applications={"touches": 1, "listings": 1, "watches": 4, "local copies": 1},
        values_bytes=2_000,
        operations_per_second=8.0,
        seconds=15.0,
        families=(("long cut", 1.0),),
    )
    outcome = play(plan)
    assert outcome.findings == []
    assert outcome.happened["expired_freed"]


def test_a_removal_that_starts_again_and_ends_at_once_is_no_put():
    replay(
        Plan(
            seed=104,
            newcomers=1,
            partitions=4,
            latency_us=(100, 20000),
            notice_us=500,
            disk_us=3000,
            tombstone_grace=1.0,
            hot_keys=2,
            cold_keys=4,
            direct_calls=True,
            engine="memory",
            bounds=(120000, 200000),
            applications={"atomic keys": 1, "locks": 2, "local copies": 1, "cache": 3},
            early_evictions=True,
            values_bytes=600,
            operations_per_second=12.0,
            seconds=2.0,
            families=(
                ("held messages", 3.0),
                ("reordering", 1.0),
                ("older copy", 1.0),
                ("abandoned requests", 3.0),
            ),
            heals=False,
            aftermath=False,
        )
    )


def test_a_worker_may_take_an_eviction_for_its_lost_delete():
    replay(
        Plan(
            seed=156,
            members=4,
            newcomers=1,
            partitions=4,
            notice_us=500,
            hot_keys=2,
            cold_keys=4,
            workers=1,
            engine="memory",
            bounds=(120000, 200000),
            applications={"cache": 3},
            early_evictions=True,
            values_bytes=600,
            operations_per_second=12.0,
            seconds=2.0,
            families=(
                ("one-way cut", 3.0),
                ("broken links", 1.0),
                ("join", 1.0),
                ("wiped disk", 1.0),
                ("takeover", 1.0),
                ("abandoned requests", 3.0),
            ),
            heals=False,
            aftermath=False,
        )
    )


def test_a_member_that_hands_over_after_healing_is_started_again():
    replay(
        Plan(
            seed=325,
            members=4,
            newcomers=1,
            n=2,
            partitions=4,
            latency_us=(100, 20000),
            notice_us=500,
            tombstone_grace=0.3,
            hot_keys=2,
            cold_keys=4,
            workers=1,
            direct_calls=True,
            read_lease=0.5,
            begins_with_leases=True,
            engine="memory",
            bounds=(120000,),
            families=(("takeover", 1.0),),
            applications={"atomic keys": 1, "cache": 3},
            values_bytes=600,
            operations_per_second=12.0,
            seconds=2.0,
            aftermath=False,
        )
    )
