"""A member with read leases, whose peers are played by hand."""

from itertools import count

from dynamokv.protocol.base import effects as e
from dynamokv.records import record as records
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import PrepareAll
from dynamokv.wire.messages.loans import LoanGranted, LoanRequest, Recall, Recalled
from dynamokv.wire.messages.read_leases import (
    AskSummary,
    LeaseGranted,
    LeaseRequest,
    PartialLeaseRequest,
)
from tests.protocol.extensions.paxos.coordinating import Coordinator
from tests.protocol.extensions.paxos.requests import read
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NAME,
    NOW,
    SingleNode,
    of,
    only,
    record,
    reply,
    sent,
)

TERM = 0.5
RUN = 77
"""The run of each peer."""

OLD = record((ELSE, NOW - 2, b"old"))
NEW = record((ELSE, NOW - 1, b"new"))


class Leasing(Coordinator):
    def __init__(self, **options):
        super().__init__(**{"read_lease": TERM, "lease_reads_min": 1, **options})
        self.table = self.state.leases.copies.table
        self.holder = self.node.read_leases.holder
        self._numbers = count(1)
        for peer in self.peers:
            self.state.round_trips.measure(peer, 0.0)

    # --- as a grantor

    def lease_to(self, peer, without=(), **fields):
        """A peer asks for a lease."""
        request = LeaseRequest(RUN, next(self._numbers), self.state.ring.epoch, 500)
        if without:
            request = PartialLeaseRequest(*request, without)
        effects = self.receive(peer, request._replace(**fields))
        self.wait(1e-6)
        return effects

    def write(self, *acknowledging, **fields):
        """An ordinary put, up to these acknowledgements. Returns its id, and the last effects."""
        id = next(iter(sent(m.Replicate, SingleNode.put(self, **fields)).values())).id
        effects = self.durable()
        for peer in acknowledging:
            effects = self.receive(peer, m.Replicated(id))
        return id, effects

    # --- as a holder

    def ask_for_leases(self):
        """This member is read, and asks its peers."""
        self.holder.on_miss(100)
        self.after(TERM / 4)
        return sent(LeaseRequest, self.after(TERM / 4))

    def grant(self, requests, generation=1, run=RUN):
        for peer, request in requests.items():
            self.receive(peer, LeaseGranted(request.run, request.number, 500, run, generation))
        self.wait(1e-6)

    def renew(self, **grant):
        effects = self.after(TERM / 4)
        requests = sent(LeaseRequest, effects) | sent(PartialLeaseRequest, effects)
        self.grant(requests, **grant)
        return requests

    def begin_read(self, name=NAME):
        """A get that the table cannot answer. Returns the answer of the owner that it asks."""
        ((peer, fetch),) = sent(m.Fetch, self.get(name)).items()
        return peer, m.DigestMatch(fetch.id)

    def read(self, name=NAME):
        """The record that a get returns, if need be after a peer has confirmed it."""
        effects = self.get(name)
        for peer, fetch in sent(m.Fetch, effects).items():
            effects = self.receive(peer, m.DigestMatch(fetch.id))
        return reply(effects).records[0]

    def read_atomic(self):
        """The effects of a read of its atomic key, once a peer has confirmed it."""
        effects = self.step(e.Request(1, read(names=[self.name_])))
        for peer, prepare in sent(PrepareAll, effects).items():
            effects = self.receive(peer, m.DigestMatch(prepare.id))
        return effects

    def has_copy(self, name=NAME):
        return self.table.get(name) is not None

    def replicate(self, new, key=None):
        return self.receive(
            self.peers[0], m.Replicate(7, self.state.ring.version, 5000, [key or self.row], [new])
        )

    def questions(self, renewals=1):
        """Renews the leases, until a comparison begins. Returns what that asks."""
        for _ in range(renewals):
            effects = self.after(TERM / 4)
            self.grant(sent(LeaseRequest, effects) | sent(PartialLeaseRequest, effects))
            if questions := sent(AskSummary, effects):
                return questions
        return {}

    def compare(self, questions=None, **fields):
        """The grantors have this member's summary; the last one with these fields throughout."""
        effects, questions = [], questions or self.questions(8)
        for left, (peer, (id, _, partitions)) in enumerate(questions.items(), 1 - len(questions)):
            changes = {} if left else {name: [it] * len(partitions) for name, it in fields.items()}
            effects += self.receive(
                peer, self.node.read_leases.grantor.summarize(id, partitions)._replace(**changes)
            )
        return effects

    # --- as a lender

    def loan_to(self, *names, peer=CLIENT, **fields):
        """A borrower asks for a loan, and for these keys."""
        request = LoanRequest(RUN, next(self._numbers), [*names], [0] * len(names), [], 0, [])
        return self.receive(peer, request._replace(**fields))

    def lend(self, *names, **fields):
        return only(LoanGranted, self.loan_to(*names, **fields))

    def give_back(self, effects, peer=CLIENT):
        """A borrower answers its recall among these effects."""
        return self.receive(peer, Recalled(sent(Recall, effects)[peer].id))


def holding(**options):
    """A member that holds leases from all owners, and a copy of ``OLD``."""
    lone = Leasing(**options)
    lone.hold(OLD)
    lone.grant(lone.ask_for_leases())
    assert lone.read() == OLD
    assert lone.has_copy()
    return lone


def lending(**options):
    """A holder whose keys are all settled, and that has lent ``OLD`` to a client."""
    lone = holding(read_loans=True, **options)
    lone.compare()
    lone.loan_to()
    lone.durable()
    assert lone.lend(NAME).names == [NAME]
    return lone


def without_one(**options):
    """A holder that goes without its first peer, which is up and grants nothing."""
    lone = holding(**options)
    for _ in range(6):
        effects, other = lone.after(TERM / 4), lone.peers[1]
        lone.grant(
            {other: (sent(LeaseRequest, effects) | sent(PartialLeaseRequest, effects))[other]}
        )
    assert lone.state.leases.copies.without == {lone.peers[0]}
    return lone


def digests(*found):
    return [records.digest(it) for it in found]


def replies(effects):
    return [effect.message for effect in of(e.Reply, effects)]
