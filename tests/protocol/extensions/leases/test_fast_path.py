"""The fast and the general path do the same under partial leases and loans."""

from collections import Counter

import pytest

from dynamokv.protocol.fast_path.atomic_write import FastAtomicWrite
from dynamokv.protocol.fast_path.put import FastPut
from dynamokv.records.keys import is_atomic_row
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, Prepare, PrepareAll, ballot_of
from dynamokv.wire.messages.loans import Recall, Recalled
from dynamokv.wire.messages.read_leases import (
    CopiesDropped,
    DropCopies,
    LeaseGranted,
    LeaseRequest,
    PartialLeaseRequest,
)
from tests.protocol.extensions.leases.leasing import RUN, digests, lending
from tests.protocol.extensions.paxos.coordinating import elsewhere
from tests.protocol.fast_path.test_atomic_keys import AtomicTwins
from tests.protocol.fast_path.test_ordinary_keys import Twins
from tests.protocol.single_node import ELSE, NOW


class LendingTwins(Twins):
    QUESTIONS = (
        *Twins.QUESTIONS,
        *AtomicTwins.QUESTIONS,
        Recall,
        LeaseRequest,
        PartialLeaseRequest,
    )

    def __init__(self, seed):
        super().__init__(seed)
        options = {"one_round_trip": False}
        self.fast, self.general = (lending(fast_path=it, **options) for it in (True, False))
        for lone in (self.fast, self.general):
            lone.state.peers.slow.clear()
            lone.state.peers.returned.clear()

    def do(self, action):
        super().do(action)
        assert self.fast.table.copies == self.general.table.copies
        assert vars(self.fast.state.leases.copies.settled) == vars(
            self.general.state.leases.copies.settled
        )

    def _answer_to(self, asked):
        self.usual[kind := type(asked)] += 1
        if kind in (LeaseRequest, PartialLeaseRequest):
            return LeaseGranted(asked.run, asked.number, 500, RUN, 1)
        answer = {Recall: Recalled, DropCopies: CopiesDropped}.get(kind)
        return answer(asked.id) if answer else super()._answer_to(asked)

    def wait(self):
        self.do(lambda lone: lone.after(0.015))

    def lend(self):
        names = self.some_names()
        self.do(lambda lone: lone.loan_to(*names))

    def grant(self):
        without = self.fast.peers[: self.random.randrange(2)]
        self.do(lambda lone: lone.lease_to(lone.peers[1], without))

    def serve(self):
        """The owner that the holder may go without coordinates."""
        self.tickets += 1
        key, ballot = (
            self.fast.state.ring.locate(self.random.choice(self.names))[0],
            ballot_of(1, 9, ELSE),
        )
        head, new = (self.tickets, 1, 5000), [elsewhere(ballot, b"\0new", NOW + self.tickets)]
        request, held = m.Replicate(*head, [key], new), digests(self.fast.store.rows.get(key))
        if is_atomic_row(key):
            prepares = Prepare(*head, ballot, [key], held), PrepareAll(*head, [ballot], [key], held)
            request = self.random.choice((*prepares, Accept(*head, ballot, [key], new)))
        self.do(lambda lone: lone.receive(lone.peers[0], request))


class AtomicLendingTwins(LendingTwins, AtomicTwins):
    put = get = AtomicTwins.call


@pytest.mark.slow
@pytest.mark.parametrize("kind", [LendingTwins, AtomicLendingTwins])
def test_both_ways_do_the_same(kind):
    seen = Counter()
    for seed in range(12):
        twins = kind(seed)
        often = (twins.answer, twins.answer, twins.disk) * 4
        others = (
            twins.put,
            twins.get,
            twins.lend,
            twins.lend,
            twins.grant,
            twins.serve,
            twins.wait,
        )
        for _ in range(300):
            twins.random.choice(often + others)()
        seen += twins.usual
    assert min(seen[FastPut] + seen[FastAtomicWrite], seen[Recall], seen[DropCopies]) > 10
