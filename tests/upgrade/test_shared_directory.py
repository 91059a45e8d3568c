"""Processes of the previous release and of this one share a member, as during a deploy."""

import pytest

from tests.support.ports import free_addresses
from tests.upgrade.cases import case
from tests.upgrade.releases import PREVIOUS
from tests.waiting import SECONDS


@pytest.mark.parametrize("end", [case("close"), case("kill", always=True)])
@pytest.mark.parametrize(("first", "second"), [("old", "new"), ("new", "old")])
def test_a_worker_uses_the_member_of_the_other_release_and_takes_it_over(
    old, new, tmp_path, first, second, end
):
    [address] = free_addresses(1)
    options = {"data_dir": str(tmp_path), "shared": True, "partitions": 4}

    def join(age):
        if age == "old":
            return old.join(address, **options)
        return new.join(address, rollback_to=PREVIOUS, **options)

    member, worker = join(first), join(second)
    node_id = member.status()["node_id"]
    assert worker.status()["node_id"] == node_id
    for number in range(1, 21):  # often enough for local reads, which must not be stale
        writer, reader = (member, worker) if number % 2 else (worker, member)
        writer.put("key", number)
        assert writer.atomic("counts").incr("count") == number
        assert [reader.get("key") for _ in range(5)] == [number] * 5

    getattr(member, end)()
    assert worker.get("key", timeout=SECONDS) == 20
    assert worker.status()["node_id"] == node_id
    assert join(first).atomic("counts").incr("count") == 21
