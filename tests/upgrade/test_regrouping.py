"""A ring of six that 0.6.0 has scattered is upgraded and regrouped, and no call fails."""

import pytest

import dynamokv
from tests.upgrade.test_previous_release import RELEASE_0_6
from tests.upgrade.test_under_load import Ring
from tests.waiting import SECONDS, until


@pytest.mark.parametrize(
    "idle_restarts",
    [pytest.param(5, marks=pytest.mark.program), pytest.param(0, marks=pytest.mark.chaos)],
)
@pytest.mark.parametrize("old_source", [RELEASE_0_6], indirect=True)
def test_six_members_are_upgraded_and_regrouped_under_load(old_release, idle_restarts, tmp_path):
    with Ring(old_release, tmp_path, 6, partitions=16, durability="os") as ring:
        scattered = ring.members[5].ring()
        for number in range(idle_restarts):
            ring.stop(number)
            ring.start(number)
        with ring.under_load():
            for number in range(idle_restarts, 6):
                ring.stop(number)
                ring.start(number)
                with pytest.raises(dynamokv.ChangeRefused, match="upgrade all members"):
                    ring.client.regroup(timeout=SECONDS)
            ring.client.finish_upgrade(timeout=SECONDS)
        members = ring.members.values()
        until(lambda: not any(it.status()["rollback"]["open"] for it in members), "all know it")
        assert ring.members[5].ring()["owners"] == scattered["owners"]
        assert ring.client.status()["owner_sets"] > 2
        with ring.under_load():
            ring.client.regroup(timeout=6 * SECONDS)
        until(lambda: all(it.status()["owner_sets"] == 2 for it in members), "two sets are left")
        ring.check()
