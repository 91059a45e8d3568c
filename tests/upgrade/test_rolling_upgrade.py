"""A ring is upgraded one member at a time, while old and new members and clients use it."""

from collections import Counter
from contextlib import ExitStack
from functools import partial
from itertools import count

import pytest

import dynamokv
from dynamokv.protocol.extensions.paxos.partition_prepare import PartitionPrepares
from tests.support.ports import free_addresses
from tests.upgrade.conftest import COMMIT
from tests.waiting import SECONDS, until

FIRST_WRITES = 10
"""Of each stage of the upgrade, that take one round trip."""
HOT_READS = 3
"""Of each handle, after each write of a hot key."""


class Workload:
    """Calls whose results are known, each through another handle than the last."""

    def __init__(self):
        self.counts = Counter()
        self.values = {}
        self._numbers = count()

    def create(self, handles):
        """Each handle creates keys, and the next one finds them."""
        for writer, reader in zip(handles, [*handles[1:], handles[0]], strict=True):
            key = f"key {next(self._numbers)}"
            self.values[key] = {"name": key, "list": [1, 2.5, None]}
            writer.put(key, self.values[key], timeout=SECONDS)
            assert reader.get(key, timeout=SECONDS) == self.values[key]
            assert writer.atomic("names").add(key, "first", timeout=SECONDS)
            assert not reader.atomic("names").add(key, "second", timeout=SECONDS)
            self.increment(writer, key)
            self.increment(reader, key)
            self.increment(writer, "all")

    def increment(self, handle, key):
        self.counts[key] += 1
        assert handle.atomic("counts").incr(key, timeout=SECONDS) == self.counts[key]

    def read_hot_keys(self, handles):
        """Some handle writes an ordinary and an atomic key, and all read them again and again."""
        number = next(self._numbers)
        for buckets in (handles, [handle.atomic("hot") for handle in handles]):
            buckets[number % len(buckets)].put("hot", number, timeout=SECONDS)
            for bucket in buckets * HOT_READS:
                assert bucket.get("hot", timeout=SECONDS) == number

    def check(self, handles):
        """All that was ever written is there."""
        for number, (key, value) in enumerate(self.values.items()):
            handle = handles[number % len(handles)]
            self.increment(handle, key)
            assert handle.get(key, timeout=SECONDS) == value


@pytest.fixture
def unprepared(monkeypatch):
    """The keys that members in this process have taken for new ones."""
    keys, is_complete = set(), PartitionPrepares.is_complete

    def watched(partitions, key, ballot):
        if found := is_complete(partitions, key, ballot):
            keys.add(key)
        return found

    monkeypatch.setattr(PartitionPrepares, "is_complete", watched)
    return keys


def wait_until_all_are_up(members):
    def sees_all(member):
        seen = member.status()["members"].values()
        return [each["state"] for each in seen] == ["up"] * len(members)

    until(lambda: all(map(sees_all, members)), "all members see each other")


def local_reads(member):
    return member.metrics()["counters"]["local_reads"]


def unexpected_messages(member):
    return member.metrics()["counters"].get("unexpected_messages", 0)


@pytest.mark.parametrize(
    "old_source",
    [
        pytest.param(COMMIT, marks=pytest.mark.program),
        pytest.param("f58fdc5", marks=pytest.mark.chaos),
    ],
    indirect=True,
)
def test_a_rolling_upgrade_keeps_all_values_and_counts(old_release, unprepared, tmp_path):
    addresses, workload = free_addresses(3), Workload()

    def start(release, number):
        folder = str(tmp_path / str(number))
        return release.join(addresses[number], seeds=addresses[: number or 1], data_dir=folder)

    def has_enough_first_writes():
        workload.create(members + clients)
        return len(unprepared) >= FIRST_WRITES

    def do_without_leases(upgraded):
        workload.read_hot_keys(members + clients)
        assert not any(map(local_reads, upgraded))
        reasons = [member.status()["read_leases"]["why_not"] for member in upgraded]
        return all("runs an earlier release" in reason for reason in reasons)

    def have_read_locally():
        workload.read_hot_keys(members + clients)
        return all(local_reads(member) > 10 * HOT_READS for member in members)

    with ExitStack() as stack:
        members = [start(old_release, number) for number in range(3)]
        clients = [old_release.connect(addresses), stack.enter_context(dynamokv.connect(addresses))]
        wait_until_all_are_up(members)
        workload.create(members + clients)
        # A newcomer's greeting counts as unexpected if it overtakes the topology.
        greetings = [*map(unexpected_messages, members)]
        for number in range(3):
            members.pop(number).close()
            greetings[number] = 0
            # The member misses these keys, and must not take them for new ones.
            workload.create(members + clients)
            workload.read_hot_keys(members + clients)
            assert not any(map(local_reads, members[:number]))
            members.insert(number, stack.enter_context(start(dynamokv, number)))
            wait_until_all_are_up(members)
            unprepared.clear()
            until(has_enough_first_writes, "first writes take one round trip")
            if number < 2:
                until(partial(do_without_leases, members[: number + 1]), "leases would pay")
            else:
                until(have_read_locally, "all members read from memory", 2 * SECONDS)
            workload.check(members + clients)
            assert [*map(unexpected_messages, members)] == greetings
            assert not any(member.metrics()["counters"]["frames_rejected"] for member in members)
