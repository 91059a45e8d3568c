"""A ring of 0.6.0 with counters and items is upgraded, and a new ring meets earlier releases."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.upgrade.test_previous_release import (
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    SMALL,
)
from tests.upgrade.test_under_load import Ring
from tests.waiting import SECONDS


class Shop(Ring):
    """In each turn of the load, both clients also count a sale, and store its item."""

    sales = 0

    def _take_turn(self):
        super()._take_turn()
        for writer, reader in ((self.client, self.old_client), (self.old_client, self.client)):
            self.sales += 1
            key = f"{self.sales:06}"
            writer.counters("sales").incr("tea", timeout=SECONDS)
            writer.ordered("sales").put(key, self.sales, timeout=SECONDS)
            assert reader.counters("sales").get("tea", timeout=SECONDS) == self.sales
            assert reader.ordered("sales").get(key, timeout=SECONDS) == self.sales

    def check(self):
        super().check()
        items = self.client.ordered("sales").items()
        assert [value for _, value in items] == [*range(1, self.sales + 1)]


@pytest.mark.parametrize("old_source", [RELEASE_0_6], indirect=True)
@pytest.mark.parametrize(
    "going_back",
    [pytest.param(1, marks=pytest.mark.program), pytest.param(3, marks=pytest.mark.chaos)],
)
def test_counters_and_items_keep_the_way_back_until_the_upgrade_is_finished(
    old_release, going_back, tmp_path
):
    with Shop(old_release, tmp_path, 3, **SMALL) as ring:
        for number in range(3):
            with pytest.raises(dynamokv.UpgradeRequired, match="earlier release"):
                ring.client.finish_upgrade(timeout=SECONDS)
            ring.restart_under_load(number)
        for release in (old_release, dynamokv):
            for number in range(going_back):
                ring.restart_under_load(number, release)
        with ring.under_load():
            ring.client.finish_upgrade(timeout=SECONDS)
        assert not ring.members[0].status()["rollback"]["open"]
        ring.check()


@pytest.mark.parametrize(
    "old_source",
    [
        pytest.param(RELEASE_0_7, marks=pytest.mark.program),
        *[
            pytest.param(it, marks=pytest.mark.chaos)
            for it in (RELEASE_0_6, RELEASE_0_5, RELEASE_0_4, "eddd5240", "194ed81", "82914c1")
        ],
    ],
    indirect=True,
)
class TestANewRing:
    def test_it_serves_earlier_clients_and_tells_earlier_members_the_cure(self, old_release):
        with dynamokv.join(partitions=8) as kv:
            client = old_release.connect([kv.address])
            client.put("key", 1)
            assert client.get("key") == kv.get("key") == client.atomic("calls").incr("key") == 1
            with pytest.raises(AssertionError, match=f"need dynamokv {dynamokv.__version__}: upgr"):
                old_release.join(seeds=[kv.address], partitions=8)

    def test_an_earlier_member_may_be_among_its_founders(self, old_release):
        seeds = sorted(free_addresses(2))
        with ThreadPoolExecutor(1) as pool:
            old = pool.submit(old_release.join, seeds[1], seeds=seeds, partitions=8)
            with dynamokv.join(seeds[0], seeds=seeds, partitions=8) as founder:
                old.result().put("key", 1, timeout=SECONDS)
                assert founder.get("key", consistency="ALL") == 1
                assert founder.status()["rollback"]["open"]
