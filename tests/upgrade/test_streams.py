"""Members of an earlier release know no streams: their partitions are copied row by row."""

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.waiting import SECONDS

pytestmark = pytest.mark.program

VALUES = {f"key {number}": number for number in range(600)}


def test_a_new_member_joins_an_old_one_that_has_large_partitions(old_release, tmp_path):
    [address] = free_addresses(1)
    old_release.join(address, data_dir=str(tmp_path / "old"), partitions=4, durability="os")
    with dynamokv.connect([address]) as client:
        client.batch_put(VALUES, timeout=SECONDS).raise_for_errors()
    with dynamokv.join(
        "127.0.0.1:0", seeds=[address], data_dir=tmp_path / "new", partitions=4
    ) as new:
        assert new.metrics()["counters"]["streamed_rows"] == 0
        assert {key: new.get(key, consistency="ONE") for key in VALUES} == VALUES
