"""What the users of a client see when it, or its lender, stalls."""

from contextlib import closing, suppress

import pytest

from dynamokv import Indeterminate
from dynamokv.protocol.extensions.leases.lender.loans import NEWCOMERS
from dynamokv.testing import Ring
from dynamokv.wire.messages.loans import LoanRequest, Recall


class Site:
    """A client has borrowed ``key`` from ``lender``."""

    def __init__(self, ring, kind=lambda kv: kv):
        self.ring, self.client, self.key = ring, ring.client(), "key"
        self.bucket = kind(self.client)
        self.bucket.put(self.key, "old")
        self.read(4)
        (self.lender,) = [it for it in ring if self.state(it).leases.loans.lent]
        self.loans = self.state(self.lender).leases.loans

    def process(self, handle):
        return self.ring.cluster.running[handle.name]

    def state(self, handle):
        return self.process(handle).core.state

    def read(self, seconds):
        for _ in range(round(seconds / 0.025)):
            self.bucket.get(self.key)
            self.ring.advance(0.025)

    def lose_recalls(self):
        self.process(self.client).core._messages[Recall] = lambda *_: []


@pytest.fixture
def ring(request):
    with closing(Ring(getattr(request, "param", 3), read_lease=0.5)) as ring:
        yield ring


@pytest.mark.sampled
@pytest.mark.parametrize("kind", [lambda kv: kv, lambda kv: kv.atomic("a")], ids=["put", "atomic"])
def test_a_watch_and_the_next_get_show_a_write_whose_recall_is_late(ring, kind):
    site = Site(ring, kind)
    with site.bucket.watch(site.key) as states:
        assert states.get(timeout=1).value == "old"
        site.read(2)
        site.lose_recalls()
        with suppress(Indeterminate):
            kind(site.lender).put(site.key, "new", timeout=0.05)
        assert states.get(timeout=2).value == "new"
        assert site.bucket.get(site.key) == "new"


def test_an_atomic_watch_does_not_take_a_copy_for_the_change_that_woke_it(ring):
    site = Site(ring, lambda kv: kv.atomic("a"))
    with site.bucket.watch(site.key) as states:
        assert states.get(timeout=1).value == "old"
        site.read(2)
        table = site.process(site.client).machine.table
        table.get = dict(table.copies).get  # as at an owner that the write has not reached
        site.bucket.put(site.key, "new")
        assert states.get(timeout=2).value == "new"


@pytest.mark.slow
def test_a_lender_does_not_blame_borrowers_for_its_own_stall(ring):
    site = Site(ring)
    for seconds in (0.2, 1):
        site.process(site.lender).do(site.state(site.lender).leases.copies.clear)
        assert site.loans.recalls
        ring.pause(site.lender)
        ring.advance(seconds)
        ring.resume(site.lender)
        site.read(2)
        assert not site.loans.pauses


@pytest.mark.slow
@pytest.mark.parametrize("ring", [1], indirect=True)  # so that it stays with one lender
def test_one_client_that_stalls_again_and_again_keeps_no_other_from_borrowing(ring):
    site = Site(ring)
    site.lose_recalls()
    site.lender.put(site.key, "second")
    site.read(8)
    site.lender.put(site.key, "third")
    assert site.state(site.lender).counters["loan_waits"] == 2
    assert NEWCOMERS not in site.loans.pauses


def test_a_loan_is_not_renewed_with_copies_of_earlier_leases(ring):
    """A write may have ended without the lender, so nothing waits for this recall."""
    site = Site(ring)
    (loan,) = site.loans.running.values()
    site.state(site.lender).leases.copies.clear()
    renewal = LoanRequest(loan.run, loan.number + 1, [], [], [], 0, [])
    assert site.process(site.lender).core.receive(loan.peer, renewal) == []
