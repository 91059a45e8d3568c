"""Advice on ``rollback_to`` and ``finish-upgrade``.

A member with that setting stands for one of 0.9.0; ``tests/upgrade/`` runs real ones.
"""

from __future__ import annotations

import pytest

from dynamokv.protocol.membership.agreeing.known_releases import KnownReleases
from dynamokv.testing.ring import Ring
from tests.advice.following import command_in, named
from tests.advice.simulated import assert_serves, crash, fill, line_with, restart, run
from tests.support.upgraded import founded_earlier

pytestmark = pytest.mark.slow


def obstacle(kv, caplog):
    """Why the upgrade cannot be finished now."""
    assert not kv.finish_upgrade()
    return next(it for it in reversed(caplog.messages) if "upgrade is not finished" in it)


@pytest.mark.parametrize("by_client", [False, True], ids=["member", "client"])
def test_an_upgrade_is_finished_without_the_named_setting(by_client, caplog):
    with Ring(3, partitions=4, rollback_to="0.9.0") as ring:
        kv = ring.client() if by_client else ring[0]
        restart(ring, **named(obstacle(kv, caplog), rollback_to=""))
        assert kv.finish_upgrade()


def test_a_client_is_ready_at_a_lower_level():
    with Ring(3, partitions=4) as ring:
        crash(ring, ring[2])
        message = ring.client(consistency="ALL").status()["not_ready_because"]
        assert ring.client(**named(message, consistency="QUORUM")).status()["ready"]


def test_a_rollback_to_that_comes_too_late_is_not_mentioned_once_it_is_removed():
    with Ring(3, partitions=4) as ring:
        fill(ring)
        restart(ring, ring[0], rollback_to="0.9.0")
        ring.advance(2)
        message = line_with(ring[0].session.process.reports, "cannot go back")
        restart(ring, ring[0], **named(message, rollback_to=""))
        ring.advance(2)
        assert not any("cannot go back" in it for it in ring[0].session.process.reports)
        assert_serves(ring[0])


@pytest.mark.parametrize("cure", ["start", "remove"])
def test_an_upgrade_is_finished_once_the_unknown_member_is_started_or_removed(
    cure, monkeypatch, caplog
):
    """It was last up when the others ran a release that did not store what they know of it."""
    monkeypatch.setattr(KnownReleases, "store", lambda *_: [])
    with founded_earlier(), Ring(4, partitions=4) as ring:
        *others, absent = ring
        crash(ring, absent)
        restart(ring, *others)
        ring.advance(15)
        message = obstacle(ring[0], caplog)
        if cure == "start":
            ring.restart(absent)
        else:
            ring[0].remove(absent.address)
        assert run(ring, [*command_in(message), ring[0].address]) == 0
        assert not ring[0].status()["rollback"]["open"]
