"""A ring of the last release without regions is upgraded, and then gets a second region."""

from contextlib import ExitStack

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.upgrade.test_rolling_upgrade import Workload, wait_until_all_are_up
from tests.upgrade.test_under_load import assert_understood_all
from tests.waiting import SECONDS, until

pytestmark = [
    pytest.mark.program,
    pytest.mark.parametrize("old_source", ["eddd5240"], indirect=True),
]


def stages(member):
    return {name: it["stage"] for name, it in member.status()["regions"].items()}


def test_a_ring_is_upgraded_and_gets_a_second_region_while_it_serves(old_release, tmp_path):
    addresses, workload = free_addresses(7), Workload()

    def start(release, number, **settings):
        settings |= {"data_dir": str(tmp_path / str(number)), "durability": "os"}
        return release.join(addresses[number], seeds=addresses[: min(3, number or 1)], **settings)

    def serves_until(expected):
        def is_there():
            workload.create([*members[:3], client, old_client])
            return all(stages(member) == expected for member in members)

        until(is_there, f"the regions are {expected}", 2 * SECONDS)

    with ExitStack() as stack:
        members = [start(old_release, number) for number in range(3)]
        old_client = old_release.connect(addresses[:3])
        client = stack.enter_context(
            dynamokv.connect(addresses[:3], region="eu", consistency="local_quorum")
        )
        wait_until_all_are_up(members)
        workload.create([*members, old_client, client])
        until(lambda: client.status()["ready"], "an old member's levels count for the new ones")
        for number in range(3):
            members.pop(number).close()
            workload.create([*members, old_client, client])
            members.insert(number, stack.enter_context(start(dynamokv, number, region="EU")))
            wait_until_all_are_up(members)
        serves_until({"eu": "serving"})

        for number in range(3, 6):
            members.append(stack.enter_context(start(dynamokv, number, region="us")))
            serves_until({"eu": "serving", "us": "serving" if number == 5 else "waiting"})
        workload.check([*members, old_client])
        assert members[5].batch_get(workload.values, consistency="local_quorum") == workload.values
        for member in members:
            assert_understood_all(member)


def test_a_ring_with_regions_serves_earlier_clients_and_refuses_earlier_members(
    old_release, tmp_path
):
    """Such a client could not read the record, and ended with "no member answered"."""
    layout = {"n": 1, "partitions": 8}
    shared = {"data_dir": str(tmp_path / "eu"), "shared": True, **layout}
    with ExitStack() as stack:
        first = stack.enter_context(dynamokv.join("127.0.0.1:0", region="eu", **shared))
        worker, seeds = old_release.join(**shared), [first.address]
        with pytest.raises(AssertionError, match="upgrade"):
            old_release.join(seeds=seeds, timeout=SECONDS, **layout)
        for name in ("us1", "us2"):
            abroad = dynamokv.join(seeds=seeds, data_dir=tmp_path / name, region="us", **layout)
            stack.enter_context(abroad)
        assert len(first.status()["members"]) == 3
        until(lambda: stages(abroad) == {"eu": "serving", "us": "serving"}, "both regions serve")
        for number, old in enumerate((old_release.connect(seeds), worker), 1):
            values = {f"key {it}": number for it in range(32)}
            old.batch_put(values)
            assert old.batch_get([*values]) == values
            assert abroad.batch_get(values, consistency="local_quorum") == values
            assert old.atomic("counters").incr("calls") == number
