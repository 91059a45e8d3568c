"""Watches and channels say so while a member is of an earlier release, and work afterwards."""

from contextlib import ExitStack, suppress

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.support.upgraded import founded_earlier
from tests.upgrade.test_rolling_upgrade import Workload, wait_until_all_are_up
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.program

NEW_CALLS = (
    lambda kv, name: kv.wait(name, None),
    lambda kv, name: next(kv.atomic().watch(name)),
    lambda kv, name: kv.publish(name, 1),
    lambda kv, name: kv.subscribe(name).close(),
)


def all_work(handles):
    with suppress(dynamokv.UpgradeRequired):
        return [call(kv, "name") for kv in handles for call in NEW_CALLS]


@founded_earlier()
def test_new_calls_raise_until_the_last_member_is_upgraded(old_release, tmp_path):
    addresses, workload = free_addresses(3), Workload()
    shared = {"seeds": addresses[:1], "data_dir": str(tmp_path / "shared"), "shared": True}
    with ExitStack() as stack:
        members = [
            stack.enter_context(
                dynamokv.join(address, seeds=addresses[:1], data_dir=tmp_path / name)
            )
            for address, name in zip(addresses, "ab", strict=False)
        ]
        old = old_release.join(addresses[2], **shared)
        worker = stack.enter_context(dynamokv.join(addresses[2], **shared))
        handles = [members[0], stack.enter_context(dynamokv.connect(addresses)), worker]
        wait_until_all_are_up([*members, old])
        for number in range(8):  # so that each member is the first owner of some name
            for kv in handles:
                for call in NEW_CALLS:
                    with pytest.raises(dynamokv.UpgradeRequired, match="upgrade all members"):
                        call(kv, f"name {number}")
        workload.create([*handles, old])
        assert old.metrics()["counters"]["frames_rejected"] == 0

        old.close()  # the worker takes over, with the new release
        workload.check(handles)
        wait_until_all_are_up([*members, worker])
        until(lambda: all_work(handles), "watches and channels work")
        subscriptions = [stack.enter_context(kv.subscribe("news")) for kv in handles]
        for number, kv in enumerate(handles):
            kv.publish("news", number)
            assert [it.get(SECONDS).value for it in subscriptions] == [number] * 3
