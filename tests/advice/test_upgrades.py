"""Advice on ``rollback_to`` and ``finish-upgrade``.

A member with that setting stands for one of an earlier release; ``tests/upgrade/`` runs real ones.
"""

from __future__ import annotations

from unittest.mock import patch

import pytest

from dynamokv import Index
from dynamokv.protocol.membership.agreeing.known_releases import KnownReleases
from dynamokv.protocol.membership.joining import seeker
from dynamokv.testing.ring import Ring
from dynamokv.wire.messages import Failed
from dynamokv.wire.messages.features import RELEASES
from dynamokv.wire.messages.fences import FenceRequest
from tests.advice.following import command_in, named, refusal
from tests.advice.simulated import assert_serves, crash, fill, line_with, restart, run
from tests.support.upgraded import founded_earlier

pytestmark = pytest.mark.slow

CALLS = {
    "a sloppy write": lambda kv: kv.put("key", 1, consistency="ANY"),
    "a counter": lambda kv: kv.counters("views").incr("home"),
    "an index": lambda kv: kv.atomic("users").create_index(Index("city", field="city")),
    "a change of n": lambda kv: kv.change_n(4),
}


@pytest.mark.parametrize("by_client", [False, True], ids=["member", "client"])
@pytest.mark.parametrize("call", CALLS)
def test_a_new_call_works_without_the_named_setting(call, by_client):
    with Ring(3, partitions=4, rollback_to="0.4.0") as ring:
        kv = ring.client() if by_client else ring[0]
        restart(ring, **named(refusal(CALLS[call], kv), rollback_to=""))
        CALLS[call](kv)


def test_a_plan_with_n_works_without_the_named_setting():
    with Ring(3, partitions=4, rollback_to="0.4.0") as ring:
        client = ring.client()
        restart(ring, **named(refusal(client.plan, n=2), rollback_to=""))
        assert client.plan(n=2)["of"]


def test_a_client_is_ready_at_a_lower_level():
    with Ring(3, partitions=4) as ring:
        crash(ring, ring[2])
        message = ring.client(consistency="ALL").status()["not_ready_because"]
        assert ring.client(**named(message, consistency="QUORUM")).status()["ready"]


def test_a_rollback_to_that_comes_too_late_is_not_mentioned_once_it_is_removed():
    with Ring(3, partitions=4) as ring:
        fill(ring)
        restart(ring, ring[0], rollback_to="0.4.0")
        ring.advance(2)
        message = line_with(ring[0].session.process.reports, "cannot go back")
        restart(ring, ring[0], **named(message, rollback_to=""))
        ring.advance(2)
        assert not any("cannot go back" in it for it in ring[0].session.process.reports)
        assert_serves(ring[0])


def test_a_ring_regroups_after_the_named_command():
    with founded_earlier(), Ring(3, partitions=4) as ring:
        assert run(ring, [*command_in(refusal(ring[0].regroup)), ring[0].address]) == 0
        ring[0].regroup()


@pytest.mark.parametrize("cure", ["start", "remove"])
def test_an_upgrade_is_finished_once_the_unknown_member_is_started_or_removed(cure, monkeypatch):
    """It was last up when the others ran a release that did not store what they know of it."""
    monkeypatch.setattr(KnownReleases, "store", lambda *_: [])
    with founded_earlier(), Ring(4, partitions=4) as ring:
        *others, absent = ring
        crash(ring, absent)
        restart(ring, *others)
        ring.advance(15)
        message = refusal(CALLS["a counter"], ring[0])
        if cure == "start":
            ring.restart(absent)
        else:
            ring[0].remove(absent.address)
        assert run(ring, [*command_in(message), ring[0].address]) == 0
        CALLS["a counter"](ring[0])


def test_a_ring_gets_more_voters_after_the_named_command():
    with (
        patch.object(seeker, "FEATURE_LEVEL", RELEASES["0.8.0"]),
        Ring(7, n=7, partitions=1) as ring,
    ):
        assert run(ring, [*command_in(ring[0].status()["advice"]), ring[0].address]) == 0
        ring.advance(10)
        assert ring[0].status()["advice"] == ""
        crash(ring, *ring.nodes[4:])
        ring[0].remove(ring[6].address)


def test_a_record_takes_another_n_without_the_named_setting():
    """The last guard: a call raises the ring's level first, or fails with another error."""
    with Ring(3, partitions=4, rollback_to="0.4.0") as ring:
        with pytest.raises(ValueError, match="n can change") as raised:
            ring[0].session.process.state.ring.record.with_n(4)
        restart(ring, **named(str(raised.value), rollback_to=""))
        ring[0].change_n(4)


def test_a_fence_is_raised_without_the_named_setting():
    """A client asks for one only at the ring's level, which a member may not have named yet."""
    with Ring(3, partitions=4, rollback_to="0.6.0") as ring:
        client, fence = ring.client(), FenceRequest(0, 0, 5000, b"users", 1, False)
        [refused] = client.session.call_all([fence])
        restart(ring, **named(refused.detail, rollback_to=""))
        assert ring[0].finish_upgrade()
        [answer] = client.session.call_all([fence])
        assert type(answer) is not Failed
