"""Requests wait for their rows outside the core, in the order of each key."""

from functools import partial

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.runtime.cold_reads import gate
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic, marks
from dynamokv.wire.messages.polls import Feed
from dynamokv.wire.stored.keys import BARRIER_BUCKET, atomic_name, hint_row, is_data_row, name_of

A, B, C = (name_of(b"", key) for key in (b"a", b"b", b"c"))
BARRIER = name_of(BARRIER_BUCKET, b"1")
PEER, OTHER = b"p" * 16, b"o" * 16


def get(*names):
    return m.GetRequest(0, 0, 1000, Consistency.ALL, False, [*names])


def put(*names):
    values = [b"\1"] * len(names)
    return m.PutRequest(0, 0, 1000, Consistency.ALL, False, False, 0, [*names], values, [])


class Disk:
    """Each row of a member is cold until it is fetched: after ``seconds``, or by ``finish``."""

    def __init__(self, process, seconds=None):
        self.process, self.seconds, self.cached, self.asked = process, seconds, set(), []
        self.gate = gate.ColdReadGate(process.state, process.executor, self, self.later)
        self.gate.arm()
        process.committer.read_waits = self.gate.disk_waits

    def later(self, seconds, action):
        self.process.later(nanoseconds(seconds), action)

    def is_cached(self, key):
        return key in self.cached

    def fetch(self, key):
        self.asked.append(key)
        if self.seconds:
            self.later(self.seconds, partial(self.finish, key))

    def finish(self, *keys):
        self.cached.update(keys)
        self.gate.on_fetched(keys)


class Lone(Disk):
    """A gate whose core only notes the numbers of the messages that reach it. ``B`` is cached."""

    def __init__(self):
        self.cluster = Cluster(memory=True)
        super().__init__(*self.cluster.ring(1))
        self.served, self.messages, self.count = [], [], 0
        self.process.executor.deliver = self.deliver
        self.cached.update(map(self.row, (B, BARRIER)))

    def row(self, name):
        return self.process.state.ring.locate(name)[0]

    def deliver(self, peer, ticket, message):
        self.served.append(ticket)
        self.messages.append(message)

    def send(self, *messages, peer=e.LOCAL):
        for message in messages:
            self.count += 1
            if not self.gate.holds(peer, self.count, message):
                self.deliver(peer, self.count, message)


@pytest.fixture
def lone():
    return Lone()


def test_cold_rows_are_fetched_together_and_cached_ones_pass(lone):
    lone.send(get(A, B), put(C), get(A), get(B))
    assert (lone.asked, lone.served) == ([lone.row(A), lone.row(C)], [4])
    lone.finish(lone.row(C))
    lone.finish(lone.row(A))
    assert lone.served == [4, 2, 1, 3]


@pytest.mark.parametrize(("first", "second"), [(put, put), (put, get), (get, put)])
def test_requests_for_one_key_keep_their_order(lone, first, second):
    lone.send(first(A, B), second(B), put(B, C))
    lone.finish(lone.row(C))
    assert not lone.served
    lone.finish(lone.row(A))
    assert lone.served == [1, 2, 3]


def test_a_barrier_stays_behind_the_earlier_writes_of_all_senders(lone):
    lone.send(put(A), peer=PEER)
    lone.send(m.Replicate(1, 0, 1000, [lone.row(BARRIER)], [b""]), put(C), peer=OTHER)
    lone.finish(lone.row(A))
    assert lone.served == [1, 2]


def test_a_mark_stays_behind_the_writes_of_its_own_sender(lone):
    mark = marks.Mark._make([0] * len(marks.Mark._fields))
    lone.send(put(A), mark, peer=PEER)
    lone.send(mark, peer=OTHER)
    lone.finish(lone.row(A))
    assert lone.served == [3, 1, 2]


def test_the_polls_of_a_session_keep_their_order(lone):
    poll = m.Poll(0, 0, 1000, Feed.REPLICAS, 7, 1, 0, [], [], [])
    lone.send(poll._replace(names=[A]), poll, poll._replace(session=8))
    lone.finish(lone.row(A))
    assert lone.served == [3, 1, 2]


def test_a_hint_waits_for_the_hint_that_it_replaces(lone):
    lone.send(m.Hint(1, 0, 1000, OTHER, [lone.row(A)], [b""]), peer=PEER)
    assert lone.asked == [hint_row(OTHER, lone.row(A))]


def test_a_cancelled_request_is_dropped_and_frees_its_keys(lone):
    lone.send(put(A, B), put(B))
    lone.process.forget(1)
    lone.cluster.run(0.001)
    assert lone.served == [2]
    lone.finish(lone.row(A))
    assert lone.served == [2]


def test_waiting_counts_towards_the_timeout(lone):
    lone.send(put(A), put(C))
    lone.cluster.run(0.4)
    lone.finish(lone.row(A))
    assert lone.messages[0].budget_ms == pytest.approx(600, abs=2)
    lone.cluster.run(0.7)
    assert lone.process.replies[2].code == m.FailedCode.OVERLOADED
    lone.finish(lone.row(C))
    assert lone.served == [1]


def test_a_shutdown_refuses_what_waits(lone):
    lone.send(put(A))
    lone.process.feed(e.Stop())
    lone.finish(lone.row(A))
    assert (lone.served, lone.process.replies[1].detail) == ([], m.CLOSING)


def test_beyond_the_bound_only_cached_rows_are_served(lone, monkeypatch):
    monkeypatch.setattr(gate, "WAITING_BYTES_MAX", 1)
    lone.send(get(A), get(C), get(B))
    assert (lone.served, lone.process.replies[2].code) == ([3], m.FailedCode.OVERLOADED)
    lone.finish(lone.row(A))
    lone.send(get(C))
    assert lone.asked == [lone.row(A), lone.row(C)]


def test_cached_rows_disarm_the_gate_and_a_cold_batch_arms_it(lone, monkeypatch):
    monkeypatch.setattr(gate, "CACHED_IN_A_ROW", 2)
    lone.gate.arm()
    lone.send(get(B), get(B), get(A), get(*[name_of(b"", b"%d" % it) for it in range(40)]))
    assert (lone.served, len(lone.asked)) == ([1, 2, 3], gate.FETCHES_PER_REQUEST)
    for key in lone.asked:
        lone.finish(key)
    assert (lone.served, len(lone.asked)) == ([1, 2, 3, 4], 40)


def test_a_read_that_hangs_is_a_stall_and_goes_to_the_other_owners():
    cluster = Cluster(memory=True)
    member, _, _ = cluster.ring(3)
    disk, request = Disk(member), get(A)._replace(level=Consistency.QUORUM, budget_ms=10_000)
    ticket = member.request(request, together=True)
    cluster.wait(lambda: ticket in member.replies, 5)
    assert member.state.health.stalled
    assert member.state.node_id not in member.replies[ticket].replicas
    disk.finish(*disk.asked)
    cluster.wait(lambda: not member.state.health.stalled, 30)


def test_no_core_of_a_ring_reads_a_row_before_it_was_fetched():
    cluster, reads = Cluster(memory=True), []
    members = cluster.ring(4)
    callers = [*members, cluster.client("client", members[0].address)]
    cluster.run(1)

    def read(disk, real, key):
        if is_data_row(key):
            reads.append(key in disk.cached)
        return real(key)

    for it in members:
        it.committer.visible = it.engine.get = partial(read, Disk(it, 0.005), it.engine.get)
    for caller in callers:
        a, b, c, d, f = (caller.name.encode() + b"%d" % it for it in range(5))
        fields = atomic.integer(1), atomic.ANY_VERSION, 0, False, d.ljust(16), False
        for request in (
            get(name_of(b"", a)),
            put(name_of(b"", b)),
            m.Touch(0, 0, 1000, Consistency.ALL, 1000, name_of(b"", c)),
            m.AtomicRequest(0, 0, 1000, [atomic_name(b"", d)], atomic.WRITE, *fields),
            m.AtomicRequest(0, 0, 1000, [atomic_name(b"", f)], atomic.READ, *fields[:-1], True),
        ):
            ticket = caller.request(request, together=True)
            cluster.wait(partial(caller.replies.__contains__, ticket), 1)
            assert type(caller.replies[ticket]) is not m.Failed
    assert set(reads) == {True}
