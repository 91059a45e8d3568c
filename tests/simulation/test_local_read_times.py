"""What leases and loans cost when a process fails, with the default settings, in virtual time."""

from collections import Counter

import pytest

from dynamokv import limits
from dynamokv.protocol.base.effects import Send
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.runtime.calls.pacing import WAIT_SECONDS
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire import messages as m
from dynamokv.wire.messages import loans, read_leases
from tests.protocol.extensions.eviction.caching import BYTES_MAX, Cache
from tests.protocol.extensions.paxos import requests as atomic
from tests.simulation.campaign.inspection import local_copy

pytestmark = pytest.mark.slow

NAMES = [atomic_name(b"", b"%d" % number) for number in range(6)]
PAGE_SECONDS = 0.05
QUICK_SECONDS = 0.02


class Site:
    """Each of the ``readers`` reads all ``names`` for each page."""

    def __init__(self, members=3, names=NAMES):
        self.cluster, self.names = Cluster(memory=True), names
        self.run = self.cluster.run
        self.members = self.cluster.ring(
            members, read_lease=limits.READ_LEASE_SECONDS, read_loans=True
        )
        self.readers = [*self.members]
        by_id = {it.state.node_id: it for it in self.members}
        state = self.members[0].state
        self.owners = [
            by_id[it] for it in state.ring.owners[partition_of(state.ring.locate(names[0])[0])]
        ]
        for name in names:
            self.write(self.members[0], name)
        self.start_client()
        self._page()
        self.run(4)
        assert self.remote() == []

    def start_client(self):
        self.client = self.cluster.client("client", self.members[0].address, read_loans=True)
        self.readers.append(self.client)

    def _page(self):
        for reader in self.readers:
            for name in self.names if reader.alive and reader.ready and not reader.paused else ():
                if not reader.table.get(name):
                    reply = reader.replies.get(reader.request(atomic.read(names=[name])))
                    if type(reply) is m.Failed:
                        reader.request(atomic.read(names=[name], again=True))
        self.cluster.schedule.after(nanoseconds(PAGE_SECONDS), self._page)

    def remote(self):
        """Who cannot read which key locally."""
        return [
            (it.name, name)
            for it in self.readers
            for name in self.names
            if not local_copy(it, name)
        ]

    def write(self, writer, name=NAMES[0]):
        """Returns how many seconds it took."""
        began = self.cluster.now_ns
        assert self.cluster.ask(writer, atomic.write(names=[name])).applied
        return (self.cluster.now_ns - began) / 1e9

    def count(self, counter):
        return sum(member.state.counters[counter] for member in self.members)


def slow(cluster, process):
    process.machine.loop_lag = Delay(cluster.random, nanoseconds(0.7), nanoseconds(0.7))


def sluggish(cluster, process):
    delay = Delay(cluster.random, nanoseconds(0.15), nanoseconds(0.15))
    for other in cluster.running.values():
        cluster.network.latencies[other.address, process.address] = delay


def hang(cluster, process):
    cluster.pause(process, frozen=False)


@pytest.mark.parametrize("fault", [Cluster.stop, Cluster.kill, Cluster.pause, hang, slow])
def test_without_an_owner_a_write_waits_once_and_reads_are_soon_local_again(fault):
    """It has held leases, and has lent keys to a client and to a member."""
    site = Site(4)
    writer, *others = site.owners
    victim = next(it for it in others if it.state.leases.loans.lent)
    site.readers.remove(victim)
    fault(site.cluster, victim)
    waited = site.write(writer)
    assert waited < 0.8
    # It may collect behind the reads that the first write has held up.
    assert site.write(writer) < QUICK_SECONDS + WAIT_SECONDS
    site.run(1 - waited)  # all that it has granted has ended
    site.cluster.run_until(lambda: not site.remote(), 2 - QUICK_SECONDS, every=PAGE_SECONDS)
    site.run(2.5)  # a slow one still serves the reads that it got, and may write their values again
    for _ in range(5):
        assert site.remote() == []
        site.run(0.2)


@pytest.mark.parametrize("writer", [0, 1], ids=["the lender", "another owner"])
@pytest.mark.parametrize("fault", [Cluster.stop, Cluster.kill, Cluster.pause])
def test_a_write_waits_once_for_a_borrower_unless_it_has_closed(fault, writer):
    site = Site(names=NAMES[:1])
    fault(site.cluster, site.client)
    assert site.write(site.owners[writer]) < (QUICK_SECONDS if fault is Cluster.stop else 0.8)
    assert site.write(site.owners[writer]) < QUICK_SECONDS
    assert site.count("lease_pauses") == site.count("lease_waits") == 0


@pytest.mark.parametrize("fault", [sluggish, hang, Cluster.kill])
def test_a_client_cannot_keep_delaying_writes(fault):
    """It fails whenever it has borrowed the key, just before a write."""
    site, delayed = Site(names=NAMES[:1]), []
    site.readers = [site.client]
    for second in range(30):
        if site.client.table.get(NAMES[0]):
            fault(site.cluster, site.client)
        if site.write(site.owners[0]) > QUICK_SECONDS:
            delayed.append(second)
        if site.client.paused:
            site.cluster.resume(site.client)
        elif not site.client.alive:
            site.start_client()
        site.run(1)
    assert 1 <= len(delayed) <= 4, delayed
    assert site.count("lease_pauses") == site.count("lease_waits") == 0


def test_a_counter_is_never_lent():
    site, names = Site(names=NAMES[:1]), [atomic_name(b"", b"counter")]
    for _ in range(60):
        for request in (atomic.increment(1, names=names), *[atomic.read(names=names)] * 2):
            site.cluster.ask(site.client, request)
        site.run(PAGE_SECONDS)
        assert [*site.client.table.copies] == NAMES[:1]


def test_hits_on_a_loan_protect_from_eviction():
    cache = Cache(bounds=(BYTES_MAX, None, None), read_lease=0.5, read_loans=True)
    client = cache.cluster.client("client", cache.first.address, read_loans=True)
    old = cache.fill_to_start()
    for _ in range(100):
        cache.get(old[0], client), cache.get(old[1], client), cache.run(PAGE_SECONDS)
    # All others are used after the last read that a member has seen.
    for key in old[2:]:
        cache.get(key)
    for _ in range(20):
        assert all(client.table.get(cache.name(key)) for key in old[:2])
        cache.run(PAGE_SECONDS)
    cache.push()
    assert cache.kept(old[:2]) == old[:2]
    assert cache.kept(old) != old


def test_a_ring_that_is_read_no_more_sends_nothing_for_leases_and_loans(monkeypatch):
    monkeypatch.setattr(limits, "READ_LEASE_IDLE_SECONDS", 5)
    site, sent = Site(names=NAMES[:1]), Counter()
    site.readers.clear()
    site.run(limits.READ_LEASE_IDLE_SECONDS + 15)  # a loan uses up its savings
    site.cluster.watchers.append(
        lambda _, __, effects: sent.update(
            type(it.message).__module__ for it in effects if type(it) is Send
        )
    )
    site.run(10)
    assert sent
    assert sent[loans.__name__] == sent[read_leases.__name__] == 0
