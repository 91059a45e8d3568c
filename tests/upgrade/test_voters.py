"""Members of 0.8.0 never meet more than five voters, and its clients and workers go on."""

import pytest

from tests.upgrade.test_change_of_n import RingWithWorker
from tests.upgrade.test_previous_release import RELEASE_0_8, SMALL
from tests.upgrade.test_under_load import assert_client_understood_all
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.parametrize("old_source", [RELEASE_0_8], indirect=True)


def voters(ring):
    """The numbers of voters that the members know of."""
    views = [member.status()["members"].values() for member in ring.members.values()]
    return {sum(it["voter"] for it in view) for view in views}


@pytest.mark.chaos
@pytest.mark.timeout(400)
def test_seven_owners_get_seven_voters_when_the_upgrade_is_finished(old_release, tmp_path):
    with RingWithWorker(old_release, tmp_path, 7, n=9, shared=True, **SMALL) as ring:
        ring.worker = old_release.join(shared="attach", data_dir=str(tmp_path / "0"), **SMALL)
        for number in range(7):
            assert ring.client.finish_upgrade(timeout=SECONDS) is False
            assert voters(ring) == {5}
            ring.stop(number)
            ring.start(number)
            ring._take_turn()
        with ring.under_load():
            until(lambda: ring.client.finish_upgrade(timeout=SECONDS), "the upgrade is finished")
            until(lambda: voters(ring) == {7}, "all members vote")
        assert_client_understood_all(ring.worker)
        ring.check()
