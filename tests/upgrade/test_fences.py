"""A client of 0.7.0 reads a bucket with stored indexes, and is told to upgrade if it writes."""

import pytest

import dynamokv
from tests.support.dead_callers import AFTER, BEFORE, abandon_transfer
from tests.waiting import SECONDS

pytestmark = [
    pytest.mark.program,
    pytest.mark.parametrize("old_source", ["39f6115b"], indirect=True),
]


def test_an_old_client_reads_and_does_not_write(old_release):
    with dynamokv.join("127.0.0.1:0", partitions=4) as kv:
        bank = kv.atomic("bank")
        bank.batch_put(BEFORE).raise_for_errors()
        old = old_release.connect([kv.address])
        old.atomic("bank").put("joe", 1)
        bank = kv.atomic("bank", indexes=[index := dynamokv.Index("amount", int)])
        bank.create_index(index)
        bank["ada"] = BEFORE["ada"]  # by which the handle learns of the index
        abandon_transfer(kv, bank, committed=True)
        assert old.atomic("bank").get("ada", timeout=SECONDS) == AFTER["ada"]
        for call, *arguments in (("put", 2), ("incr",), ("touch", 60), ("delete",)):
            with pytest.raises(AssertionError, match=r"upgrade this process to dynamokv 0\.8"):
                getattr(old.atomic("bank"), call)("joe", *arguments)
        assert bank["joe"] == 1
        old.atomic("other").put("eve", 2)
