"""The durations that the manual states, measured in virtual time with the default settings.

Each case quotes its pages, with the figure in brackets, and returns the seconds that it measured.
It fails if a page no longer says so, or if the figure is missed.
"""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path

import pytest

from dynamokv import NodeConfig, ReadFailed, Unavailable
from dynamokv.protocol.base.effects import Send
from dynamokv.testing import Ring
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.transport.sockets import HEARTBEAT_MS, HEARTBEAT_TIMEOUT_MS
from dynamokv.wire import messages as m
from dynamokv.wire.messages import probes
from dynamokv.wire.messages.read_leases import LeaseReturned
from tests.protocol.extensions.eviction.caching import BYTES_MAX
from tests.protocol.extensions.eviction.test_backpressure import stuck
from tests.protocol.membership.leaving import test_hand_over as hand_over
from tests.simulation.leased_ring import LeasedRing

DOCS = Path(__file__).resolve().parents[2] / "docs"
DEFAULTS = NodeConfig()

TRIPS = 0.01
"""A few round trips, which no page counts."""

UNITS = {"ms": 0.001, "s": 1, "second": 1, "seconds": 1, "minute": 60}
NUMBERS = {"a": 1, "two": 2, "three": 3, "a quarter of a": 1 / 4, "an eighth of a": 1 / 8}
NO_TIME = ("at once", "as soon as", "nothing", "When the owner is back")
CASES = []


def figure_in(quote):
    [figure] = re.findall(r"\[(.*?)]", quote)
    if figure in NO_TIME:
        return 0
    number, _, unit = figure.rpartition(" ")
    return float(NUMBERS.get(number, number)) * UNITS[unit]


def documented(*quotes, shares, each=(None,), slow=False):
    """Add a case, for ``each`` argument. It must measure between two ``shares`` of the figure."""

    def add(measure):
        for one in each:
            name = measure.__name__ + (f"-{one}" if one else "")
            case = partial(measure, one) if one else measure
            marks = [pytest.mark.slow] * slow
            CASES.append(pytest.param(quotes, shares, case, id=name, marks=marks))
        return measure

    return add


within = partial(documented, shares=(0, 1))
nearly = partial(documented, shares=(0.75, 1))
exactly = partial(documented, shares=(1, 1))
about = partial(documented, shares=(0.75, 1.25))


def until(cluster, done):
    """The seconds until a condition holds."""
    assert not done()
    began_ns = cluster.now_ns
    cluster.run_until(done, 100)
    return (cluster.now_ns - began_ns) / SECOND


def call(process, request, *, fails=False):
    """The seconds that a call takes."""
    ticket, cluster = process.request(request), process.world
    seconds = 0 if ticket in process.replies else until(cluster, lambda: ticket in process.replies)
    assert (type(process.replies[ticket]) is m.Failed) == fails, process.replies[ticket]
    return seconds


def until_sent(process, kind):
    """The seconds until a process next sends such a message."""
    sent = set()

    def watch(sender, _, effects):
        if sender is process:
            sent.update(type(it.message) for it in effects if type(it) is Send)

    process.world.watchers.append(watch)
    return until(process.world, lambda: kind in sent)


def ring_of(members=3, **settings):
    """A ring with one key, and the owners of that."""
    names = "read_lease", "request_timeout", "hedge_after"
    defaults = {name: getattr(DEFAULTS, name) for name in names}
    ring = LeasedRing(members, **defaults | settings, lease_time_scale=1)
    return ring, *ring.owners


def cut_off(cluster, member, *others):
    """Its connections break only when the heartbeats of the real transport would time out."""
    cluster.network.notice_ns = (HEARTBEAT_MS + HEARTBEAT_TIMEOUT_MS) * MILLISECOND
    for other in others or cluster.running.values():
        if other is not member:
            cluster.network.cut(member.address, other.address)


FAULTS = {"killed": Cluster.kill, "frozen": Cluster.pause, "cut off": cut_off}

# --- read leases ----------------------------------------------------------------------------------


def write_after(fault, **settings):
    ring, first, _, holder = ring_of(**settings)
    ring.make_copy(holder)
    ring.renew(holder)
    fault(ring.cluster, holder)
    seconds = call(first, ring.put_request())
    assert call(first, ring.put_request()) < TRIPS, "writes wait only once"
    return seconds


@nearly("local-reads: writes wait once for its lease, up to [0.6 s]", each=FAULTS)
def a_write_beside_a_lost_holder(fault):
    return write_after(FAULTS[fault])


@nearly("local-reads: writes wait once for its lease, up to [0.6 s]", each=FAULTS)
def an_atomic_write_beside_a_lost_holder(fault):
    return write_after(FAULTS[fault], is_atomic=True)


@within("local-reads: A member or client that closes delays [nothing]")
def a_write_beside_a_closed_holder():
    return write_after(Cluster.stop)


@exactly("local-reads: It waits only [20 ms] for a holder's disk", each=("ordinary", "atomic"))
def a_write_beside_a_stalled_disk(kind):
    ring, first, _, holder = ring_of(is_atomic=kind == "atomic")
    ring.make_copy(holder)
    holder.committer.held = True
    return call(first, ring.put_request())


@within("local-reads: next renewal at the latest, within [an eighth of a second]")
def a_copy_after_a_write():
    ring, first, _, holder = ring_of(is_atomic=True)
    ring.make_copy(holder)
    ring.renew(holder)
    ring.write(first)
    return until(ring.cluster, lambda: ring.read_table(holder))


@about("local-reads: gives its leases up [a minute] after its last read", slow=True)
def idle_leases():
    ring, holder, *_ = ring_of()
    ring.make_copy(holder)
    return until_sent(holder, LeaseReturned)


# --- failure detection and failover ---------------------------------------------------------------


def noticed(fault):
    ring, victim, *others = ring_of()
    fault(ring.cluster, victim)
    lost = victim.state.node_id
    return until(ring.cluster, lambda: all(lost not in it.state.peers.up for it in others))


@within("operations: a process is killed | noticed [at once]")
def noticing_a_kill():
    return noticed(Cluster.kill)


@within("operations: frozen or cut off | noticed within [two seconds]")
def noticing_a_cut():
    return noticed(cut_off)


@exactly("protocol: Each member probes one peer every [0.5 s]")
def between_probes():
    _, first, *_ = ring_of()
    until_sent(first, probes.Probe)
    return until_sent(first, probes.Probe)


@exactly("protocol: Without an answer in [0.3 s], it asks three others")
def an_unanswered_probe():
    ring, first, *others = ring_of()
    for other in others:
        ring.hold_if(first, other, lambda it: type(it) is probes.Probe)
    until_sent(first, probes.Probe)
    return until_sent(first, probes.ProbeFor)


@within("atomic-keys: the second takes over [as soon as] the failure detector notices", each=FAULTS)
def failover_of_an_atomic_key(fault):
    ring, first, _, third = ring_of(is_atomic=True)
    FAULTS[fault](ring.cluster, first)
    until(ring.cluster, lambda: first.state.node_id not in third.state.peers.up)
    return call(third, ring.put_request())


@within(
    "operations: Reads ask other owners after [30 ms]",
    each=("ordinary", "atomic"),
)
def a_hedged_read(kind):
    def read_without(owner):
        ring, *owners = ring_of(is_atomic=kind == "atomic")
        ring.cluster.pause(owners[owner])
        return call(owners[0], ring.get_request())

    return max(read_without(1), read_without(2))


@about("protocol: They avoid an owner that has not answered a request for [0.25 s]")
def a_client_beside_a_silent_owner():
    ring, first, *_ = ring_of()
    client = ring.cluster.client("client", first.address)
    ring.cluster.run(0.1)
    cut_off(ring.cluster, first, client)
    return sum(call(client, ring.get_request()) for _ in range(6))


# --- outages and repair ---------------------------------------------------------------------------


def without_majority():
    ring, first, *others = ring_of()
    for other in others:
        ring.cluster.kill(other)
    ring.cluster.run(TRIPS)
    return ring, first


@about("consistency: until [a quarter of a second] before its timeout")
def the_last_attempt():
    ring, first = without_majority()
    return 1 - call(first, ring.put_request(budget_ms=1000), fails=True)


@about("consistency: have been away for [10 seconds], new calls raise `Unavailable` at once")
def until_calls_fail_at_once():
    ring, first = without_majority()
    waits = [call(first, ring.put_request(budget_ms=750), fails=True) for _ in range(30)]
    assert waits[-1] < TRIPS
    return sum(waits)


def until_repaired(ring, owner):
    source = ring.owners[0].state
    key, _ = source.ring.locate(ring.name)
    return until(ring.cluster, lambda: owner.state.reader.newest(key) == source.reader.newest(key))


@within("protocol: [When the owner is back], it gets the row's current version")
def delivery_of_a_hint():
    ring, first, second, third = ring_of()
    ring.hold(first, third, but=(m.Replicate,))
    ring.hold(second, third)
    ring.cluster.network.silence(third.address, silent=True)
    ring.cluster.run(2)
    ring.write(first)
    ring.cluster.run(2)
    ring.cluster.network.silence(third.address, silent=False)
    return until_repaired(ring, third)


@within("protocol: compares each partition with each other owner once [a minute]", slow=True)
def repair_without_a_hint():
    ring, first, _, third = ring_of()
    ring.cluster.run(10)
    lost = ring.hold(first, third)
    ring.write(first)
    lost.stop()
    return until_repaired(ring, third)


@exactly("caching: for half of its timeout and [two seconds] at most")
def a_wait_for_room():
    cache = stuck(bounds=(BYTES_MAX,), n=1)
    return call(cache.first, cache.writing("large", BYTES_MAX // 4))


# --- membership -----------------------------------------------------------------------------------


@about("protocol: as soon as it stops, or after [10 seconds] of silence")
def removal_of_a_member_in_memory():
    ring, first, _, third = ring_of(4, durable=False)
    version = first.state.ring.version
    ring.cluster.kill(third)
    return until(ring.cluster, lambda: first.state.ring.version != version)


@about("operations: A member logs one warning when a fault has lasted for [10 seconds]")
def the_warning_of_a_dead_member():
    ring, first, _, third = ring_of()
    ring.cluster.kill(third)
    ring.cluster.run(1)
    first.reports.clear()
    return 1 + until(ring.cluster, lambda: any(third.address in it for it in first.reports))


@about("protocol: alone after [a second], also if no other seed runs")
def founding_alone():
    cluster = Cluster(memory=True)
    member = cluster.member("n1", seeds=("n1:1", "n2:1"), expect_members=1)
    return until(cluster, lambda: member.ready)


@nearly("hand_over.py: So they wait up to [12 seconds] for it")
def a_hand_over_without_an_heir():
    ring, last, recycled = hand_over.ring_of(2)
    hand_over.stop(ring, hand_over.ON_GUESS, recycled)
    ticket = ring.call(last, hand_over.HAND_OVER, last.address)
    return until(ring.cluster, lambda: ticket in last.replies)


# --- locks, watches and channels ------------------------------------------------------------------


@documented("locks: The `ttl` is [30 seconds] by default", shares=(0.95, 1.01), slow=True)
def the_lock_of_a_dead_holder():
    with Ring(3) as ring:
        ring[0].lock("job").acquire()
        began = ring.seconds
        ring.crash(0)
        assert ring[1].lock("job").acquire(timeout=60)
        return ring.seconds - began


@nearly("locks: Even with a shorter timeout, it waits up to [a second] for a reply")
def a_short_acquire_without_a_majority():
    with Ring(3) as ring:
        ring.partition([0])
        began = ring.seconds
        assert not ring[0].lock("job").acquire(timeout=0.1)
        return ring.seconds - began


def beyond_the_timeout(subscribe, error):
    with Ring(3) as ring, subscribe(ring[0]) as feed:
        feed.get(timeout=0.1)
        ring.partition([0])
        began = ring.seconds
        with pytest.raises(error):
            feed.get(timeout=60)
        return ring.seconds - began - DEFAULTS.request_timeout


@within("changes: after the store's timeout and up to [three seconds] more", slow=True)
def a_watch_without_a_majority():
    return beyond_the_timeout(lambda node: node.watch("key"), ReadFailed)


@within("changes: after the store's timeout and up to [three seconds] more", slow=True)
def a_subscription_without_a_ring():
    return beyond_the_timeout(lambda node: node.subscribe("news"), Unavailable)


@pytest.mark.sampled
@pytest.mark.parametrize(("quotes", "shares", "measure"), CASES)
def test_it_takes_as_long_as_the_manual_says(quotes, shares, measure):
    seconds, (least, most) = measure(), shares
    for quote in quotes:
        assert least * figure_in(quote) - TRIPS <= seconds <= most * figure_in(quote) + TRIPS, quote


def test_the_manual_still_has_each_quote():
    """Apart from the measurements, which are sampled, so that a rewritten page fails at once."""
    assert [quote for case in CASES for quote in case.values[0] if not is_said(quote)] == []


def is_said(quote):
    """By the page of the manual that it names, or by the module."""
    name, _, words = quote.partition(": ")
    is_module = name.endswith(".py")
    files = (DOCS.parent / "dynamokv").rglob(name) if is_module else DOCS.rglob(f"{name}.md")
    return any(plain(words) in plain(file.read_text("utf-8")) for file in files)


def plain(text):
    return " ".join(re.sub(r"[][*]", "", text).split())
