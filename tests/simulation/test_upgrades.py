"""Rings are upgraded and rolled back under faults, and the checkers of releases and frames bite."""

from dataclasses import replace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.features import PeerFeatures
from dynamokv.protocol.membership.agreeing.ring_level import RingLevel
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FINISHED_LEVEL, RELEASES
from dynamokv.wire.schema import TAG_OF
from tests.protocol.cluster import plain_cluster
from tests.protocol.single_node import put_request
from tests.simulation import kinds
from tests.simulation.campaign.earlier_releases import EARLIER, LAST_TAGS
from tests.simulation.campaign.findings import Rule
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
OLD_RING = replace(QUIET, earlier_releases=3, seconds=4.0)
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


def test_plans_have_each_earlier_release_and_each_way_to_upgrade():
    plans = [*map(UPGRADES.draw, range(40))]
    assert {it.release for it in plans} == {*EARLIER}
    assert {it.upgrade for it in plans} == {"rolling", "finished", "rolled back"}
    assert all(it.earlier_releases >= it.members for it in plans)
    assert {*EARLIER} <= LAST_TAGS.keys()
    assert max(LAST_TAGS.values()) <= max(TAG_OF.values())


@pytest.mark.slow
@pytest.mark.parametrize("release", [EARLIER[0], EARLIER[-1]])
def test_a_ring_is_upgraded_member_by_member_and_finishes_only_then(release):
    plan = replace(UNDER_FAULTS, release=release, upgrade="finished")
    outcome, named, of_ring = play_and_watch_levels(plan)
    assert (outcome.happened["members upgraded"], outcome.happened["rings upgraded"]) == (3, 1)
    assert named == {RELEASES[release], max(RELEASES.values())}
    assert max(of_ring) >= FINISHED_LEVEL
    assert outcome.happened["finishing refused"] or RELEASES[release] >= FINISHED_LEVEL


@pytest.mark.slow
def test_a_ring_goes_back_with_the_level_that_its_counters_need():
    users = {"counters": 1, "transfers": 1}
    plan = replace(OLD_RING, release="0.6.0", upgrade="rolled back", applications=users)
    outcome, named, of_ring = play_and_watch_levels(replace(plan, families=(("kill", 1.0),)))
    happened = outcome.happened
    assert happened["members upgraded with rollback_to"] == happened["members rolled back"] == 3
    assert happened["rings rolled back"] == 1
    assert named == {max(of_ring)} == {RELEASES["0.6.0"]}


@pytest.mark.slow
def test_a_level_that_closes_the_way_back_is_found(monkeypatch):
    monkeypatch.setattr(RingLevel, "_obstacle", lambda *_: None)
    monkeypatch.setattr(RingLevel, "_all_have", lambda *_: True)
    users = {"counters": 1}
    plan = replace(OLD_RING, release="0.5.0", upgrade="rolled back", applications=users)
    assert Rule.RELEASES in rules_broken_by(plan)


@pytest.mark.slow
def test_a_message_that_an_earlier_release_lacks_is_found(monkeypatch):
    monkeypatch.setattr(PeerFeatures, "supports", lambda *_: True)
    assert Rule.RELEASES in rules_broken_by(replace(QUIET, earlier_releases=1, seconds=3.0))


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
