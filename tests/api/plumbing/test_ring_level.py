"""A new ring has all features, and an upgraded one gets them by one call, or by their first use."""

import asyncio
from unittest.mock import patch

import pytest

import dynamokv
from dynamokv.api.plumbing.ring_level import has_key_kinds
from dynamokv.cli.commands import main
from dynamokv.testing import Ring
from dynamokv.wire.messages.features import RaiseLevel
from tests.support.handles import session_of
from tests.support.upgraded import founded_earlier

pytestmark = pytest.mark.slow


def test_a_new_ring_takes_its_first_item_and_increment_without_a_majority():
    with Ring(3, partitions=4, consistency="ANY") as ring:
        ring.crash(0)
        ring.crash(1)
        ring.advance(15)
        ring[2].ordered("ada").put("order", "tea")
        ring[2].counters("views").incr("tea")
        ring[2].finish_upgrade()
        assert ([*ring[2].ordered("ada")], ring[2].counters("views").get("tea")) == (["order"], 1)


@founded_earlier()
@pytest.mark.parametrize("crashes", [False, True])
def test_a_deploy_does_not_forget_the_release_of_a_member_that_is_down(crashes):
    """The first increment raised ``Unavailable``."""
    with Ring(3, partitions=4) as ring:
        ring.advance(2)
        ring.crash(2)
        for number in (0, 1):
            if crashes:
                ring.crash(number)
            ring.restart(number)
        ring[1].counters("views").incr("home")
        assert ring[1].status()["rollback"]["open"]
        assert ring.client().finish_upgrade()
        ring.heal()
        assert not any(it.status()["rollback"]["open"] for it in ring)
        assert ring[2].counters("views").get("home") == 1


def test_rollback_to_0_6_allows_counters_and_forbids_finishing():
    async def finish(address):
        async with dynamokv.DistributedKVStore(nodes=[address]) as client:
            await client.finish_upgrade(timeout=60)

    with dynamokv.join(rollback_to="0.6.0", partitions=4) as kv:
        kv.counters("views").incr("home")
        with pytest.raises(dynamokv.UpgradeRequired, match=f"{kv.address} .*rollback_to"):
            asyncio.run(finish(kv.address))
        assert kv.status()["rollback"]["kept_open"]


def test_a_program_that_finishes_at_each_start_keeps_the_way_back_to_0_7(caplog, capsys):
    with dynamokv.join(rollback_to="0.7.0", partitions=4) as kv:
        assert kv.finish_upgrade() is False
        assert f"{kv.address} runs an earlier release, or has the setting" in caplog.text
        assert main(["finish-upgrade", kv.address]) == 0
        assert "not finished" in capsys.readouterr().out
        kv.counters("views").incr("home")
        kv.transact(lambda tx: tx[kv.atomic("bank")].put("ada", 1))
        kv.regroup()
        way = kv.status()["rollback"]
        assert (way["to"], way["kept_open"]) == ("0.7.0", True)


def test_a_ring_of_0_7_keeps_its_way_back_until_a_majority_finishes_the_upgrade(caplog):
    with patch("dynamokv.protocol.membership.joining.seeker.FEATURE_LEVEL", 17):
        ring = Ring(3, partitions=4)
    with ring:
        ring[0].regroup()
        ring.crash(1)
        ring.crash(2)
        ring.advance(15)
        assert ring[0].finish_upgrade() is False
        assert "cannot be reached" in caplog.text
        ring.heal()
        assert ring[0].status()["rollback"]["open"]
        assert ring[0].finish_upgrade() is True
        assert not ring[0].status()["rollback"]["open"]


@founded_earlier()
def test_the_command_finishes_an_upgrade_and_may_be_repeated(capsys):
    with dynamokv.join(partitions=4) as kv:
        assert kv.status()["rollback"]["open"]
        for _ in range(2):
            assert main(["finish-upgrade", kv.address]) == 0
            assert dynamokv.__version__ in capsys.readouterr().out
            assert not kv.status()["rollback"]["open"]


@pytest.mark.asyncio
async def test_no_increment_overtakes_one_that_waits_for_the_level(monkeypatch):
    """The first one creates the counter, so its ttl counts."""
    monkeypatch.setattr("dynamokv.api.plumbing.ring_level.PAUSE_SECONDS", 0.5)
    with founded_earlier():
        async with dynamokv.AsyncNode(partitions=4) as kv:
            views = kv.counters("views")
            first = asyncio.create_task(views.incr("home"))
            while not has_key_kinds(session_of(kv)):  # noqa: ASYNC110 - nothing signals it
                await asyncio.sleep(0)
            await views.incr("home", ttl=0.001)
            await first
            assert await views.get("home") == 2


@pytest.mark.asyncio
async def test_gathered_first_uses_share_their_question_also_if_its_caller_is_cancelled():
    """Each call asked for the level, and most of a few thousand raised ``Overloaded``."""
    with (
        founded_earlier(),
        patch("dynamokv.api.plumbing.ring_level.RaiseLevel", wraps=RaiseLevel) as asked,
    ):
        async with (
            dynamokv.AsyncNode(partitions=4) as member,
            dynamokv.AsyncClient(member.address) as kv,
        ):
            views = kv.counters("views")
            first, *others = [asyncio.create_task(views.incr("home")) for _ in range(301)]
            await asyncio.sleep(0)
            assert 0 < asked.call_count < 30  # on a busy machine, a few take over
            first.cancel()
            await asyncio.gather(*others)
            assert await views.get("home") == 300


@pytest.mark.asyncio
async def test_each_gathered_first_use_learns_why_the_level_is_refused():
    async with (
        dynamokv.AsyncNode(partitions=4, rollback_to="0.5.0") as member,
        dynamokv.AsyncClient(member.address) as kv,
    ):
        calls = [kv.counters("views").incr("home") for _ in range(100)]
        errors = await asyncio.gather(*calls, return_exceptions=True)
    assert {*map(type, errors)} == {dynamokv.UpgradeRequired}
