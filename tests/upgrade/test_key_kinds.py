"""Release 0.5.0 never gets the chance to misplace an item of an ordered bucket."""

from contextlib import ExitStack

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.waiting import until


@pytest.mark.program
@pytest.mark.parametrize("old_source", ["2b447205"], indirect=True)
def test_the_first_use_waits_for_the_upgrade_and_ends_the_way_back(old_release, tmp_path):
    addresses = free_addresses(2)
    small = {"partitions": 8, "n": 1, "durability": "os", "seeds": addresses[:1]}
    first, second = [{"data_dir": str(tmp_path / name), **small} for name in "ab"]
    values = {f"key {number}": number for number in range(20)}
    with ExitStack() as stack:
        old = old_release.join(addresses[0], **first)
        old_client = old_release.connect(addresses[:1])
        old_client.batch_put(values)
        client = stack.enter_context(dynamokv.connect(addresses[:1]))
        with pytest.raises(dynamokv.UpgradeRequired, match=r"0\.6"):
            client.ordered("p").put("a", 1)

        member = stack.enter_context(dynamokv.join(addresses[1], **second))
        for kv in (member, client):
            with pytest.raises(dynamokv.UpgradeRequired, match=r"0\.6"):
                kv.ordered("p").put("a", 1)
        assert member.status()["rollback"]["open"]

        old.close()
        with dynamokv.join(addresses[0], **first):
            until(lambda: not member.status()["rollback"]["kept_open"], "the release is known")
            member.ordered("p").batch_put(values).raise_for_errors()
            assert [*client.ordered("p")] == sorted(values)
            assert old_client.batch_get([*values]) == dict(member.items()) == values

        with pytest.raises(AssertionError, match="format 1 to 4, not 5"):
            old_release.join(addresses[0], **first)
        with dynamokv.join(addresses[0], **first) as back:
            assert dict(back.ordered("p").items()) == values
