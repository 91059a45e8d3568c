"""Stores whose rows are cold. A read that would block the event loop fails the test."""

from random import Random

from dynamokv.ports import WouldBlock
from dynamokv.runtime.commits.heads import reads_of
from dynamokv.runtime.working_set import rows
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.cold_disk import ColdDisk, refuse_to_wait
from dynamokv.testing.simulation.machine import Machine
from tests.protocol.fakes import Store

FETCH_NS = 100_000


def cold_disk(is_cold=lambda _: True):
    return ColdDisk(is_cold, Delay(Random(0), FETCH_NS, FETCH_NS))


def make_disks_cold(monkeypatch, is_cold=lambda _: True):
    """Give all new machines such a disk. Their members keep no row that is not pinned."""
    monkeypatch.setattr(Machine, "cold_disk", cold_disk(is_cold))
    monkeypatch.setattr(rows, "LOOSE_BYTES", 0)


class ColdStore(Store):
    """Each of its ``jobs`` is a poll, the read of a fetch, or the arrival of its result."""

    def __init__(self, is_cold=lambda _: True, *, polls=False):
        super().__init__()
        del self.scan_heads, self.snapshot, self.newest_head
        self.jobs = []
        reads = cold_disk(is_cold)._replace(polls=polls).reads(reads_of(self.disk))
        self.read_through(rows.DiskWorkingSet(reads, self._begin_fetch, self._soon))
        self.working_set.on_wait = refuse_to_wait
        self.working_set.load()

    def _soon(self, poll):
        self.jobs.append(poll)

    def _begin_fetch(self, work, then):
        self.jobs.append(lambda: work() or self.jobs.append(then))

    def fetch(self):
        while self.jobs:
            self.jobs.pop(0)()

    def until_warm(self, read, *arguments):
        for _ in range(100):
            try:
                return self.working_set.attempt(read, *arguments)
            except WouldBlock:
                self.fetch()
        raise AssertionError("the read makes no progress")
