"""The durations that the manual states, measured in virtual time with the default settings.

A page marks such a duration, as in ``<!-- lease-wait -->0.6 s<!-- end -->``, and is otherwise free
in its wording. Each case names its mark, and returns the seconds that it measured.
"""

from __future__ import annotations

import re
from functools import cache, partial

import pytest

import dynamokv
from dynamokv import NodeConfig, ReadFailed, Unavailable
from dynamokv.protocol.base.effects import Send
from dynamokv.protocol.membership.leaving.attendance import REJOIN_SECONDS
from dynamokv.testing import Ring
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.transport.sockets import HEARTBEAT_MS, HEARTBEAT_TIMEOUT_MS
from dynamokv.wire import messages as m
from dynamokv.wire.messages import probes
from dynamokv.wire.messages.read_leases import LeaseReturned
from tests.documents import ROOT
from tests.protocol.extensions.eviction.caching import BYTES_MAX
from tests.protocol.extensions.eviction.test_backpressure import stuck
from tests.protocol.membership.leaving import test_hand_over as hand_over
from tests.simulation.leased_ring import LeasedRing

DEFAULTS = NodeConfig()

TRIPS = 0.01
"""A few round trips, which no page counts."""

AT_ONCE = 0

UNITS = {"ms": 0.001, "s": 1, "second": 1, "seconds": 1, "minute": 60, "minutes": 60}
NUMBERS = {"a": 1, "one": 1, "two": 2, "three": 3, "a quarter of a": 1 / 4, "an eighth of a": 1 / 8}
CASES = []


@cache
def manual():
    return " ".join(page.read_text("utf-8") for page in (ROOT / "docs").rglob("*.md"))


def seconds_of(figure):
    """The duration that all marks of this name state. A number stands for itself."""
    if not isinstance(figure, str):
        return figure
    stated = set()
    for text in re.findall(rf"<!-- {figure} -->(.*?)<!-- end -->", manual(), re.DOTALL):
        *words, unit = text.split()
        number = " ".join(words)
        stated.add(float(NUMBERS.get(number, number)) * UNITS[unit])
    assert len(stated) == 1, f"the marks {figure} of the manual state {stated or 'nothing'}"
    return stated.pop()


def documented(figure, *, shares, each=(None,), slow=False):
    """Add a case, for ``each`` argument. It must measure between two ``shares`` of the figure."""

    def add(measure):
        for one in each:
            name = measure.__name__ + (f"-{one}" if one else "")
            case = partial(measure, one) if one else measure
            marks = [pytest.mark.slow] * slow
            CASES.append(pytest.param(figure, shares, case, id=name, marks=marks))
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


@nearly("lease-wait", each=FAULTS)
def a_write_beside_a_lost_holder(fault):
    return write_after(FAULTS[fault])


@nearly("lease-wait", each=FAULTS)
def an_atomic_write_beside_a_lost_holder(fault):
    return write_after(FAULTS[fault], is_atomic=True)


@within(AT_ONCE)
def a_write_beside_a_closed_holder():
    return write_after(Cluster.stop)


@exactly("holder-disk", each=("ordinary", "atomic"))
def a_write_beside_a_stalled_disk(kind):
    ring, first, _, holder = ring_of(is_atomic=kind == "atomic")
    ring.make_copy(holder)
    holder.committer.held = True
    return call(first, ring.put_request())


@within("lease-renewal")
def a_copy_after_a_write():
    ring, first, _, holder = ring_of(is_atomic=True)
    ring.make_copy(holder)
    ring.renew(holder)
    ring.write(first)
    return until(ring.cluster, lambda: ring.read_table(holder))


@about("idle-leases", slow=True)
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


@within(AT_ONCE)
def noticing_a_kill():
    return noticed(Cluster.kill)


@within("notice-of-a-cut")
def noticing_a_cut():
    return noticed(cut_off)


@exactly("probe-interval")
def between_probes():
    _, first, *_ = ring_of()
    until_sent(first, probes.Probe)
    return until_sent(first, probes.Probe)


@exactly("probe-timeout")
def an_unanswered_probe():
    ring, first, *others = ring_of()
    for other in others:
        ring.hold_if(first, other, lambda it: type(it) is probes.Probe)
    until_sent(first, probes.Probe)
    return until_sent(first, probes.ProbeFor)


@within(AT_ONCE, each=FAULTS)
def failover_of_an_atomic_key(fault):
    ring, first, _, third = ring_of(is_atomic=True)
    FAULTS[fault](ring.cluster, first)
    until(ring.cluster, lambda: first.state.node_id not in third.state.peers.up)
    return call(third, ring.put_request())


@within("hedge", each=("ordinary", "atomic"))
def a_hedged_read(kind):
    def read_without(owner):
        ring, *owners = ring_of(is_atomic=kind == "atomic")
        ring.cluster.pause(owners[owner])
        return call(owners[0], ring.get_request())

    return max(read_without(1), read_without(2))


@about("silent-owner")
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


@about("last-attempt")
def the_last_attempt():
    ring, first = without_majority()
    return 1 - call(first, ring.put_request(budget_ms=1000), fails=True)


@about("fail-fast")
def until_calls_fail_at_once():
    ring, first = without_majority()
    waits = [call(first, ring.put_request(budget_ms=750), fails=True) for _ in range(30)]
    assert waits[-1] < TRIPS
    return sum(waits)


def until_repaired(ring, owner):
    source = ring.owners[0].state
    key, _ = source.ring.locate(ring.name)
    return until(ring.cluster, lambda: owner.state.reader.newest(key) == source.reader.newest(key))


@within(AT_ONCE)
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


@within("anti-entropy", slow=True)
def repair_without_a_hint():
    ring, first, _, third = ring_of()
    ring.cluster.run(10)
    lost = ring.hold(first, third)
    ring.write(first)
    lost.stop()
    return until_repaired(ring, third)


@exactly("wait-for-room")
def a_wait_for_room():
    cache = stuck(bounds=(BYTES_MAX,), n=1)
    return call(cache.first, cache.writing("large", BYTES_MAX // 4))


# --- membership -----------------------------------------------------------------------------------


@about("lost-in-memory")
def removal_of_a_member_in_memory():
    ring, first, _, third = ring_of(4, durable=False)
    version = first.state.ring.version
    ring.cluster.kill(third)
    return until(ring.cluster, lambda: first.state.ring.version != version)


@about("fault-warning")
def the_warning_of_a_dead_member():
    ring, first, _, third = ring_of()
    ring.cluster.kill(third)
    ring.cluster.run(1)
    first.reports.clear()
    return 1 + until(ring.cluster, lambda: any(third.address in it for it in first.reports))


@about("founding-alone")
def founding_alone():
    cluster = Cluster(memory=True)
    member = cluster.member("n1", seeds=("n1:1", "n2:1"), expect_members=1)
    return until(cluster, lambda: member.ready)


@nearly(REJOIN_SECONDS)
def a_hand_over_without_an_heir():
    ring, last, recycled = hand_over.ring_of(2)
    hand_over.stop(ring, hand_over.ON_GUESS, recycled)
    ticket = ring.call(last, hand_over.HAND_OVER, last.address)
    return until(ring.cluster, lambda: ticket in last.replies)


# --- locks, watches and channels ------------------------------------------------------------------


@documented("lock-ttl", shares=(0.95, 1.01), slow=True)
def the_lock_of_a_dead_holder():
    with Ring(3) as ring:
        ring[0].lock("job").acquire()
        began = ring.seconds
        ring.crash(0)
        assert ring[1].lock("job").acquire(timeout=60)
        return ring.seconds - began


@nearly("lock-reply")
def a_short_acquire_without_a_majority():
    with Ring(3) as ring:
        ring.partition([0])
        began = ring.seconds
        with pytest.raises(dynamokv.QuorumError):
            ring[0].lock("job").acquire(timeout=0.1)
        return ring.seconds - began


def beyond_the_timeout(subscribe, error):
    with Ring(3) as ring, subscribe(ring[0]) as receiver:
        receiver.get(timeout=0.1)
        ring.partition([0])
        began = ring.seconds
        with pytest.raises(error):
            receiver.get(timeout=60)
        return ring.seconds - began - DEFAULTS.request_timeout


@within("poll-timeout", slow=True)
def a_watch_without_a_majority():
    return beyond_the_timeout(lambda node: node.watch("key"), ReadFailed)


@within("poll-timeout", slow=True)
def a_subscription_without_a_ring():
    return beyond_the_timeout(lambda node: node.subscribe("news"), Unavailable)


@pytest.mark.sampled
@pytest.mark.parametrize(("figure", "shares", "measure"), CASES)
def test_it_takes_as_long_as_the_manual_says(figure, shares, measure):
    least, most = (share * seconds_of(figure) for share in shares)
    assert least - TRIPS <= measure() <= most + TRIPS


def test_the_manual_has_each_mark():
    """Apart from the measurements, which are sampled, so that a lost mark fails at once."""
    figures = {case.values[0] for case in CASES} - {AT_ONCE}
    assert min(map(seconds_of, figures)) > 0
