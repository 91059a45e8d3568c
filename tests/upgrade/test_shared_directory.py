"""Processes of release 0.8.0 and of this one share a member, as during a deploy on one host."""

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.upgrade.releases import Release
from tests.waiting import SECONDS

pytestmark = [
    pytest.mark.program,
    pytest.mark.parametrize("old_source", ["a995271e"], indirect=True),
]


@pytest.mark.parametrize("end", ["close", "kill"])
@pytest.mark.parametrize(("first", "second"), [("old", "new"), ("new", "old")])
def test_a_worker_uses_the_member_of_the_other_release_and_takes_it_over(
    old_release, tmp_path, first, second, end
):
    [address] = free_addresses(1)
    options = {"data_dir": str(tmp_path), "shared": True, "partitions": 4}
    with Release(dynamokv.__path__[0].removesuffix("/dynamokv")) as new_release:

        def join(age):
            if age == "old":
                return old_release.join(address, **options)
            return new_release.join(address, rollback_to="0.8.0", **options)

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
