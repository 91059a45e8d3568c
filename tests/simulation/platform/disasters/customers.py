"""Requests to ready hosts during disasters, and their checkers. Each order is a key of its own.

- An acknowledged order stays on some disk, unless a disaster destroys its last copy.
- The ring ends with each order that it acknowledged, unless only members that were given up had it.
- Ready hosts are one store: none misses the first order, or grants a lock that is held. Hosts that
  the platform has kept ``apart`` from the ring cannot know better.
- No order of a drill reaches production.

Requests may fail during a disaster. The operator reads their errors.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial
from itertools import count

from dynamokv.api.locks.lease import terms_of
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.sessions.scheduler import Task
from dynamokv.errors import DynamoKVError
from dynamokv.records.keys import is_data_row
from dynamokv.testing.locked_cluster import LockedCluster
from dynamokv.testing.session import SimulatedScheduler
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.applications.locks import Visit
from tests.simulation.campaign.checkers.locks import OneHolder
from tests.simulation.campaign.findings import Rule
from tests.simulation.platform.disasters.site import Host, Site

FIRST_ORDER = "order 0"
LOCK_TTL_SECONDS = 60.0

_ORDER = re.compile(rb"(?:order|test) \d+")


class Customers:
    def __init__(self, site: Site) -> None:
        self.apart: list[Host] = []
        self._site, self._report = site, site.journal.report
        self._numbers = count(1)
        self._acknowledged: set[str] = set()
        self._owed: set[str] = set()
        self._tried: set[Process | None] = set()
        self._schedulers: dict[Process, SimulatedScheduler] = {}
        self._lock: tuple[str, OneHolder] | None = None

    def begin(self) -> None:
        host = self._site.hosts[0]
        self._send(host, self._order(host, FIRST_ORDER, "all"))
        self._site.cluster.run_until(lambda: FIRST_ORDER in self._owed)

    def visit(self, *, orders: bool) -> None:
        """Try each host that has become ready. ``orders``: also write and read on some host."""
        site = self._site
        for host in site.hosts:
            if host in self.apart:
                self._tried.discard(host.member)
            elif host.member not in self._tried and site.health(host).ready:
                self._tried.add(host.member)
                site.journal.note(f"{host.name}: ready")
                self._send(host, self._expect(host, FIRST_ORDER))
                self._ask_for_lock(host)
        if orders:
            host = site.cluster.random.choice(site.hosts + site.copies)
            self.order_at([host])
            if host not in self.apart + site.copies and site.health(host).ready:
                self._send(host, self._expect(host, FIRST_ORDER))

    def order_at(self, hosts: list[Host]) -> None:
        for host in hosts:
            if self._site.health(host).ready:
                key = f"{'test' if host in self._site.copies else 'order'} {next(self._numbers)}"
                self._send(host, self._order(host, key))

    def hold_lock(self, host: Host) -> None:
        """Take a new lock, for which each host asks when it becomes ready."""
        name = f"job {next(self._numbers)}"
        self._lock = name, OneHolder(name, partial(self._report, Rule.LOCKS))
        self._ask_for_lock(host)

    def accept_loss(self, lost: list[Host]) -> None:
        """The ring need not keep what only these hosts have."""
        self._owed &= _orders_on(it.machine.disk for it in self._site.hosts if it not in lost)

    def destroy(self, hosts: list[Host]) -> None:
        """Destroy the disks of hosts that are down, and excuse what only they had."""
        self.check_disks()
        self.accept_loss(hosts)
        for host in hosts:
            self._site.erase(host)
        self._acknowledged &= self._stored()

    def check_disks(self) -> None:
        if lost := self._acknowledged - self._stored():
            self._report(Rule.ACKNOWLEDGED, f"the last copies of {sorted(lost)} were deleted")
        live = _orders_on(host.machine.disk for host in self._site.hosts)
        if tests := sorted(key for key in live if key.startswith("test")):
            self._report(Rule.MEMBERSHIP, f"a drill has written {tests} to production")

    def read_all(self) -> None:
        """The ring is whole, so each read has to succeed."""
        site, unread = self._site, set(self._owed)

        def read(host: Host, key: str) -> calls.Call[None]:
            yield from self._expect(host, key)
            unread.remove(key)

        for key in sorted(unread):
            host = site.cluster.random.choice(site.hosts)
            self._send(host, read(host, key))
        site.cluster.wait(lambda: not unread, 15)
        if unread:
            self._report(Rule.LIVENESS, f"a whole ring cannot read {sorted(unread)}")

    def _stored(self) -> set[str]:
        disks = [disk for host in self._site.hosts for disk in (host.machine.disk, *host.kept)]
        return _orders_on(disks + self._site.saved)

    def _scope(self, host: Host) -> calls.Scope:
        return calls.Scope(level=self._site.level, clock=host.machine.clock, copies={})

    def _send(self, host: Host, call: calls.Call[None]) -> None:
        member = host.member

        def steps() -> calls.Call[None]:
            try:
                yield from call
            except DynamoKVError as error:
                self._site.happened["requests that failed in a disaster"] += 1
                host.messages.append(str(error))

        self._site.happened["requests"] += 1
        if member not in self._schedulers:
            self._schedulers[member] = SimulatedScheduler(LockedCluster(self._site.cluster), member)
        self._schedulers[member].post(Task(self._schedulers[member], steps()).start)

    def _order(self, host: Host, key: str, level: str | None = None) -> calls.Call[None]:
        site = self._site
        yield from calls.put(
            calls.writing(self._scope(host), None, level, False, None), key, 1, None
        )
        if host in site.hosts:
            self._acknowledged.add(key)
            if host.ring == site.ring and host.member.state.node_id not in site.given_up:
                self._owed.add(key)

    def _expect(self, host: Host, key: str) -> calls.Call[None]:
        if (yield from calls.get(self._scope(host), key, None, None, None)) is None:
            self._report(Rule.ACKNOWLEDGED, f"{host.name} is ready, and reports {key} as missing")

    def _ask_for_lock(self, host: Host) -> None:
        if self._lock:
            site, (name, checker) = self._site, self._lock
            terms = terms_of(calls.Scope(clock=host.machine.clock), name, LOCK_TTL_SECONDS)
            visit = Visit(site.cluster, host.member, terms, checker, site.happened)
            visit.lease.acquire(0.0, visit.result)


def _orders_on(disks: Iterable[MemoryDisk]) -> set[str]:
    found = (_ORDER.search(key) for disk in disks for key in disk.rows if is_data_row(key))
    return {order[0].decode() for order in found if order}
