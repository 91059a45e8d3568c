"""Every member names a fault of any other, also of one with which it shares no keys."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.failure_detector import vitals
from dynamokv.protocol.membership.health.fault_reports import (
    EXPIRY_SECONDS,
    REPEAT_SECONDS,
    UNREACHED_SECONDS,
)
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.testing import Ring
from dynamokv.wire.messages.vitals import OwnFault

pytestmark = pytest.mark.slow


@pytest.fixture
def teams():
    """A ring of two teams, the members of one, and a member of the other."""
    with Ring(6, partitions=8) as ring:
        ring.advance(2)
        assert ring[0].status()["owner_sets"] == 2
        team = ring.owners("key")
        yield ring, team, next(it for it in ring if it not in team)


def core(member):
    return member.session.process.core


def said(member):
    return member.status()["degraded_because"]


def doubt(member, monkeypatch):
    monkeypatch.setattr(core(member).catching_up, "_has_caught_up", lambda _: False)
    core(member).state.health.on_lost_writes(range(8), DoubtCause.DAMAGE)


def test_a_doubt_and_its_end_reach_the_other_team(teams, monkeypatch):
    """Only the members that shared keys with it knew, and the others called the ring well."""
    ring, (first, second, _), stranger = teams
    doubt(first, monkeypatch)
    ring.advance(EXPIRY_SECONDS + 2)
    assert said(stranger) == f"{first.address} is in doubt"
    assert stranger.status()["healthy"]
    doubt(second, monkeypatch)
    ring.advance(1.5)
    assert (stranger.status()["healthy"], stranger.status()["ready"]) == (False, True)
    monkeypatch.undo()
    ring.advance(5)
    assert (said(stranger), stranger.status()["healthy"]) == ("", True)


@pytest.mark.parametrize(
    ("cause", "text"),
    [
        (lambda it: (it.state.reader, "quarantined", lambda: [(b"\xfe", b"\xff")]), "damaged rows"),
        (lambda it: (it.fault_reports, "runtime_fault", lambda: "has a disk error"), "disk error"),
    ],
    ids=["damage", "runtime"],
)
def test_other_faults_reach_it_too(cause, text, teams, monkeypatch):
    ring, (member, *_), stranger = teams
    monkeypatch.setattr(*cause(core(member)))
    ring.advance(1.5)
    assert text in stranger.status()["members"][member.node_id]["fault"]
    assert text in said(stranger)
    assert text in said(member)


def test_a_split_is_a_fault(teams):
    _, (member, *_), _ = teams
    core(member).life.meetings.split = "there are two rings"
    assert "has met another ring" in said(member)


def test_a_clock_that_is_behind_is_named(teams):
    """It refused the writes of all others, and only its own status showed anything."""
    ring, (member, *_), stranger = teams
    member.session.process.machine.clock.jump(-120_000)
    ring.advance(vitals.REPEAT_SECONDS + 5)
    assert said(stranger).startswith(member.address)
    assert "120 s" in said(stranger)


def test_a_right_clock_is_not_blamed_after_the_others_were_set_back():
    with Ring(3, partitions=4) as ring:
        *old, right = ring
        for member in old:
            member.session.process.machine.clock.jump(120_000)
        old[0].put("key", 1)
        for member in old:
            member.session.process.machine.clock.jump(-120_000)
        ring.advance(vitals.REPEAT_SECONDS + 5)
        assert "were set back" in right.status()["members"][right.node_id]["fault"]


def test_a_broken_link_between_two_others_is_named_but_not_a_dead_member(teams):
    ring, (first, second, third), stranger = teams
    ring.partition([first], [second])
    ring.advance(UNREACHED_SECONDS + 4)
    assert f"{first.address} cannot reach {second.address}" in said(stranger)
    ring.heal()
    ring.crash(third)
    ring.advance(UNREACHED_SECONDS + 4)
    assert not any(it["fault"] for it in stranger.status()["members"].values())


def test_a_report_ends_with_its_sender_or_its_time(teams):
    ring, (member, *_), stranger = teams
    sender, reports = core(member).state.node_id, core(stranger).fault_reports
    for end in (lambda: ring.advance(EXPIRY_SECONDS + 1), lambda: ring.restart(member)):
        stranger.session.process.feed(e.Received(sender, OwnFault("is in doubt", True)))
        assert said(stranger) == f"{member.address} is in doubt"
        end()
        assert (reports.fault_of(sender), core(stranger).state.peers.in_doubt) == ("", set())
    stranger.session.process.feed(e.Received(bytes(16), OwnFault("is no member", True)))
    assert not core(stranger).state.peers.in_doubt


def test_only_a_serving_member_with_a_fault_reports(teams):
    _, (member, *_), _ = teams
    state, reports = core(member).state, core(member).fault_reports
    now = state.clock.monotonic()
    assert reports.upkeep(now) == []
    reports.runtime_fault = lambda: "has a disk error"
    assert [len(reports.upkeep(now + it)) for it in (0, 1, REPEAT_SECONDS + 0.1)] == [5, 0, 5]
    state.health.refusal = "it is an outdated copy"
    assert reports.upkeep(now + EXPIRY_SECONDS) == []
