"""Members and clients of 0.6.0 count together with those of this release."""

from contextlib import ExitStack

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.upgrade.test_hot_keys import assert_understood_all
from tests.upgrade.test_rolling_upgrade import wait_until_all_are_up
from tests.waiting import until

KEYS = [f"key {number}" for number in range(12)]


@pytest.mark.program
@pytest.mark.parametrize("old_source", ["54eef91f"], indirect=True)
def test_counters_keep_their_values_in_a_rolling_upgrade(old_release, tmp_path):
    addresses = free_addresses(3)

    def join(release, number):
        small = {"partitions": 8, "durability": "os", "data_dir": str(tmp_path / str(number))}
        return release.join(addresses[number], seeds=addresses[: number or 1], **small)

    with ExitStack() as stack:
        members = [join(old_release, number) for number in range(3)]
        wait_until_all_are_up(members)
        until(lambda: not any(it.status()["changes"] for it in members), "no partition moves")
        clients = [old_release.connect(addresses), stack.enter_context(dynamokv.connect(addresses))]
        for key in KEYS:
            clients[0].counters("c").incr(key, 100, ttl=3600)
        counts = dict.fromkeys(KEYS, 100)
        for number, release in (0, dynamokv), (1, old_release), (1, dynamokv), (2, dynamokv):
            members.pop(number).close()
            for key in KEYS[::2]:  # The restarted member misses this, and then coordinates first.
                members[0].counters("c").delete(key)
                members[1].counters("c").incr(key, 10, ttl=7200)
                counts[key] = 10
            members.insert(number, join(release, number))
            stack.callback(members[number].close)
            for kv in members[number], *members, *clients:
                for key in KEYS:
                    kv.counters("c").incr(key)
                    counts[key] += 1
            wait_until_all_are_up(members)
            for kv in members + clients:
                assert kv.counters("c").batch_get(KEYS) == counts
            for member in members:
                assert_understood_all(member.metrics()["counters"])
