"""A ring of 0.4.0 is upgraded one member at a time, while old and new clients use it."""

import pytest

from tests.upgrade.test_regions import stages
from tests.upgrade.test_under_load import Ring, assert_understood_all
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.parametrize("old_source", ["a8c0bafc"], indirect=True)

SMALL = {"partitions": 8, "durability": "os"}


@pytest.mark.chaos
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


@pytest.mark.program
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
        assert_understood_all(old_client)
        ring.check()
