"""The fast and the general path give the same messages, records and answers for atomic keys."""

from __future__ import annotations

from collections import Counter

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.fast_path.atomic_read import FastAtomicRead
from dynamokv.protocol.fast_path.atomic_write import FastAtomicWrite
from dynamokv.records.keys import LEASE_BUCKET, atomic_name, partition_of, partition_range
from dynamokv.records.registers import latest
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.read_leases import CopiesDropped, DropCopies, LeaseRequest
from dynamokv.wire.messages.submissions import Submit
from tests.protocol.extensions.paxos import requests
from tests.protocol.extensions.paxos.coordinating import OTHER, Coordinator, elsewhere
from tests.protocol.fast_path.test_ordinary_keys import CLIENT, Twins
from tests.protocol.single_node import of, sent


class AtomicTwins(Twins):
    QUESTIONS = (
        atomic.Prepare,
        atomic.PrepareAll,
        atomic.Accept,
        m.AtomicRequest,
        m.Scan,
        DropCopies,
    )

    def __init__(self, seed):
        super().__init__(seed)
        buckets = (b"", b"", b"", LEASE_BUCKET.encode())
        names = [atomic_name(buckets[number % 4], b"%d" % number) for number in range(99)]
        state = self.fast.state
        first = {
            name: state.ring.owners[partition_of(state.ring.locate(name)[0])][0] for name in names
        }
        own = [name for name in names if first[name] == state.node_id]
        self.names = [*self.random.sample(own, 2), self.random.choice(names)]
        self.tokens = []

    def call(self):
        random, name = self.random, self.random.choice(self.names)
        held = latest(self.fast.store.rows.get(self.fast.state.ring.locate(name)[0], b""))
        request = random.choice(
            (
                *(requests.read(), requests.read(), requests.read(), requests.touch()),
                *(requests.write(), requests.write(atomic.integer(5)), requests.write(expected=0)),
                requests.write(expected=held.version if held else 1),
                *(requests.delete(), requests.increment(1)),
            )
        )
        self.tickets += 1
        self.tokens.append(request.token)
        self.ask(
            request._replace(
                names=[name],
                token=random.choice(self.tokens) if random.random() < 0.05 else request.token,
                again=random.random() < 0.05,
                ttl_ms=random.choice((0, 0, 10, 700)),
                budget_ms=random.choice((0, 50, *[5000] * 18)),
            )
        )

    def _answer_to(self, asked):
        kind, chance, id = type(asked), self.random.random(), asked.id
        if chance < 0.03:
            return m.Refused(id, m.RefusedReason.STORAGE, "no")
        if chance < 0.05 and kind in (atomic.Prepare, atomic.Accept):
            return atomic.Nack(id, atomic.next_ballot(asked.version, asked.ballot, OTHER))
        if chance < 0.1 and kind is atomic.Prepare:
            return atomic.Promise(id, [elsewhere(atomic.ballot_of(0, 1, OTHER), b"\0other")])
        if kind is m.AtomicRequest:
            failed = m.Failed.because(id, m.FailedCode.UNAVAILABLE, "no")
            return failed if chance < 0.2 else m.AtomicDone(id, True, 7, asked.content, 0)
        if kind is m.Scan:
            return m.Scanned(id, partition_range(asked.until)[0], [], [])
        return {atomic.Accept: m.Replicated, DropCopies: CopiesDropped}.get(kind, m.DigestMatch)(id)

    def grant(self):
        self.tickets += 1
        request = LeaseRequest(7, self.tickets, self.fast.state.ring.epoch, 500)
        for peer in self.fast.peers:
            self.do(lambda lone, peer=peer: lone.receive(peer, request))


@pytest.mark.parametrize("first", [0, 15, pytest.param(30, marks=pytest.mark.slow)])
@pytest.mark.slow
def test_both_ways_do_the_same(first):
    usual, held = Counter(), 0
    for seed in range(first, first + 15):
        twins = AtomicTwins(seed)
        often = (twins.call, *[twins.answer] * 3, twins.disk)
        seldom = (twins.wait, twins.link, twins.forget, twins.grant, twins.grant, twins.horizon)
        faults = (twins.damage, twins.full_disk)
        for _ in range(300):
            twins.random.choice(twins.random.choices((often, seldom, faults), (200, 10, 1))[0])()
        usual += twins.usual
        held += twins.fast.state.counters["held_answers"]
    assert min(held, usual[ForwardOp], usual[FastAtomicWrite], usual[FastAtomicRead]) > 10


@pytest.mark.parametrize("quarantines", [False, True])
def test_a_row_that_breaks_during_a_clients_read_is_not_shown(quarantines):
    one = Coordinator()
    one.put()
    request = requests.read(id=9, version=one.state.ring.version, names=[one.name_])
    [(peer, prepare)] = sent(atomic.Prepare, one.receive(CLIENT, request)).items()
    assert type(one.node.pending.operations[prepare.id]) is FastAtomicRead
    one.store.disk.quarantines = quarantines
    one.store.disk.damaged.add(one.key)
    [answer] = of(e.Send, one.receive(peer, m.DigestMatch(prepare.id)))
    assert answer.message.code == m.FailedCode.READ_FAILED


def test_nothing_is_proposed_over_a_row_whose_read_finds_the_damage():
    one = Coordinator()
    one.put()
    one.store.disk.quarantines = False
    one.store.disk.damaged.add(one.key)
    assert not sent(atomic.Accept, one.ask(requests.write()))
    assert one.state.counters["damaged_reads"] == 1


@pytest.mark.parametrize("writable", [False, True])
def test_a_member_whose_disk_refuses_forwards_on_the_general_path(writable):
    one = Coordinator()
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    one.name_ = next(name for name in names if one.owners_of(name)[0] != one.me)
    one.state.peers.slow.clear()
    one.state.health.on_disk(takes_writes=writable)
    [question] = of(e.Send, one.ask(requests.write()))
    assert type(question.message) is (Submit if writable else m.AtomicRequest)


@pytest.mark.parametrize("fast_path", [False, True])
def test_a_request_that_arrives_twice_begins_once(fast_path):
    one = Coordinator(fast_path=fast_path)
    request = requests.write()._replace(id=9, version=one.state.ring.version, names=[one.name_])
    assert sent(atomic.Prepare, one.receive(CLIENT, request))
    assert one.receive(CLIENT, request) == []


def test_an_attempt_that_gives_way_leaves_the_clock_as_it_was():
    """A write before a read in one batch still asked for a new ceiling of the clock, which the
    general path then stored one event later."""
    one = Coordinator()
    one.put()
    clock = one.state.hybrid
    clock.ceiling, last = 0, clock.last
    updater, write = one.node.atomic.updater, requests.write(b"\0other")
    assert updater.apply_without_prepare([one.key] * 2, [write, requests.read()]) is None
    assert (clock.last, clock.needs_ceiling) == (last, False)
    assert updater.apply_without_prepare([one.key], [write])
    assert clock.needs_ceiling
