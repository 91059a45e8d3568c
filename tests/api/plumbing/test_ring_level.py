"""A new ring has the level of this release, and an upgraded one gets it by one call."""

import asyncio

import pytest

import dynamokv
from dynamokv.cli.commands import main
from dynamokv.testing import Ring
from dynamokv.testing.simulation.machine import Machine
from tests.support.upgraded import founded_earlier

pytestmark = pytest.mark.slow


def test_a_new_ring_is_finished_without_a_majority():
    with Ring(3, partitions=4) as ring:
        ring.crash(0)
        ring.crash(1)
        ring.advance(15)
        assert ring[2].finish_upgrade() is True


def test_no_other_call_closes_the_way_back():
    with founded_earlier(), Ring(3, partitions=4) as ring:
        kv = ring.client()
        kv.ordered("ada").put("order", "tea")
        kv.counters("views").incr("home")
        kv.transact(lambda tx: tx[kv.atomic("bank")].put("ada", 1))
        kv.atomic("users").create_index(dynamokv.Index("city", field="city"))
        kv.regroup()
        ring.advance(5)
        assert all(it.status()["rollback"]["open"] for it in ring)


@founded_earlier()
@pytest.mark.parametrize("crashes", [False, True])
def test_a_deploy_does_not_forget_the_release_of_a_member_that_is_down(crashes):
    with Ring(3, partitions=4) as ring:
        ring.advance(2)
        ring.crash(2)
        for number in (0, 1):
            if crashes:
                ring.crash(number)
            ring.restart(number)
        assert ring.client().finish_upgrade()
        ring.heal()
        assert not any(it.status()["rollback"]["open"] for it in ring)


def test_a_program_that_finishes_at_each_start_obeys_rollback_to(caplog, capsys):
    async def finish(address):
        async with dynamokv.AsyncClient(address) as client:
            return await client.finish_upgrade(timeout=60)

    with dynamokv.join(rollback_to="0.9.0", partitions=4) as kv:
        assert kv.finish_upgrade() is False
        assert (kv.address in caplog.text, "rollback_to" in caplog.text) == (True, True)
        assert asyncio.run(finish(kv.address)) is False
        assert main(["finish-upgrade", kv.address]) == 1
        assert "not finished" in capsys.readouterr().out
        way = kv.status()["rollback"]
        assert (way["to"], way["kept_open"]) == ("0.9.0", True)


def test_a_ring_keeps_its_way_back_until_a_majority_finishes_the_upgrade(caplog):
    with founded_earlier(), Ring(3, partitions=4) as ring:
        ring.crash(1)
        ring.crash(2)
        ring.advance(15)
        assert ring[0].finish_upgrade() is False
        assert "not finished" in caplog.text
        ring.heal()
        assert ring[0].status()["rollback"]["open"]
        assert ring[0].finish_upgrade() is True
        assert not ring[0].status()["rollback"]["open"]


def test_an_upgrade_that_timed_out_is_finished_by_the_next_call(caplog):
    with founded_earlier(), Ring(3, partitions=4) as ring:
        ring.pause(1)
        ring.pause(2)
        assert ring[0].finish_upgrade(timeout=0.5) is False
        assert "not finished" in caplog.text
        ring.heal()
        assert ring[0].finish_upgrade() is True


@founded_earlier()
def test_the_command_finishes_an_upgrade_and_may_be_repeated(capsys):
    with dynamokv.join(partitions=4) as kv:
        assert kv.status()["rollback"]["open"]
        for _ in range(2):
            assert main(["finish-upgrade", kv.address]) == 0
            assert dynamokv.__version__ in capsys.readouterr().out
            assert not kv.status()["rollback"]["open"]


@pytest.mark.parametrize("caller", [0, 1, 2, "client"])
def test_a_finished_upgrade_survives_a_power_cut_of_all_hosts(caller, monkeypatch):
    """The call returned while only the votes for the new level were on a disk. After the restart,
    ``status`` said that the ring could still go back."""
    monkeypatch.setattr("dynamokv.testing.ring.COMMIT_NS", (200_000_000, 200_000_000, 1))
    monkeypatch.setattr(Machine, "interrupt", lambda machine, write: None)  # none reaches the disk
    with founded_earlier(), Ring(3, partitions=4) as ring:
        kv = ring.client() if caller == "client" else ring[caller]
        assert kv.finish_upgrade(timeout=10)
        for member in ring:
            ring.crash(member)
        ring.heal()
        ring.advance(5)
        assert not any(it.status()["rollback"]["open"] for it in ring)
