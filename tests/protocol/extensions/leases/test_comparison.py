"""A holder answers from its store where that has equalled the stores of its grantors."""

from itertools import pairwise

import pytest

from dynamokv.merkle.tree import branch_of
from dynamokv.protocol.extensions.leases.holder import comparison, settled
from dynamokv.protocol.extensions.leases.holder.settled import ALL_BRANCHES
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.records.keys import (
    LEASE_BUCKET,
    atomic_name,
    ballot_row,
    is_data_row,
    name_of,
    partition_of,
)
from dynamokv.wire.messages.atomic import ballot_of
from dynamokv.wire.messages.read_leases import (
    AskSummary,
    DropCopies,
    PromiseBallots,
    Promised,
    StoreSummary,
    TakeBallots,
)
from tests.protocol.extensions.leases.leasing import (
    NEW,
    OLD,
    TERM,
    Leasing,
    digests,
    holding,
    lending,
    without_one,
)
from tests.protocol.extensions.leases.test_leased_records import notice
from tests.protocol.extensions.paxos.coordinating import elsewhere
from tests.protocol.single_node import CLIENT, ELSE, NAME, only, reply, sent

NAMES = [name_of(b"", b"%d" % number) for number in range(200)]
COLD = NAMES[0]
LOCK = atomic_name(LEASE_BUCKET.encode(), b"job")
LOW, HIGH = ballot_of(1, 1, ELSE), ballot_of(1, 2, ELSE)


def is_local(lone, name=COLD):
    return lone.state.leases.copies.get(name) is not None


def bit_of(lone, name):
    return 1 << branch_of(lone.state.ring.locate(name)[0], lone.state.trees.seed)


@pytest.fixture
def lone():
    """All its keys are settled."""
    lone = holding()
    lone.compare()
    return lone


# --- reads from the store


def test_first_reads_and_misses_need_no_message_but_locks_do(lone):
    lone.hold(NEW, COLD)
    assert reply(lone.get(*NAMES[:2])).records == [NEW, b""]
    assert (is_local(lone, lone.name_), is_local(lone, LOCK)) == (True, False)


def test_a_task_gets_the_stored_copy_that_a_request_would(lone):
    lone.hold(NEW, COLD)
    copies, leases = lone.state.leases.copies, lone.node.read_leases.local
    copies.allowance = 0
    assert leases.stored_copy(COLD).endswith(NEW)
    for name in (*NAMES[:2], lone.name_, LOCK):
        assert leases.stored_copy(name) == copies.get(name)


@pytest.mark.parametrize(
    "change",
    [
        lambda lone, key: lone.state.reader.stage([(key, None)]),
        lambda lone, key: lone.store.disk.damaged.add(key),
        lambda lone, key: lone.wait(TERM),
        lambda lone, key: setattr(lone.state.store, "note_reads", len),
    ],
    ids=["removed", "damaged", "lease ended", "nearly full"],
)
def test_a_task_gets_no_stored_copy_that_needs_a_request(lone, change):
    change(lone, lone.state.ring.locate(COLD)[0])
    assert lone.node.read_leases.local.stored_copy(COLD) is None


def test_only_some_first_reads_enter_the_table(lone):
    lone.state.leases.copies.allowance = 3
    assert all(is_local(lone, name) for name in NAMES)
    assert sum(map(lone.has_copy, NAMES)) == 3


@pytest.mark.parametrize("clock", ["monotonic", "wall_ms"])
def test_the_store_is_no_copy_once_a_lease_has_ended_by_either_clock(lone, clock, monkeypatch):
    later = getattr(lone.state.clock, clock)() + (TERM if clock == "monotonic" else 500)
    monkeypatch.setattr(type(lone.state.clock), clock, lambda _: later)
    assert not is_local(lone)


def test_an_unreadable_row_is_not_a_missing_key(lone):
    key = lone.state.ring.locate(COLD)[0]
    lone.store.disk.damaged.add(key)
    assert not is_local(lone)
    for _ in range(2):
        lone.state.health.on_failed_read([partition_of(key)])
    lone.store.disk.damaged.clear()
    assert not is_local(lone)


def test_a_clear_mark_hides_its_values_and_no_others(lone):
    lone.hold(elsewhere(LOW, b"\0value"), lone.name_)
    lone.hold(NEW, COLD)
    lone.state.ring.clears = lone.topology.cleared([(lone.name_, ())], ()).clears
    assert (is_local(lone, lone.name_), is_local(lone)) == (False, True)


def test_a_new_generation_keeps_what_is_decided_and_a_loss_does_not(lone):
    lone.renew(generation=2)
    assert (is_local(lone), lone.state.leases.copies.settled.decided[0]) == (False, ALL_BRANCHES)
    lone.node._on_loss(DoubtCause.OLDER_COPY)
    assert not lone.state.leases.copies.settled.decided


# --- unsettled keys


@pytest.mark.parametrize("settle", [Leasing.read, Leasing.compare])
def test_a_key_with_a_missed_write_is_unsettled_until_a_read_or_a_pass(lone, settle):
    lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(NEW)))
    lone.replicate(NEW)
    lone.durable()
    assert (is_local(lone, NAME), is_local(lone)) == (False, True)
    lone.wait(TERM)
    settle(lone)
    assert lone.row not in lone.state.leases.copies.settled.unsettled
    lone.renew()
    assert reply(lone.get()).records == [NEW]


@pytest.mark.parametrize("settle", [lambda it: is_local(it, it.name_), Leasing.renew])
def test_an_own_write_is_settled_by_its_next_read_or_the_next_renewal(lone, settle):
    lone.put()
    assert settle(lone)
    copies = lone.state.leases.copies
    assert not [*filter(is_data_row, copies.settled.unsettled), *copies.ended]


def test_a_late_notice_does_not_undo_the_drop_for_a_newer_write(lone):
    lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(NEW)))
    notice(lone, OLD)
    assert not is_local(lone, NAME)


def test_a_key_that_is_missed_during_a_comparison_stays_unsettled():
    lone = holding()
    questions = lone.questions()
    lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(NEW)))
    lone.compare(questions)
    assert (is_local(lone, NAME), is_local(lone)) == (False, True)


def test_a_pass_settles_an_atomic_key_only_if_it_is_decided(lone):
    lone.replicate(elsewhere(LOW, b"\0value"), lone.key)
    lone.durable()
    lone.wait(TERM)
    lone.compare(ballots=HIGH)
    assert not is_local(lone, lone.name_)
    lone.durable()
    lone.compare()
    assert is_local(lone, lone.name_)


def test_the_unsettled_keys_are_bounded_and_locks_do_not_count(lone, monkeypatch):
    for module in (settled, comparison):
        monkeypatch.setattr(module, "UNSETTLED_MAX", 1)
    for name, left in ((lone.name_, 1), (LOCK, 1), (atomic_name(b"", b"second"), 0)):
        lone.replicate(elsewhere(LOW, b"\0value"), lone.state.ring.locate(name)[0])
        lone.durable()
        lone.renew()
        assert (len(lone.state.leases.copies.settled.unsettled), is_local(lone, name)) == (
            left,
            False,
        )


# --- comparisons


@pytest.mark.slow
@pytest.mark.parametrize("field", ["branches", "busy"])
def test_only_the_branch_that_differs_or_is_busy_needs_quorums(field):
    lone = holding()
    bit, branches = bit_of(lone, COLD), bytearray(lone.state.trees.tree(0).branches())
    branches[(bit.bit_length() - 1) * len(branches) // 32] ^= 1
    lone.compare(**{field: bit if field == "busy" else bytes(branches)})
    assert [is_local(lone, it) for it in NAMES] == [bit_of(lone, it) != bit for it in NAMES]
    lone.compare()
    assert is_local(lone)


@pytest.mark.parametrize("flaw", ["stranger", "other id", "too short", "no tree", "barrier"])
def test_a_comparison_needs_a_proper_summary_of_each_grantor(flaw):
    lone = holding()
    first, last = lone.peers
    question = lone.questions()[last]
    lone.compare({first: question})
    if flaw == "barrier":
        lone.receive(first, DropCopies(5, [], []))
    change = {"other id": {"id": 0}, "too short": {"partitions": [0]}}.get(flaw, {})
    fields = {"branches": b""} if flaw == "no tree" else {}
    lone.compare({CLIENT if flaw == "stranger" else last: question._replace(**change)}, **fields)
    assert not any(is_local(lone, name) for name in NAMES)


def test_a_holder_whose_keys_are_settled_asks_nothing(lone):
    assert not lone.questions(20)


@pytest.mark.slow
def test_unanswered_passes_are_repeated_after_a_term_and_then_ever_more_seldom():
    lone = holding()
    times = [renewal / 4 for renewal in range(210) if lone.questions()]
    assert [b - a for a, b in pairwise(times)] == [1, 1, 1, 1, 2, 4, 8, 16, 16]


def test_a_question_is_bounded_and_the_next_follows_its_answers(monkeypatch):
    monkeypatch.setattr(comparison, "PARTITIONS_AT_ONCE", 5)
    lone = holding()
    assert sent(AskSummary, lone.compare())[lone.peers[0]].partitions == [5, 6, 7]


def test_an_only_owner_settles_a_few_partitions_with_each_step(monkeypatch):
    monkeypatch.setattr(comparison, "PARTITIONS_AT_ONCE", 1)
    lone = Leasing(count=1, n=1)
    lone.holder.on_miss(100)
    for whole in (4, 8):
        lone.after(TERM / 4)
        assert sum(map(lone.state.leases.copies.settled.is_complete, range(8))) == whole


# --- atomic keys


@pytest.mark.parametrize("decided", [0, ALL_BRANCHES])
def test_without_an_owner_equal_records_are_decided_only_if_a_grantor_says_so(decided):
    lone = without_one()
    assert lone.compare(decided=decided) == []
    assert (is_local(lone), is_local(lone, lone.name_)) == (True, bool(decided))


@pytest.mark.parametrize(
    ("is_own", "fields", "is_decided"),
    [
        (True, {"promised": Promised.DURABLE}, True),
        (True, {"promised": Promised.IN_MEMORY}, False),
        (True, {"ballots": HIGH}, False),
        (False, {"promised": Promised.IN_USE}, True),
        (False, {}, False),
    ],
)
def test_all_owners_must_have_stored_one_ballot_that_is_in_use(is_own, fields, is_decided):
    lone = holding()
    kind = TakeBallots if is_own else PromiseBallots
    lone.receive(lone.peers[0], kind(1, [partition_of(lone.key)], [LOW]))
    lone.durable()
    lone.compare(**fields)
    assert is_local(lone, lone.name_) is is_decided


def test_the_coordinator_of_each_partition_takes_a_ballot_above_all_promises():
    lone = holding()
    effects = lone.compare(ballots=HIGH)
    own = sent(PromiseBallots, effects)
    assert (set(own), min(own[lone.peers[0]].ballots) > HIGH) == (set(lone.peers), True)
    takers = sent(TakeBallots, effects) | {lone.me: own[lone.peers[0]]}
    found = {partition: peer for peer, it in takers.items() for partition in it.partitions}
    assert found == {partition: it[0] for partition, it in enumerate(lone.state.ring.owners)}


# --- summaries


def summary(lone):
    """Of the partition of ``NAME``."""
    question = AskSummary(5, 1, [partition_of(lone.row)])
    return StoreSummary(
        5, *[it[0] for it in only(StoreSummary, lone.receive(lone.peers[0], question))[1:]]
    )


def test_a_branch_is_busy_while_it_is_written_and_undecided_until_that_is_settled(lone):
    before, bit = summary(lone), bit_of(lone, NAME)
    lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(NEW)))
    lone.replicate(NEW)
    assert summary(lone) == before._replace(busy=bit, decided=ALL_BRANCHES - bit)
    lone.durable()
    assert [1 << it for it in comparison.differing(before.branches, summary(lone).branches)] == [
        bit
    ]
    assert (summary(lone).busy, summary(lone).decided) == (0, ALL_BRANCHES - bit)


@pytest.mark.parametrize("is_total", [False, True])
def test_branches_are_busy_while_they_are_recalled(is_total):
    lone = lending()
    drop = DropCopies(5, [], []) if is_total else DropCopies(5, [lone.row], digests(NEW))
    effects = lone.receive(lone.peers[0], drop)
    assert summary(lone).busy == (ALL_BRANCHES if is_total else bit_of(lone, NAME))
    lone.give_back(effects)
    assert summary(lone).busy == 0


def test_an_owner_in_doubt_proves_nothing(lone):
    lone.node._on_loss(DoubtCause.OLDER_COPY)
    assert summary(lone)[1:4] == (b"", ALL_BRANCHES, 0)


def test_a_promise_is_stored_and_never_lowered(lone):
    partition = partition_of(lone.row)
    lone.receive(lone.peers[0], PromiseBallots(1, [partition], [HIGH]))
    assert summary(lone)[-2:] == (HIGH, Promised.IN_MEMORY)
    assert lone.receive(lone.peers[0], PromiseBallots(1, [partition], [LOW])) == []
    lone.durable()
    assert summary(lone)[-2:] == (lone.store.rows[ballot_row(partition)], Promised.DURABLE)


@pytest.mark.parametrize(
    "message", [AskSummary(5, 1, [0]), TakeBallots(1, [0], [LOW]), PromiseBallots(1, [0], [LOW])]
)
def test_only_owners_under_the_same_topology_are_served(lone, message):
    assert lone.receive(CLIENT, message) == []
    for change in ({"epoch": 2}, {"partitions": [8]}):
        assert lone.receive(lone.peers[0], message._replace(**change)) == []
    lone.state.health.on_disk(takes_writes=False)
    assert bool(lone.receive(lone.peers[0], message)) is (type(message) is AskSummary)
