"""A ring of 0.2.0, which knows no hand-over, is upgraded while old and new clients write.

Upgraded members also stop while the ring is mixed, and the old client meets the rings that only a
hand-over makes: those whose partitions have fewer owners than usual.
"""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

import dynamokv
from tests.support.ports import free_addresses
from tests.upgrade.test_rolling_upgrade import Workload, wait_until_all_are_up
from tests.waiting import until

pytestmark = pytest.mark.parametrize("old_source", ["194ed81"], indirect=True)

TURNS = 5
"""Of the load, before and after each change."""
REST_SECONDS = 0.02


class Ring(ExitStack):
    """Begins with old members. ``members`` has those that run, by the numbers of their hosts."""

    def __init__(self, old_release, folder, size, **settings):
        super().__init__()
        self._addresses, self._folder, self._settings = free_addresses(2 * size), folder, settings
        self.members, self._workload = {}, Workload()
        for number in range(size):
            self.start(number, old_release)
        seeds = self._addresses[:size]
        self._clients = [old_release.connect(seeds), self.enter_context(dynamokv.connect(seeds))]

    def start(self, number, release=dynamokv):
        seeds = [self._addresses[other] for other in self.members or [number]]
        folder = str(self._folder / str(number))
        self.members[number] = member = release.join(
            self._addresses[number], seeds=seeds, data_dir=folder, **self._settings
        )
        if release is dynamokv:
            self.enter_context(member)
        wait_until_all_are_up(self.members.values())
        until(
            lambda: not any(each.status()["changes"] for each in self.members.values()),
            "no partition moves",
        )

    def stop(self, number):
        member = self.members.pop(number)
        assert_understood_all(member)
        member.close()

    @contextmanager
    def under_load(self):
        """The clients write and read before, during and after the block, and no call may fail."""
        has_ended = threading.Event()

        def take_turns():
            for _ in range(TURNS):
                self._workload.create(self._clients)

        def keep_calling():
            while not has_ended.wait(REST_SECONDS):
                self._workload.create(self._clients)

        take_turns()
        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(keep_calling)
            try:
                yield
            finally:
                has_ended.set()
            load.result()
        take_turns()

    def restart_under_load(self, number):
        with self.under_load():
            self.stop(number)
        with self.under_load():
            self.start(number)

    def check(self):
        self._workload.check([*self.members.values(), *self._clients])
        for handle in (*self.members.values(), *self._clients):
            assert_understood_all(handle)
        for client in self._clients:
            assert not client.metrics()["counters"].get("unexpected_messages")


def assert_understood_all(handle):
    """A message of a later release rejects its frame. ``unexpected_messages`` proves nothing for a
    member: it also counts the gossip of one that has just left."""
    assert handle.metrics()["counters"]["frames_rejected"] == 0


@pytest.mark.parametrize(
    "leave_on_exit",
    [pytest.param(False, marks=pytest.mark.chaos), pytest.param(True, marks=pytest.mark.program)],
)
def test_three_members_are_upgraded_in_place(old_release, tmp_path, leave_on_exit):
    with Ring(old_release, tmp_path, 3, leave_on_exit=leave_on_exit) as ring:
        for number in (0, 0, 1, 2, 0):
            ring.restart_under_load(number)
        ring.check()


@pytest.mark.program
def test_members_that_leave_on_exit_are_replaced_by_upgraded_ones(old_release, tmp_path):
    with Ring(old_release, tmp_path, 3, leave_on_exit=True) as ring:
        for newcomer, leaver in ((3, 0), (4, 3), (3, 1), (5, 2)):
            with ring.under_load():
                ring.start(newcomer)
                ring.stop(leaver)
                wait_until_all_are_up(ring.members.values())
        for leaver in (3, 4):
            with ring.under_load():
                ring.stop(leaver)
        ring.check()


@pytest.mark.program
def test_a_ring_of_two_serves_through_restarts_once_both_are_upgraded(old_release, tmp_path):
    with Ring(old_release, tmp_path, 2) as ring:
        for number in (0, 0, 1):
            with ring.under_load():
                wait_until_all_are_up(ring.members.values())
            ring.stop(number)
            ring.start(number)
        for number in (0, 1):
            ring.restart_under_load(number)
        ring.check()
