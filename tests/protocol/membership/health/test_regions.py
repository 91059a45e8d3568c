"""What a member says of each region: in its status, its log and its metrics."""

from dataclasses import replace

import pytest

from dynamokv.contrib.prometheus import exposition
from dynamokv.errors import Unavailable
from dynamokv.protocol.membership.health.health_log import WARN_SECONDS
from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.protocol.membership.health.regions import region_fault, region_healths
from dynamokv.ring.regions import Stage, stage_of
from dynamokv.testing import Ring
from dynamokv.types import Consistency

TWO = ["eu"] * 3 + ["us"] * 3
LOCAL, EACH, QUORUM = Consistency.LOCAL_QUORUM, Consistency.EACH_QUORUM, Consistency.QUORUM


def warnings(ring, member):
    """What a member logs until its faults have lasted."""
    found = []

    def note(process, _, effects):
        if process is member.session.process:
            found.extend(it.text for it in effects if getattr(it, "level", "") == "WARNING")

    ring.cluster.watchers.append(note)
    ring.advance(WARN_SECONDS + 4)
    ring.cluster.watchers.remove(note)
    return found


def ready_at(member):
    return {LOCAL, EACH, QUORUM}.intersection(member.status()["ready_at"])


@pytest.mark.slow
def test_in_a_cut_each_side_is_ready_for_the_levels_that_it_serves():
    with Ring(6, regions=TWO, round_trip=0.06, consistency="local_quorum") as ring:
        eu, us = ring["n1"], ring["n4"]
        ring.advance(3)
        status = eu.status()
        assert (status["region"], status["n"], status["replicas"]) == ("eu", 3, 3)
        assert (status["write_copies"], status["degraded"]) == (6, False)
        assert status["regions"]["us"]["round_trip"] == pytest.approx(0.06, abs=0.01)
        assert ready_at(eu) == ready_at(us) == {LOCAL, EACH, QUORUM}

        ring.cut_off("us")
        ring.advance(2)
        eu.put("key", 1)
        [warning] = warnings(ring, eu)
        assert warning.startswith("region 'us' is cut off")
        assert (ready_at(eu), ready_at(us)) == ({LOCAL, QUORUM}, {LOCAL})
        status = eu.status()
        assert status["healthy"]
        assert (status["majority_lost"], status["horizons"]["stopped_by"]) == ("", ["us"])
        assert status["degraded_because"] == (
            "region 'us' is cut off, and some keys are down to 3 of 6 copies"
        )
        assert status["regions"]["us"]["lag"] >= WARN_SECONDS
        assert status["regions"]["eu"]["lag"] == 0
        exported = exposition(status, eu.metrics())[1].decode()
        assert 'dynamokv_region_cut_off{region="us"} 1.0' in exported
        assert 'dynamokv_region_members_up{region="eu"} 3.0' in exported
        advice = us.status()["majority_lost"]
        assert f"drop-region {us.address} eu --accept-loss" in advice
        assert "splits the ring" in advice

        ring.heal()
        ring.advance(10)
        for member in (eu, us):
            regions = member.status()["regions"].values()
            assert [(it["up"], it["lag"], it["notice"]) for it in regions] == [(3, 0, "")] * 2


@pytest.mark.slow
def test_a_level_that_fails_in_a_cut_names_the_region():
    with Ring(2, n=1, regions=["eu", "us"], consistency="each_quorum") as ring:
        ring.cut_off("us")
        ring.advance(12)
        for member, other in zip(ring, ("us", "eu"), strict=True):
            status = member.status()
            assert not status["ready"]
            assert status["not_ready_because"].count(f"region '{other}' is cut off") == 1


@pytest.mark.slow
def test_the_lag_includes_a_write_that_was_sent_before_the_cut_was_noticed():
    """Such a write leaves no hint, and the lag stayed 0 for the whole cut."""
    with Ring(2, n=1, regions=["eu", "us"], consistency="local_quorum") as ring:
        ring.cut_off("us")
        ring[0].put("key", 1)
        ring.advance(12)
        assert not ring[0].status()["hints"]
        assert ring[0].status()["regions"]["us"]["lag"] == pytest.approx(12, abs=2)
        ring.heal()
        ring.advance(10)
        assert ring[0].status()["regions"]["us"]["lag"] == 0
        assert ring[1].get("key") == 1


@pytest.mark.slow
def test_an_error_in_a_cut_says_why_the_owners_that_answer_do_not_suffice():
    """It said "needed 2" and "3 of 6 owners can answer", or advised the caller's own level."""
    with Ring(2, n=1, regions=["eu", "us"], consistency="local_quorum") as ring:
        ring.cut_off("us")
        ring.advance(12)
        with pytest.raises(Unavailable, match="a majority in each region"):
            ring[0].put("key", 1, consistency=EACH)
        with pytest.raises(Unavailable, match="listings") as raised:
            list(ring[1].keys())
        assert "each region" not in str(raised.value)


@pytest.mark.slow
def test_a_first_region_without_a_name_is_given_up_by_its_members():
    with Ring(1, n=1) as ring:
        us = ring.add(region="us")
        ring.crash("n1")
        ring.advance(3)
        assert "the first region is cut off" in us.status()["majority_lost"]
        assert f"recover {us.address} --accept-loss n1:" in us.status()["majority_lost"]


@pytest.mark.slow
def test_a_misspelt_region_is_reported_and_only_its_member_is_not_ready():
    with Ring(3, regions=["eu"] * 3) as ring:
        stray = ring.add(region="ue")
        [warning] = warnings(ring, ring[0])
        assert warning.startswith("region 'ue' is waiting: 1 of the 3 members")
        assert "the data stays in region 'eu'. Start the other members" in warning
        assert not stray.status()["ready"]
        assert stray.status()["not_ready_because"] == warning
        status = ring[0].status()
        assert (status["ready"], status["degraded"]) == (True, False)
        assert status["regions"]["ue"]["stage"] == "waiting"


def test_a_region_in_memory_is_told_that_it_needs_data_directories():
    with Ring(2, n=2, regions=["eu"] * 2) as ring:
        state = ring.add(region="us").session.process.state
        record = state.ring.topology
        members = [replace(it, durable=it.region == "eu") for it in record.members]
        record = replace(record, members=tuple(members), durable=True)
        assert "no data_dir" in region_fault(record, region_healths(state)[-1], state.contact)[1]


@pytest.mark.slow
def test_a_region_for_which_there_is_no_room_is_told_so():
    with Ring(1, n=5) as ring:
        assert "at most 9 copies" in ring.add(region="us").status()["not_ready_because"]


@pytest.mark.slow
def test_a_member_is_ready_only_while_its_region_serves():
    seen = set()

    def note(process, *_):
        if process is us.session.process and process.state.ring.topology is not None:
            seen.add((stage_of(process.state.ring.topology, "us"), judge(process.core.life).ready))

    with Ring(2, n=2, regions=["eu", "eu"], round_trip=0.06) as ring:
        us = ring.add(region="us")
        ring.cluster.watchers.append(note)
        ring.add(region="us")
        ring.advance(1)
        ring[0].drop_region("us")
    assert {stage for stage, _ in seen} == set(Stage)
    assert {stage for stage, is_ready in seen if is_ready} == {Stage.SERVING}
