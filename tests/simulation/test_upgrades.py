"""Rings are upgraded and rolled back under faults, and the checkers of releases and frames bite."""

from dataclasses import replace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.ring_level import RingLevel
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.ring.record_codec import BASE_FORMAT, decode, encode
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.generated import WRITERS
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.previous_release import PeerWriters
from tests.documents import ROOT
from tests.protocol.cluster import plain_cluster
from tests.protocol.single_node import put_request
from tests.simulation import kinds
from tests.simulation.campaign import old_records, upgrades
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.old_records import old_forms
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.presets import UPGRADES
from tests.simulation.campaign.run import play
from tests.simulation.rejected_frames import RejectedFrameError

QUIET = Plan(
    seed=1,
    engine="memory",
    partitions=2,
    cold_keys=4,
    operations_per_second=10.0,
    seconds=1.0,
    heals=False,
    aftermath=False,
)
OLD_RING = replace(QUIET, previous_members=3, previous_client=True, seconds=4.0)
UNDER_FAULTS = replace(OLD_RING, families=(("kill", 1.0), ("partition", 1.0)), heals=True)


def play_and_watch_levels(plan):
    """The outcome, the levels that members have named to each other, and those of the ring."""
    named, of_ring = set(), set()

    def watch(process, event, _effects):
        if type(event) is e.Received and type(event.message) is m.Features:
            named.add(event.message.level)
        if record := process.state.ring.topology:
            of_ring.add(record.level)

    outcome = play(plan, watch)
    assert outcome.findings == []
    assert all(outcome.struck.values())
    assert outcome.writes
    return outcome, named, of_ring


def rules_broken_by(plan, watcher=None):
    return {finding.rule for finding in play(plan, watcher).findings}


def test_plans_have_each_way_to_upgrade():
    plans = [*map(UPGRADES.draw, range(40))]
    assert {it.upgrade for it in plans} == {"rolling", "finished", "rolled back", "restarted"}
    assert all(it.previous_members >= it.members for it in plans)


@pytest.mark.slow
def test_a_ring_is_upgraded_member_by_member_and_finishes_only_then():
    outcome, named, of_ring = play_and_watch_levels(replace(UNDER_FAULTS, upgrade="finished"))
    assert (outcome.happened["members upgraded"], outcome.happened["rings upgraded"]) == (3, 1)
    assert named == of_ring == {BASE_LEVEL, FEATURE_LEVEL}
    assert outcome.happened["finishing refused"]


@pytest.mark.slow
def test_a_ring_with_rollback_to_refuses_to_finish_and_goes_back():
    users = {"counters": 1, "transfers": 1}
    plan = replace(OLD_RING, upgrade="rolled back", applications=users, families=(("kill", 1.0),))
    outcome, named, of_ring = play_and_watch_levels(plan)
    happened = outcome.happened
    assert happened["members upgraded with rollback_to"] == happened["members rolled back"] == 3
    assert happened["rings rolled back"] == 1
    assert happened["finishing refused"]
    assert named == of_ring == {BASE_LEVEL}


@pytest.mark.slow
def test_a_level_that_closes_the_way_back_is_found(monkeypatch):
    monkeypatch.setattr(RingLevel, "_obstacle", lambda *_: None)
    monkeypatch.setattr(RingLevel, "_all_have", lambda *_: True)
    assert Rule.RELEASES in rules_broken_by(replace(OLD_RING, upgrade="rolled back"))


@pytest.mark.slow
def test_a_message_that_the_previous_release_cannot_read_is_found(monkeypatch):
    monkeypatch.setattr(PeerWriters, "of", lambda *_: WRITERS)
    assert Rule.RELEASES in rules_broken_by(replace(QUIET, previous_members=1))


@pytest.mark.parametrize("number", range(1, BASE_FORMAT))
def test_the_simulation_can_write_each_old_format(number):
    golden = codec.decode((ROOT / "tests" / "golden" / f"record-ring-v{number}.bin").read_bytes())
    record = replace(decode(golden), regrouping_held=number != 6)
    assert number in [it[0] for it in old_forms(encode(record))]


@pytest.mark.slow
def test_whole_rings_restart_from_old_records_with_moves_votes_and_a_dead_member():
    families = (("join", 2.0), ("leave", 1.0), ("power cut", 0.5))
    plan = replace(OLD_RING, upgrade="restarted", newcomers=2, families=families, heals=True)
    missing = {*old_records.RARE_STATES, "members dead through a restart"}
    for seed in range(20):
        outcome = play(replace(plan, seed=seed))
        assert outcome.findings == [], outcome.plan
        if not (missing := missing - {*+outcome.happened}):
            break
    assert not missing


@pytest.mark.slow
def test_a_lifted_record_is_stored_before_its_member_serves():
    outcome = play(replace(OLD_RING, upgrade="restarted", seconds=2.0))
    assert outcome.findings == []
    assert outcome.happened["old records lifted"] >= 2


@pytest.mark.slow
def test_the_level_waits_for_a_member_that_has_stayed_dead_through_a_restart(monkeypatch):
    """The leader checks that itself, whatever the member that was asked has let through."""
    monkeypatch.setattr(upgrades, "DEAD_SHARE", 1.0)
    monkeypatch.setattr(RingLevel, "_obstacle", lambda *_: None)
    plan = replace(OLD_RING, upgrade="restarted", seconds=15.0)
    _, named, of_ring = play_and_watch_levels(plan)
    assert FEATURE_LEVEL in named
    assert of_ring == {BASE_LEVEL}


def spoil_row_keys(_process, _event, effects):
    """A watcher that acts as a faulty sender: its writes name a row that cannot exist."""
    for at, effect in enumerate(effects):
        if type(effect) is e.Send and type(effect.message) is m.Replicate:
            effects[at] = e.Send(effect.peer, effect.message._replace(keys=[b"no row"]))


@pytest.mark.slow
def test_a_rejected_frame_is_a_finding_with_its_reason():
    (finding,) = play(QUIET, spoil_row_keys).findings
    assert finding.rule is Rule.FRAMES
    assert "Replicate" in finding.text


@pytest.mark.slow
def test_a_rejected_frame_fails_a_seed_of_any_kind():
    def run(_seed):
        cluster = plain_cluster()
        cluster.watchers.append(spoil_row_keys)
        cluster.ask(cluster.ring(3)[0], put_request())

    (finding,) = kinds.Kind(run).play(0).findings
    assert RejectedFrameError.__name__ in finding
