"""A holder can go without an owner, because its grantors wait for it in that owner's place."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.leases.term import MARGIN
from dynamokv.records.keys import BARRIER_BUCKET, LEASE_BUCKET, atomic_name, name_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, AcceptAll, Prepare, PrepareAll, Promise, ballot_of
from dynamokv.wire.messages.marks import Marked
from dynamokv.wire.messages.read_leases import (
    CopiesDropped,
    DropCopies,
    LeaseGranted,
    LeaseRequest,
    LeaseReturned,
    PartialLeaseRequest,
)
from tests.protocol.extensions.leases.leasing import (
    NEW,
    OLD,
    RUN,
    TERM,
    Leasing,
    digests,
    holding,
    without_one,
)
from tests.protocol.extensions.paxos.coordinating import done_in, elsewhere, prepare_in
from tests.protocol.extensions.paxos.requests import read
from tests.protocol.single_node import ELSE, NAME, of, only, record, sent

BALLOT = ballot_of(1, 1, ELSE)
VALUE = elsewhere(BALLOT, b"\0value")

# --- as a grantor


@pytest.fixture(params=[True, False], ids=["fast path", "general"])
def lone(request):
    """Its second peer holds a lease without the first."""
    lone = Leasing(fast_path=request.param)
    lone.absent, lone.holder_id = lone.peers
    lone.lease_to(lone.holder_id, [lone.absent])
    lone.durable()
    return lone


def confirm(lone, effects):
    """The holder answers the only one of these effects."""
    [(peer, drop)] = effects
    assert (peer, type(drop)) == (lone.holder_id, DropCopies)
    return lone.receive(peer, CopiesDropped(drop.id))


@pytest.mark.parametrize(
    ("kind", "ballots"), [(m.Replicate, ()), (Accept, (BALLOT,)), (AcceptAll, ([BALLOT],))]
)
def test_the_holder_is_asked_once_a_write_of_the_absent_owner_is_durable(lone, kind, ballots):
    assert not of(
        e.Send, lone.receive(lone.absent, kind(7, 1, 5000, *ballots, [lone.key], [VALUE]))
    )
    effects = lone.durable()
    assert only(DropCopies, effects)[1:] == ([lone.key], digests(VALUE))
    assert confirm(lone, effects) == [e.Send(lone.absent, m.Replicated(7))]


def test_the_prepares_of_the_absent_owner_wait_too(lone):
    lone.receive(lone.absent, Prepare(7, 1, 5000, BALLOT, [lone.key], digests(b"")))
    assert confirm(lone, lone.durable()) == [e.Send(lone.absent, m.DigestMatch(7))]
    effects = lone.receive(lone.absent, PrepareAll(8, 1, 5000, [BALLOT], [lone.key], digests(b"")))
    assert only(DropCopies, effects)[1:] == ([lone.key], digests(b""))
    assert confirm(lone, effects) == [e.Send(lone.absent, m.DigestMatch(8))]


def test_an_answer_that_confirms_nothing_does_not_wait(lone):
    lone.receive(lone.absent, Prepare(7, 1, 5000, BALLOT, [lone.key], digests(VALUE)))
    assert sent(Promise, lone.durable())


@pytest.mark.parametrize("case", ["repair", "lock", "other owner", "full lease", "returned"])
def test_other_writes_do_not_wait(lone, case):
    lock = lone.state.ring.locate(atomic_name(LEASE_BUCKET.encode(), b"job"))[0]
    request = m.Replicate(7, 1, 5000, [lock if case == "lock" else lone.key], [VALUE])
    if case == "repair":
        request = request._replace(purpose=next(it for it in type(m.CALL) if it is not m.CALL))
    if case == "full lease":
        assert sent(LeaseGranted, lone.lease_to(lone.holder_id))
    if case == "returned":
        lone.receive(lone.holder_id, LeaseReturned(RUN, 9))
    lone.receive(lone.holder_id if case == "other owner" else lone.absent, request)
    assert sent(m.Replicated, lone.durable())


def test_a_write_that_wants_no_answer_is_only_stored(lone):
    lone.receive(lone.absent, m.Replicate(0, 1, 5000, [lone.row], [NEW]))
    assert (lone.durable(), lone.store.rows[lone.row]) == ([], NEW)


@pytest.mark.parametrize("budget_ms", [100, 5000])
def test_a_silent_holder_is_outwaited_unless_the_coordinator_gives_up_first(lone, budget_ms):
    lone.receive(lone.absent, m.Replicate(7, 1, budget_ms, [lone.row], [NEW]))
    effects = lone.durable() + lone.after(TERM * MARGIN - 0.01)
    assert sent(m.Replicated, effects) == sent(m.Failed, effects) == {}
    assert bool(sent(m.Replicated, lone.after(0.01))) is (budget_ms == 5000)
    assert not lone.state.leases.answers.held


def test_grants_without_an_owner_follow_its_earlier_writes_through_the_log():
    lone = Leasing()
    absent, holder = lone.peers
    lone.replicate(NEW)
    assert not of(e.Send, lone.lease_to(holder, [absent]) + lone.lease_to(holder, [absent]))
    assert [type(it.message) for it in lone.durable()] == [m.Replicated, LeaseGranted, LeaseGranted]
    assert sent(LeaseGranted, lone.lease_to(holder, [absent]))


def test_an_earlier_grant_that_leaves_the_log_does_not_speak_for_a_later_one():
    lone = Leasing(count=5, n=5)
    holder, *others = lone.peers
    [earlier] = lone.lease_to(holder, others[:1])
    lone.lease_to(holder, others[:2])
    lone.step(earlier.then)
    assert not sent(LeaseGranted, lone.lease_to(holder, others[:2]))


def test_after_a_start_each_holder_may_go_without_each_other_owner():
    lone = Leasing(has_witnesses=True, peer_level=None)
    run = lone.state.load.queue_delay.run_id
    lone.receive(lone.peers[0], Marked(run, 0, lone.state.ring.epoch))
    lone.after(TERM)
    assert not sent(m.Replicated, lone.replicate(NEW) + lone.durable())
    assert sent(m.Replicated, lone.after(TERM * (MARGIN - 1) + 0.001))


# --- as a holder


def test_a_late_owner_counts_again_after_two_terms_in_time():
    lone = without_one()
    lone.table.put(NAME, OLD)
    partial = [hasattr(lone.renew()[lone.peers[1]], "without") for _ in range(9)]
    assert (partial[:6], partial[-1]) == ([True] * 6, False)
    assert not lone.has_copy()


def test_a_stall_of_the_holder_makes_nobody_late():
    lone = holding()
    lone.wait(10 * TERM)
    lone.renew()
    assert (lone.state.leases.copies.without, lone.has_copy()) == (set(), True)


@pytest.mark.parametrize(("n", "spared"), [(2, 0), (3, 1), (4, 1), (5, 2)])
def test_the_holder_and_its_grantors_are_a_majority(n, spared):
    lone = Leasing(count=n, n=n)
    lone.grant(lone.ask_for_leases())
    for down, peer in enumerate(lone.peers, 1):
        lone.step(e.PeerDown(peer))
        lone.renew()
        assert bool(lone.state.leases.copies.partitions) is (down <= spared)


def test_a_read_in_which_the_absent_owner_has_counted_makes_no_copy():
    lone = without_one()
    for peer, makes_copy in zip(lone.peers, [False, True], strict=True):
        now = lone.state.clock.monotonic()
        lone.state.leases.copies.after_read(now, [lone.row], [OLD], [lone.me, peer])
        assert lone.has_copy() is makes_copy


def test_a_read_whose_owners_differ_about_a_missing_key_makes_no_copy():
    """The answer counts only this member, so it cannot tell whether the absent owner agreed."""
    lone = without_one()
    prepare = prepare_in(lone.ask(read()))
    lone.durable()
    emptied = record(knows={ELSE: 1})
    assert not done_in(lone.receive(lone.peers[0], Promise(prepare.id, [emptied]))).content
    assert not lone.has_copy(lone.name_)


def test_a_barrier_of_the_absent_owner_drops_all_copies():
    """Its quorum may be that owner and the holder, so no grantor asks for it."""
    lone = without_one()
    lone.compare()
    assert (lone.read(), lone.has_copy()) == (OLD, True)
    lone.replicate(NEW, lone.state.ring.locate(name_of(BARRIER_BUCKET, b"0"))[0])
    assert sent(m.Fetch, lone.get())


def test_a_new_generation_of_an_owner_that_is_left_out_drops_no_copy():
    lone = without_one()
    late = lone.peers[0]
    lone.renew()
    lone.table.put(NAME, OLD)
    effects = lone.after(TERM / 4)
    requests = sent(LeaseRequest, effects) | sent(PartialLeaseRequest, effects)
    lone.grant({late: requests.pop(late)}, generation=2)
    assert lone.has_copy()
    lone.grant(requests, generation=2)
    assert not lone.has_copy()
