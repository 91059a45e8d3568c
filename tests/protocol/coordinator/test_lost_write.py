"""A put whose member was lost: it is found, repeated, or indeterminate, and never applied twice."""

from __future__ import annotations

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.causality.vector_clock import FLOOR, Dot, KeyState, Version
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.worker import LostRequest
from dynamokv.records import record as records
from dynamokv.records.context import token_after, token_of
from dynamokv.records.keys import BARRIER_BUCKET, partition_of
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.cluster import plain_cluster
from tests.protocol.single_node import ACTOR, ELSE, of, put_request, record, reply
from tests.protocol.test_worker import RING, A, B, Worker, sent
from tests.simulation.local_socket import LocalSocket, start_worker

SEAL = bytes(8)
REPLICA = b"x" * 16
NOW, LATER, BEFORE = (time_at(START_MS + ms) for ms in (0, 3_000, -1_000))
PUT = put_request(names=[A], values=[b"value"])
OLD = record((ACTOR, BEFORE, b"old"))
WRITTEN = record((ACTOR, NOW, b"value"))
SEEN = token_of(OLD, SEAL)
UPDATE = PUT._replace(contexts=[SEEN])


class Takeover(Worker):
    """A worker whose put was lost. ``asked``: its last message to the next member."""

    def __init__(self, put=PUT, *, member=RING.members[0].node_id, receipt=None):
        super().__init__()
        self.receive(m.Identified(0, member, 1))
        if receipt:
            self.asked = sent(self.ask(PUT, ticket=6))
            self.done(receipt)
        self.ask(put)
        self.again()

    def again(self):
        self.lose()
        self.asked = sent(self.link())

    def answer(self, message):
        self.effects = self.receive(message._replace(id=self.asked.id))
        self.asked = sent(self.effects) if of(e.Send, self.effects) else self.asked
        return self

    def done(self, *contexts, replica=REPLICA, errors=()):
        return self.answer(m.PutDone(0, 1, 1, [replica], False, [], [*contexts], [*errors]))

    def fails(self, code):
        return self.answer(m.Failed.because(0, code, ""))

    def shows(self, *held):
        assert type(self.asked) is m.GetRequest
        return self.answer(m.GetDone(0, 1, 1, [REPLICA], [*held], [SEAL] * len(held)))

    def passes_barrier(self, replica=REPLICA):
        assert (self.asked.delete, self.asked.sloppy) == (True, False)
        assert BARRIER_BUCKET in self.asked.names[0]
        return self.done(b"barrier", replica=replica)

    def settles(self, *held):
        return self.shows(*held).passes_barrier().shows(*held)

    def after_pause(self):
        assert self.effects == []
        self.asked = sent(self.after(0.2))
        return self.asked

    @property
    def reply(self):
        return reply(self.effects)


def is_sent_again(worker, put):
    return type(worker.asked) is m.PutRequest and worker.asked[3:] == put[3:]


def one_version(**fields):
    return records.encode(KeyState((Version(Dot(ACTOR, NOW), **fields),), {ACTOR: NOW}))


@pytest.mark.parametrize(
    ("put", "held"),
    [
        (PUT, WRITTEN),
        (UPDATE, WRITTEN),
        (PUT._replace(delete=True, values=[b""]), one_version(value=b"", tombstone=True)),
        (PUT._replace(ttl_ms=5000), one_version(value=b"value", expires_ms=START_MS + 5000)),
    ],
)
def test_a_put_that_is_there_is_acknowledged_once_its_repair_is_durable(put, held):
    done = Takeover(put).shows(held).passes_barrier().reply
    assert (done.contexts, done.errors, done.replicas) == ([token_of(held, SEAL)], [], [REPLICA])


def test_a_barrier_of_other_replicas_does_not_show_the_repair():
    worker = Takeover().shows(WRITTEN).passes_barrier(b"y" * 16)
    assert type(worker.after_pause()) is m.GetRequest


@pytest.mark.parametrize("put", [PUT, UPDATE])
@pytest.mark.parametrize("held", [b"", OLD])
def test_a_put_is_repeated_if_no_owner_knows_a_later_write(put, held):
    worker = Takeover(put)
    read, barrier = worker.asked, worker.shows(held).asked
    assert read.level == barrier.level == Consistency.ALL
    rows = [worker.node.state.ring.locate(name)[0] for name in (A, *barrier.names)]
    assert partition_of(rows[0]) == partition_of(rows[1])
    assert is_sent_again(worker.passes_barrier().shows(held), put)
    assert worker.done(b"context").reply.contexts == [b"context"]


def test_a_put_that_waited_for_a_disk_shows_after_the_barrier():
    worker = Takeover().shows(OLD).passes_barrier().shows(WRITTEN)
    assert type(worker.passes_barrier().reply) is m.PutDone


@pytest.mark.parametrize("put", [PUT, UPDATE, PUT._replace(ttl_ms=5000)])
@pytest.mark.parametrize(
    "held",
    [
        record((ELSE, LATER, b"another"), knows={ACTOR: NOW}),
        record((ELSE, BEFORE, b"of a slow clock"), knows={ACTOR: NOW}),
        one_version(value=b"", tombstone=True),
        one_version(value=b"value", expires_ms=START_MS + 9000),
    ],
)
def test_a_put_that_may_be_overwritten_is_indeterminate(put, held):
    failed = Takeover(put).shows(held).reply
    assert failed.code == FailedCode.INDETERMINATE
    assert "does not show whether" in failed.detail


def test_a_floor_is_not_taken_for_the_put():
    raised = record((ELSE, NOW, b"earlier"), knows={FLOOR: BEFORE})
    worker = Takeover(UPDATE, receipt=token_after(SEEN, Dot(ELSE, NOW), b"", b""))
    assert is_sent_again(worker.settles(raised), UPDATE)


def test_a_put_with_a_context_trusts_no_clock():
    held = record((ELSE, BEFORE, b"another"), knows={ACTOR: BEFORE + 1})
    assert Takeover(UPDATE).shows(held).reply.code == FailedCode.INDETERMINATE
    assert is_sent_again(Takeover().settles(held), PUT)


def test_a_forwarded_put_may_have_the_time_of_a_slow_clock():
    assert Takeover(member=b"n" * 16).shows(OLD).reply.code == FailedCode.INDETERMINATE


@pytest.mark.parametrize("value", [b"value", b"previous"])
def test_a_write_that_was_acknowledged_before_is_earlier_whatever_its_time(value):
    held = record((ACTOR, LATER, value))
    for receipt in (token_of(held, SEAL), token_after(SEEN, Dot(ACTOR, LATER), b"row", b"key")):
        assert is_sent_again(Takeover(receipt=receipt).settles(held), PUT)


def test_a_write_that_was_acknowledged_afterwards_may_have_replaced_it():
    worker, held = Takeover(), record((ACTOR, LATER, b"another"))
    worker.after(0.1)
    worker.node.note_receipt(m.PutDone(0, 1, 1, [], False, [], [token_of(held, SEAL)], []))
    worker.again()
    assert worker.shows(held).reply.code == FailedCode.INDETERMINATE


def test_a_damaged_context_is_left_to_the_member():
    put = PUT._replace(contexts=[SEEN[:-1]])
    assert is_sent_again(Takeover(put).settles(b""), put)


def test_a_put_beside_siblings_returns_the_context_that_it_had():
    """That of the record would replace siblings which its caller has never seen."""
    held = record((ACTOR, NOW, b"value"), (ELSE, NOW, b"another"))
    assert Takeover(UPDATE).shows(held).passes_barrier().reply.contexts == [SEEN]
    assert Takeover().shows(held).reply.code == FailedCode.INDETERMINATE


def test_an_equal_value_beside_what_the_put_replaces_is_of_another_write():
    held = record((ACTOR, BEFORE, b"old"), (ELSE, NOW, b"value"))
    assert Takeover(UPDATE).shows(held).reply.code == FailedCode.INDETERMINATE


def test_of_a_batch_only_the_rest_is_repeated_also_after_a_second_loss():
    names, values = [A, B, A + b"c"], [b"1", b"2", b"3"]
    first, second = record((ACTOR, NOW, b"1")), record((ACTOR, NOW + 1, b"2"))
    worker = Takeover(put_request(names=names, values=values)).settles(first, b"", b"")
    assert (worker.asked.names, worker.asked.values) == (names[1:], values[1:])
    worker.again()
    assert worker.settles(second, b"").asked.values == [b"3"]
    done = worker.done(b"context", errors=[1]).reply
    assert done.contexts == [token_of(first, SEAL), token_of(second, SEAL), b"context"]
    assert done.errors == [0, 0, 1]


def test_a_name_that_a_put_repeats_is_read_once():
    """The member took the read for malformed."""
    put = PUT._replace(names=[A, A, B], values=[b"1", b"2", b"3"], contexts=[SEEN] * 3)
    worker = Takeover(put)
    assert worker.asked.names == [A, B]
    both = record((ACTOR, NOW, b"1"), (ACTOR, NOW + 1, b"2"))
    assert worker.shows(both).asked.names == [B]
    assert worker.shows(OLD).passes_barrier().shows(both, OLD).asked.values == [b"3"]
    assert worker.done(b"context").reply.contexts == [SEEN, SEEN, b"context"]
    assert is_sent_again(Takeover(put).settles(OLD, OLD), put)


def test_without_an_owner_a_put_is_found_and_never_repeated():
    worker = Takeover().fails(FailedCode.READ_FAILED)
    assert worker.after_pause().level == Consistency.QUORUM
    assert worker.shows(b"").asked.level == Consistency.ALL
    worker.fails(FailedCode.READ_FAILED).after_pause()
    assert worker.shows(WRITTEN).asked.level == Consistency.QUORUM
    assert type(worker.passes_barrier().reply) is m.PutDone


def test_a_put_to_all_owners_is_not_acknowledged_by_a_majority():
    worker = Takeover(PUT._replace(level=Consistency.ALL)).fails(FailedCode.UNAVAILABLE)
    assert worker.after_pause().level == Consistency.ALL
    assert "does not show whether" in reply(worker.after(6)).detail


def test_absence_proves_nothing_once_a_delete_may_be_forgotten():
    worker = Takeover(PUT._replace(budget_ms=600_000))
    worker.after(worker.node.state.settings.tombstone_grace + 1)
    assert worker.shows(b"").reply.code == FailedCode.INDETERMINATE


@pytest.mark.parametrize("code", [FailedCode.REGROUP, FailedCode.OVERLOADED])
def test_a_put_that_cannot_be_looked_up_stays_uncertain(code):
    assert Takeover().fails(code).reply.code == FailedCode.INDETERMINATE
    assert Takeover().shows().reply.code == FailedCode.INDETERMINATE


@pytest.mark.parametrize("code", [FailedCode.UNAVAILABLE, FailedCode.OVERLOADED])
def test_a_repeated_put_is_never_said_to_be_not_applied(code):
    assert Takeover().settles(b"").fails(code).reply.code == FailedCode.INDETERMINATE


def test_a_member_that_closes_during_the_lookup_gets_no_more():
    worker = Takeover()
    worker.receive(m.Refused.closing(0))
    assert worker.shows(b"").effects == []
    assert reply(worker.after(6)).code == FailedCode.INDETERMINATE


def test_a_lost_put_of_the_runtime_is_looked_up_too():
    assert type(sent(Worker().ask(LostRequest(PUT, 0.0, START_MS)))) is m.GetRequest


def test_a_batch_over_large_records_is_read_in_parts():
    """An answer that was cut at its size limit made the put indeterminate."""
    worker = Takeover(put_request(names=[A, B], values=[b"other", b"value"])).shows(OLD)
    assert worker.asked.names == [B]
    worker.shows(WRITTEN).passes_barrier().shows(OLD).shows(WRITTEN)
    assert (worker.asked.names, worker.asked.values) == ([A], [b"other"])


@pytest.mark.slow
def test_a_put_outlives_a_coordinator_that_stops():
    """Three hosts replaced their workers at once, and a put on a fourth was indeterminate."""
    cluster = plain_cluster()
    members = cluster.ring(4)
    by_id = {it.state.node_id: it for it in members}
    owners = [by_id[it] for it in members[0].state.ring.locate(A)[1]]
    (host,) = (it for it in members if it not in owners)
    LocalSocket(cluster.local, host)
    worker = start_worker(cluster, "worker", host.machine)
    cluster.run(1.0)
    ticket = worker.request(PUT._replace(sloppy=False, budget_ms=10_000))
    cluster.run_until(lambda: any(it.core.pending.operations for it in owners))
    *others, first = sorted(owners, key=lambda it: len(it.core.pending.operations))
    machines = [*map(cluster.kill, others)]
    first.do(lambda: first.executor.perform(first.core.request_drain.begin()))
    cluster.run(0.1)
    machines.append(cluster.stop(first))
    cluster.run(1.0)
    assert ticket not in worker.replies
    for machine in machines[1:]:
        cluster.start(machine)
    cluster.run(4.0)
    assert type(worker.replies[ticket]) is m.PutDone
