"""A ring of 0.5.0 is upgraded while all members, and an old and a new client, contend for hot keys.

Upgraded processes share requests among puts with contexts, and leave equal records out of their
answers to reads. The others understand neither.
"""

from collections import Counter

import pytest

import dynamokv
from tests.documents import ROOT
from tests.support.ports import free_addresses
from tests.upgrade.hot_load import TALLIES, merged
from tests.upgrade.releases import Release
from tests.upgrade.test_rolling_upgrade import wait_until_all_are_up
from tests.waiting import SECONDS, until

TURNS = 10
"""Of each caller, after each change."""


def wait_for_turns(handles):
    goals = [(handle, handle.load_turns() + TURNS) for handle in handles]
    until(lambda: all(it.load_turns() >= goal for it, goal in goals), "calls go on", 6 * SECONDS)


def assert_understood_all(counters):
    assert counters["frames_received"]
    faults = [name for name in counters if name.startswith(("poison", "frames_rejected"))]
    assert not {name: counters[name] for name in faults if counters[name]}


@pytest.mark.chaos
@pytest.mark.timeout(600)
@pytest.mark.parametrize("old_source", ["2b447205"], indirect=True)
def test_no_acknowledged_write_of_a_hot_key_is_lost(old_release, tmp_path):
    addresses, acknowledged = free_addresses(3), {key: Counter() for key in TALLIES}

    def join(release, number):
        folder = str(tmp_path / str(number))
        return release.join(addresses[number], seeds=addresses[: number or 1], data_dir=folder)

    def stop_load(handle):
        for key, counts in handle.stop_load().items():
            acknowledged[key].update(counts)

    with Release(ROOT) as new_release:
        members = [join(old_release, number) for number in range(3)]
        wait_until_all_are_up(members)
        until(lambda: not any(it.status()["changes"] for it in members), "no partition moves")
        clients = [old_release.connect(addresses), new_release.connect(addresses)]
        for number, handle in enumerate(members + clients):
            handle.start_load(str(number))
        wait_for_turns(members + clients)
        for number in range(3):
            old = members.pop(number)
            stop_load(old)
            assert_understood_all(old.metrics()["counters"])
            old.close()
            wait_for_turns(members + clients)
            members.insert(number, join(new_release, number))
            members[number].start_load(f"new {number}")
            wait_until_all_are_up(members)
            wait_for_turns(members + clients)
        for handle in members + clients:
            stop_load(handle)
        with dynamokv.connect(addresses) as kv:
            assert {key: merged(kv.read(key).values) for key in TALLIES} == acknowledged
        for member in members:
            assert_understood_all(member.metrics()["counters"])
        for client in clients:
            assert_understood_all(client.own_counters())
