"""A ring of 0.3.0, whose members do not introduce themselves, is upgraded one member at a time."""

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.upgrade.test_under_load import Ring

pytestmark = [
    pytest.mark.program,
    pytest.mark.parametrize("old_source", ["eddd5240"], indirect=True),
]


def test_three_members_are_upgraded_under_load(old_release, tmp_path):
    with Ring(old_release, tmp_path, 3) as ring:
        for number in range(3):
            ring.restart_under_load(number)
        ring.check()


def test_an_old_member_joins_a_new_ring_and_refuses_no_move(old_release, tmp_path):
    first, second, moved = free_addresses(3)
    folder = tmp_path / "new"
    with dynamokv.join(first, seeds=[first], data_dir=folder, rollback_to="0.3.0") as new:
        new.put("key", 1)
        old = old_release.join(second, seeds=[first], data_dir=str(tmp_path / "old"))
    with dynamokv.join(moved, seeds=[second], data_dir=folder) as new:
        assert new.get("key", consistency="ALL") == old.get("key") == 1
        assert old.metrics()["counters"]["frames_rejected"] == 0
