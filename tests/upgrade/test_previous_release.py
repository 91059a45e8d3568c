"""A ring of 0.4.0 or later is upgraded one member at a time, while old and new clients use it."""

import pytest

import dynamokv
from tests.upgrade.test_regions import stages
from tests.upgrade.test_under_load import Ring, assert_client_understood_all
from tests.upgrade.transfers import transfer
from tests.waiting import SECONDS, until

RELEASE_0_8 = "a995271e"
RELEASE_0_7, RELEASE_0_6, RELEASE_0_5, RELEASE_0_4 = "39f6115b", "54eef91f", "2b447205", "a8c0bafc"

SMALL = {"partitions": 8, "durability": "os"}


class RingWithTransactions(Ring):
    """In each turn of the load, both clients also make a transfer between the same two keys."""

    transfers = 0

    def _take_turn(self):
        super()._take_turn()
        for balances in (self.old_client.transfer(SECONDS), transfer(self.client, SECONDS)):
            self.transfers += 1
            assert balances == [-self.transfers, self.transfers]

    def check(self):
        super().check()
        assert self.transfers
        for member in self.members.values():
            assert member.atomic("bank").get("bob", timeout=SECONDS) == self.transfers


@pytest.mark.chaos
@pytest.mark.parametrize(
    "old_source", [RELEASE_0_8, RELEASE_0_7, RELEASE_0_6, RELEASE_0_5, RELEASE_0_4], indirect=True
)
@pytest.mark.parametrize(
    ("size", "settings"),
    [(3, {}), (3, {"leave_on_exit": True}), (2, {})],
    ids=["members stop", "members leave", "members step aside"],
)
def test_a_ring_is_upgraded_under_load(old_release, tmp_path, size, settings):
    with Ring(old_release, tmp_path, size, **SMALL, **settings) as ring:
        for number in (0, *range(size)):
            ring.restart_under_load(number)
        ring.check()


@pytest.mark.chaos
@pytest.mark.parametrize("old_source", [RELEASE_0_8, RELEASE_0_7], indirect=True)
def test_transactions_go_on_while_members_leave_and_return_upgraded(old_release, tmp_path):
    with RingWithTransactions(old_release, tmp_path, 3, leave_on_exit=True, **SMALL) as ring:
        for number in range(3):
            ring.restart_under_load(number)
        ring.check()


@pytest.mark.chaos
@pytest.mark.parametrize("old_source", [RELEASE_0_4], indirect=True)
def test_the_sloppy_levels_name_the_upgrade(old_release):
    """Also for reads that the own replica or a leased copy could answer."""
    address = old_release.join("127.0.0.1:0", partitions=8).status()["address"]
    with (
        dynamokv.join(seeds=[address], partitions=8, consistency="any") as member,
        dynamokv.connect([address], consistency="sloppy_quorum") as client,
    ):
        for kv in (member, client):
            kv.put("key", 1, consistency="all", timeout=SECONDS)
            assert [kv.get("key", consistency="quorum") for _ in range(20)] == [1] * 20
            for level in ("sloppy_quorum", "any"):
                for call in (kv.get, kv.read, kv.delete, kv.sets("carts").delete):
                    with pytest.raises(dynamokv.UpgradeRequired, match="upgrade"):
                        call("key", consistency=level)
                with pytest.raises(dynamokv.UpgradeRequired):
                    kv.bucket("flags", consistency=level, max_stale=1).get("key")
                assert not kv.batch_get(["key"], consistency=level).ok
            status = kv.status()
            assert (status["ready"], "upgrade" in status["not_ready_because"]) == (False, True)


@pytest.mark.parametrize(
    "old_source",
    [
        pytest.param(RELEASE_0_7, marks=pytest.mark.program),
        pytest.param(RELEASE_0_6, marks=pytest.mark.chaos),
        pytest.param(RELEASE_0_5, marks=pytest.mark.chaos),
        pytest.param(RELEASE_0_4, marks=pytest.mark.chaos),
    ],
    indirect=True,
)
def test_a_ring_with_regions_is_upgraded_under_load(old_release, tmp_path):
    """Both regions are mixed at first, and later an upgraded region meets an old member."""
    with Ring(old_release, tmp_path, 6, regions=["eu"] * 3 + ["us"] * 3, **SMALL) as ring:

        def both_serve():
            serving = {"eu": "serving", "us": "serving"}
            return all(stages(member) == serving for member in ring.members.values())

        until(both_serve, "both regions serve")
        seeds = [ring.members[number].status()["address"] for number in (3, 4)]
        old_client = old_release.connect(seeds, region="us", consistency="local_quorum")
        for number in (0, 3, 1, 2, 4, 5):
            ring.restart_under_load(number)
            old_client.put("regional", number, timeout=SECONDS)
            assert ring.client.get("regional", consistency="each_quorum", timeout=SECONDS) == number
        assert both_serve()
        assert_client_understood_all(old_client)
        ring.check()
