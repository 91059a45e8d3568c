"""Requests wait for their rows outside the core, in the order of each key."""

from functools import partial
from types import SimpleNamespace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import BARRIER_BUCKET, atomic_name, name_of
from dynamokv.runtime.cold_reads import gate
from dynamokv.runtime.waiting import line, needs
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic, marks
from tests.protocol.cold import ColdStore, make_disks_cold

A, B, C = (name_of(b"", key) for key in (b"a", b"b", b"c"))
BARRIER = name_of(BARRIER_BUCKET, b"1")
PEER, OTHER = b"p" * 16, b"o" * 16


def get(*names):
    return m.GetRequest(0, 0, 1000, Consistency.ALL, False, [*names])


def put(*names):
    values = [b"\1"] * len(names)
    return m.PutRequest(0, 0, 1000, Consistency.ALL, False, False, 0, [*names], values, [])


class Lone:
    """A gate whose core only reads the rows of each message, and notes its number in ``served``.
    ``B`` is cached."""

    def __init__(self):
        self.cluster = Cluster(memory=True)
        (self.process,) = self.cluster.ring(1)
        self.served, self.messages, self.count = [], [], 0
        self.cached, self.asked, self.fetches = {*map(self.row, (B, BARRIER))}, [], {}
        self.store, executor = ColdStore(self.is_cold), self.process.executor
        gate.ColdReadGate(self.process.state, executor, self.process.line, self.store.working_set)
        self.real_step, executor.core = executor.core.step, SimpleNamespace(step=self.step)

    def row(self, name):
        return self.process.state.ring.locate(name)[0]

    def is_cold(self, key):
        self.asked += {key} - self.cached
        return key not in self.cached

    def finish(self, key):
        """End the fetches that the miss of this row has begun."""
        self.store.jobs += self.fetches.pop(key)
        self.store.fetch()

    def step(self, event):
        if type(event) not in (e.Request, e.Received):
            return self.real_step(event)
        for key in needs.keys_of(self.process.state, event[1]):
            self.store.visible(key)
        self.served.append(event[1][0])
        self.messages.append(event[1])
        return []

    def send(self, *messages, peer=e.LOCAL):
        for message in messages:
            self.count += 1
            numbered = message._make([self.count, *message[1:]])
            event = e.Received(peer, numbered) if peer else e.Request(self.count, numbered)
            self.process.executor.step(event)
            if self.store.jobs:
                self.fetches[self.asked[-1]], self.store.jobs = self.store.jobs, []


@pytest.fixture
def lone():
    return Lone()


def test_cold_rows_are_fetched_together_and_cached_ones_pass(lone):
    lone.send(get(B, A), put(C), get(A), get(B))
    assert (lone.asked, lone.served) == ([lone.row(A), lone.row(C)], [4])
    lone.finish(lone.row(C))
    lone.finish(lone.row(A))
    assert lone.served == [4, 2, 1, 3]


def test_a_batch_of_gets_is_repeated_only_when_all_its_fetches_have_ended(lone):
    for name in (A, C):
        assert lone.process.line.disk.is_cold(name, writes=False)
        lone.fetches[name], lone.store.jobs = lone.store.jobs, []
    lone.send(get(A, C))
    steps = []
    lone.process.executor.core.step = lambda event: steps.append(event) or lone.step(event)
    lone.finish(A)
    lone.finish(C)
    assert (len(steps), lone.served) == (1, [1])


@pytest.mark.parametrize(("first", "second"), [(put, put), (put, get), (get, put)])
def test_requests_for_one_key_keep_their_order(lone, first, second):
    lone.send(first(A, B), second(B), put(B, C))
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
    monkeypatch.setattr(line, "FOR_DISK_BYTES_MAX", 1)
    lone.send(get(A), get(C), get(B))
    assert (lone.served, lone.process.replies[2].code) == ([3], m.FailedCode.OVERLOADED)
    lone.finish(lone.row(A))
    lone.send(get(C))
    lone.finish(lone.row(C))
    assert lone.served == [3, 1, 4]


def test_a_read_that_hangs_is_a_stall_and_goes_to_the_other_owners(monkeypatch):
    make_disks_cold(monkeypatch)
    cluster = Cluster(memory=True)
    member, _, _ = cluster.ring(3)
    member.machine.read_hang.begin()
    request = get(A)._replace(level=Consistency.QUORUM, budget_ms=10_000)
    ticket = member.request(request, together=True)
    cluster.wait(lambda: ticket in member.replies, 5)
    assert member.state.health.stalled
    assert member.state.node_id not in member.replies[ticket].replicas
    member.machine.read_hang.end()
    cluster.wait(lambda: not member.state.health.stalled, 30)


def test_no_core_of_a_ring_reads_a_row_before_it_was_fetched(monkeypatch):
    make_disks_cold(monkeypatch)
    cluster = Cluster(memory=True)
    members = cluster.ring(4)
    callers = [*members, cluster.client("client", members[0].address)]
    cluster.run(1)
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
    with pytest.raises(AssertionError, match="could block"):
        members[0].state.reader.visible(b"\0\0\1never fetched")
