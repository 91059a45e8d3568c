"""A ring with ``n=9`` grows from three hosts to nine and back under load, while hosts are killed.

``pytest -s -m chaos tests/chaos/test_hosts_come_and_go.py`` prints the count of writes.
"""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Final

import pytest

import dynamokv
from tests.chaos.ring import Member, Ring
from tests.support.ports import free_addresses
from tests.waiting import SECONDS, pass_time, until

GAP_SECONDS: Final = 3.0
"""Between two kills, so that each host dies before the one before it is removed."""

CHANGE_SECONDS: Final = 120.0
SETTINGS: Final = {"n": 9, "partitions": 2, "remove_after": 8.0, "timeout": CHANGE_SECONDS}
WRITES: Final = 20
"""Acknowledged after each change."""


@pytest.mark.chaos
@pytest.mark.timeout(600)
def test_three_hosts_become_nine_and_three_again_and_lose_no_write(tmp_path):
    with Ring(tmp_path, 3, **SETTINGS) as ring:
        site = Site(ring)
        with dynamokv.connect(site.addresses) as kv, site.under_load(kv):
            site.add(4)
            site.kill(3)  # the founders, which voted first
            site.until_whole()
            site.add(5)
            # Two or three are dead at a time, and never more than the owners survive.
            for alive in (8, 7, 6, 5, 4, 3):
                site.until_owners(2 * alive - 1)
                site.kill(1)
                pass_time(GAP_SECONDS)
            site.until_whole()
        for host in site.alive:
            assert host.ask("get_many", [*site.acked], timeout=SECONDS) == site.acked
    print(f"{len(site.acked)} acknowledged writes, none lost")  # noqa: T201
    assert len(site.acked) >= 10 * WRITES


class Site:
    """The hosts that are ``alive``, the oldest first. Each key is written once, so that no later
    write hides a loss."""

    def __init__(self, ring):
        self._ring, self.alive, self.acked = ring, [*ring.members], {}
        self.addresses = ring.seeds + free_addresses(9)

    @contextmanager
    def under_load(self, kv):
        has_ended = threading.Event()

        def write():
            for number in itertools.count():
                if has_ended.wait(0.02):
                    return
                with suppress(dynamokv.QuorumError, dynamokv.Overloaded):
                    kv.put(f"key {number}", number)
                    self.acked[f"key {number}"] = number

        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(write)
            try:
                self._let_write()
                yield
            finally:
                has_ended.set()
                load.result()

    def add(self, count):
        ring, seeds = self._ring, [host.address for host in self.alive]
        for number in range(len(ring.members), len(ring.members) + count):
            place = {"address": self.addresses[number], "data_dir": str(ring.folder / str(number))}
            host = Member(ring.folder / f"member-{number}.log", seeds=seeds, **place, **SETTINGS)
            ring.members.append(host)
            self.alive.append(host)
        self.until_whole()  # first, because a join may take longer than an answer may
        for host in self.alive[-count:]:
            host.wait_ready()

    def kill(self, count):
        dead, self.alive = self.alive[:count], self.alive[count:]
        for host in dead:
            host.process.kill()
        for host in dead:
            host.kill()
        self._let_write()

    def until_whole(self):
        """Each host that is alive has all keys, and the dead ones are removed."""
        self._until(lambda it: it["replicas"] == len(it["members"]) == len(self.alive))
        self._let_write()

    def until_owners(self, most):
        self._until(lambda it: it["replicas_max"] <= most)

    def _until(self, holds):
        def has_happened():
            pass_time(0.2)  # a question takes the process from its work
            return holds(self.alive[0].ask("status"))

        until(has_happened, f"the ring follows its {len(self.alive)} hosts", CHANGE_SECONDS)

    def _let_write(self):
        goal = len(self.acked) + WRITES
        until(lambda: len(self.acked) >= goal, "writes are acknowledged", CHANGE_SECONDS)
