"""A ring of 0.2.0, which knows no hand-over and no loans, is upgraded under old and new clients.

Upgraded members also stop while the ring is mixed, and the old client meets the rings that only a
hand-over makes: those whose partitions have fewer owners than usual.
"""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

import dynamokv
from dynamokv.protocol.extensions.leases.grantor import grants
from dynamokv.protocol.extensions.leases.lender import loans
from tests.support.handles import runtime_of
from tests.support.ports import free_addresses
from tests.upgrade.releases import RemoteHandle
from tests.upgrade.test_rolling_upgrade import Workload, wait_until_all_are_up
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.parametrize("old_source", ["194ed81"], indirect=True)

TURNS = 3
"""Of the load, before and after each change."""
REST_SECONDS = 0.02
READS = 4
"""Of each client and each popular key, in a turn."""
TURNS_PER_WRITE = 8
"""Of the popular keys."""


@pytest.fixture(autouse=True)
def _short_backoff(monkeypatch):
    """The new members and the new client share one GIL, so they answer each other late."""
    for module in (grants, loans):
        monkeypatch.setattr(module, "PAUSE_SECONDS", 0.1)


class Ring(ExitStack):
    """Begins with old members, or with ``members_of`` another release. ``members`` has those that
    run, by the numbers of their hosts. ``regions`` has the region of each host."""

    def __init__(self, old_release, folder, size, members_of=None, regions=(), **settings):
        super().__init__()
        self._regions = regions
        self._addresses, self._folder, self._settings = free_addresses(2 * size), folder, settings
        self.members, self._workload = {}, Workload()
        for number in range(size):
            self.start(number, members_of or old_release)
        seeds = self._addresses[:size]
        self._clients = [old_release.connect(seeds), self.enter_context(dynamokv.connect(seeds))]
        self._turns = self._popular = 0
        self._write_popular_keys(self._clients[0])

    def start(self, number, release=dynamokv, **settings):
        seeds = [self._addresses[other] for other in self.members or [number]]
        folder = str(self._folder / str(number))
        if self._regions:
            settings["region"] = self._regions[number]
        self.members[number] = member = release.join(
            self._addresses[number], seeds=seeds, data_dir=folder, **self._settings, **settings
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

    @property
    def client(self):
        """The client of this release."""
        return self._clients[1]

    @property
    def old_client(self):
        return self._clients[0]

    def _take_turn(self):
        self._workload.create(self._clients)
        self._turns += 1
        if not self._turns % TURNS_PER_WRITE:
            self._write_popular_keys(self._clients[self._popular % 2])
        self._read_popular_keys()

    def _write_popular_keys(self, writer):
        self._popular += 1
        for bucket in (writer, writer.atomic("popular")):
            bucket.put("popular", self._popular, timeout=SECONDS)

    def _read_popular_keys(self):
        for client in self._clients[::-1] * READS:
            for bucket in (client, client.atomic("popular")):
                assert bucket.get("popular", timeout=SECONDS) == self._popular

    def check_loans(self, writer=None):
        """The new client borrows, and sees a write of this member, or else of the old client."""
        # An atomic read goes to the key's first owner, which lends nothing if it is an old member.
        first = self._clients[1].atomic("popular").explain("popular")["owners"][0]["address"]
        keys = 2 if isinstance(self.members[self._addresses.index(first)], dynamokv.Node) else 1

        def hits():
            return self._clients[1].status()["local_reads"]["hits"]

        def are_all_local():
            before = hits()
            self._read_popular_keys()
            return hits() - before >= keys * READS

        until(are_all_local, "the new client borrows the keys", 2 * SECONDS)
        self._write_popular_keys(self._clients[0] if writer is None else self.members[writer])
        self._read_popular_keys()

    @contextmanager
    def under_load(self):
        """The clients write and read before, during and after the block, and no call may fail."""
        has_ended = threading.Event()

        def take_turns():
            for _ in range(TURNS):
                self._take_turn()

        def keep_calling():
            while not has_ended.wait(REST_SECONDS):
                self._take_turn()

        take_turns()
        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(keep_calling)
            try:
                yield
            finally:
                has_ended.set()
            load.result()
        take_turns()

    def restart_under_load(self, number, release=dynamokv, **settings):
        with self.under_load():
            self.stop(number)
        with self.under_load():
            self.start(number, release, **settings)

    def check(self):
        self._workload.check([*self.members.values(), *self._clients])
        for member in self.members.values():
            assert_understood_all(member)
        for client in self._clients:
            assert_client_understood_all(client)


def assert_understood_all(member):
    """A message of a later release rejects its frame. ``unexpected_messages`` proves nothing for a
    member: it also counts the gossip of one that has just joined or left."""
    assert member.metrics()["counters"]["frames_rejected"] == 0


def assert_client_understood_all(client):
    """By its own counters: its ``metrics()`` has those of a member."""
    if isinstance(client, RemoteHandle):
        counters = client.own_counters()
    else:
        runtime = runtime_of(client)
        counters = {**runtime.executor.counters, **runtime.state.counters}
    assert counters["frames_received"]
    assert counters.get("frames_rejected", 0) == counters.get("unexpected_messages", 0) == 0


@pytest.mark.chaos
@pytest.mark.parametrize("leave_on_exit", [False, True])
def test_three_members_are_upgraded_in_place(old_release, tmp_path, leave_on_exit):
    with Ring(old_release, tmp_path, 3, leave_on_exit=leave_on_exit) as ring:
        for number in (0, 0, 1):
            ring.restart_under_load(number)
        ring.check_loans(writer=2)
        for number in (2, 0):
            ring.restart_under_load(number)
        ring.check_loans()
        ring.check()


@pytest.mark.chaos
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
