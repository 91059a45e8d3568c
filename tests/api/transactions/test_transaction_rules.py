"""The rules that make transactions serializable and live. Each has a mutant in
``tests/simulation/mutants/transaction_rules.py``, which also names the tests of pages and levels.
"""

import asyncio
from collections import Counter
from functools import partial

import pytest

from dynamokv import Indeterminate, Index, Overloaded, RateLimited
from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.ports import Bound
from dynamokv.protocol.extensions.leases.borrower.borrower import AGE_SECONDS_MIN
from dynamokv.protocol.overload.memory import memory_full
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import COMMIT, HOLD, READ, RELEASE
from tests.api.atomic.callers import SteppedCaller, elsewhere
from tests.support.indexed import indexed

BEFORE, AFTER = {"a": 10, "b": 10}, {"a": 9, "b": 11}
BY_VALUE = [Index("value", str)]


@pytest.fixture(scope="module")
def shared():
    with Ring(3, partitions=4) as ring:
        yield ring


@pytest.fixture(scope="module")
def leasing():
    with Ring(3, partitions=4, read_lease=0.5) as ring:
        yield ring


@pytest.fixture
def ring(shared):
    yield shared
    shared.heal()
    for member in shared:
        member.limit_rate(None)
        member.session.process.state.health.on_bound(None)


@pytest.fixture
def kv(ring):
    return ring[0]


@pytest.fixture
def bank(kv, key):
    bank = kv.atomic(key)
    bank.batch_put(BEFORE).raise_for_errors()
    return bank


@pytest.fixture
def transfer(kv, bank):
    """Makes callers that move 1 from the primary "a" to "b"."""
    return partial(SteppedCaller, kv, lambda tx: (tx[bank].decr("a"), tx[bank].incr("b")))


def balances(bank, order="ba"):
    return {key: bank.get(key) for key in order}


def is_free(bank, key):
    """Whether a key can be read before any caller would begin to resolve its intent."""
    try:
        bank.get(key, timeout=0.05)
    except Overloaded:
        return False
    return True


def make_full(*members):
    for member in members:
        full = memory_full(member.address, Bound.of("memory", "memory_bytes_max", 1))
        member.session.process.state.health.on_bound(full)


# --- holds ----------------------------------------------------------------------------------------


def test_a_hold_needs_the_version_that_was_read(bank, transfer):
    caller = transfer().before(HOLD)
    bank.incr("b", 100)
    assert caller.finish() == (9, 111)


def test_a_held_key_refuses_other_writes(bank, transfer):
    caller = transfer().before(COMMIT)
    with pytest.raises(Overloaded, match="holds the key"):
        bank.put("b", 0, timeout=0.05)
    caller.finish()
    assert balances(bank) == AFTER


def test_an_intent_outlives_the_expiry_of_its_old_value(ring, kv, bank):
    bank.expire("b", 0.2)
    SteppedCaller(kv, lambda tx: tx[bank].batch_put(AFTER)).before(RELEASE)
    ring.advance(0.3)
    assert balances(bank) == AFTER


def test_an_undo_restores_version_and_expiry(kv, bank):
    version = bank.put("b", 10, ttl=1000)
    SteppedCaller(kv, lambda tx: tx[bank].batch_put(AFTER)).before(COMMIT)
    assert 990 < bank.read("b").ttl < 1000
    assert bank.compare_and_set("b", 0, version)


def test_a_reader_between_the_holds_undoes_nothing(bank, transfer):
    caller = transfer().before(HOLD).advance()
    assert bank["b"] == 10
    caller.finish()
    assert balances(bank) == AFTER


# --- reads ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("keys", ["ab", "xy"], ids=["present", "missing"])
def test_there_is_no_write_skew(kv, bank, keys):
    def leave(own, other, tx):
        if tx[bank].get(other) != "away":
            tx[bank][own] = "away"

    first = SteppedCaller(kv, partial(leave, *keys)).before(HOLD)
    second = SteppedCaller(kv, partial(leave, *reversed(keys))).before(HOLD)
    first.before(COMMIT)
    while any(it.action in (HOLD, READ) for it in second.requests):
        second.advance()
    first.finish()
    second.finish()
    assert [bank.get(it) == "away" for it in keys] == [True, False]


def test_a_missing_key_cannot_come_and_go_unnoticed(kv, bank):
    """At least one of two keys exists at all times, but never the one that is asked for."""

    def dodge(key):
        bank.put("y" if key == "x" else "x", 1, timeout=0.05)
        bank.delete(key, timeout=0.05)

    def any_exists(tx):
        found = []
        for key in "xy":
            if caller.runs == 1:
                elsewhere(dodge, key)
            found.append(key in tx[bank])
        return any(found)

    caller = SteppedCaller(kv, any_exists)
    while not caller.requests:
        caller.advance()
    replies = []
    for request in caller.requests:
        dodge(request.names[0][-1:].decode())
        replies.append(caller.perform(request._replace(budget_ms=1000)))
    assert caller.resume_with(replies).finish()


def test_an_exception_about_a_state_that_never_existed_is_not_raised(kv, bank, transfer):
    rival = transfer()

    def audit(tx):
        first = tx[bank]["a"]
        elsewhere(rival.finish)
        assert first + tx[bank]["b"] == 20
        return first

    assert kv.transact(audit) == 9


@pytest.mark.parametrize("guard", ["present", "missing"])
@pytest.mark.parametrize("raises", [False, True])
def test_a_single_guard_key_is_checked(kv, bank, guard, raises):
    """A function with one read and no write was taken for a plain read."""
    bank["present"] = 0
    rival = SteppedCaller(kv, lambda tx: (tx[bank].incr(guard), tx[bank].batch_put(AFTER)))

    def total(tx):
        tx[bank].get(guard)
        first = bank["a"]
        elsewhere(rival.finish)
        assert not raises or first + bank["b"] == 20
        return first + bank["b"]

    assert kv.transact(total) == 20


# --- the commit and the releases ------------------------------------------------------------------


def test_a_frozen_caller_cannot_commit_after_its_abort(bank, transfer):
    frozen = transfer().before(COMMIT)
    rival = transfer().before(COMMIT)
    frozen.advance()
    assert (rival.finish(), frozen.finish()) == ((9, 11), (8, 12))
    assert balances(bank) == {"a": 8, "b": 12}


def test_a_repeated_commit_succeeds_after_others_have_released_its_keys(bank, transfer):
    caller = transfer().before(COMMIT)
    caller.perform(caller.step)
    assert balances(bank) == AFTER
    caller.resume(m.Failed.because(0, m.FailedCode.REPEAT, "the answer was lost")).finish()
    assert balances(bank) == AFTER


@pytest.mark.slow
def test_a_repeated_commit_is_not_taken_for_aborted_once_its_primary_is_collected(ring, kv, bank):
    """The function ran again, and took effect twice."""
    caller = SteppedCaller(kv, lambda tx: (tx[bank].pop("a", 0), tx[bank].incr("b")), timeout=900)
    caller.before(COMMIT).perform(caller.step)
    assert balances(bank) == {"a": None, "b": 11}
    row = kv.session.process.state.ring.locate(caller.step.names[0])[0]
    while any(it.session.process.engine.get(row) for it in ring):
        ring.advance(5)
    with pytest.raises(Indeterminate):
        caller.resume(m.Failed.because(0, m.FailedCode.REPEAT, "the answer was lost")).finish()
    assert bank["b"] == 11


def test_nothing_is_undone_after_an_unknown_outcome(bank, transfer):
    caller = transfer().before(COMMIT)
    caller.perform(caller.step)
    with pytest.raises(Indeterminate):
        caller.resume(m.Failed.because(0, m.FailedCode.INDETERMINATE, "no answer")).finish()
    assert balances(bank) == AFTER


def test_the_primary_stays_until_all_other_keys_are_released(bank, transfer):
    caller = transfer().before(RELEASE)
    failure = m.Failed.because(0, m.FailedCode.UNAVAILABLE, "no majority")
    while caller.step is not None:
        asked = [it._replace(budget_ms=1000) for it in caller.requests]
        replies = [failure if it.names[0][-1:] == b"b" else caller.perform(it) for it in asked]
        if type(caller.step) is list:
            caller.resume(replies)
        else:  # A batch fails as a whole, although its other keys may have been released.
            caller.resume(failure if failure in replies else replies[0])
    assert caller.result == (9, 11)
    assert balances(bank) == AFTER


def test_a_late_release_does_not_end_the_next_attempt(bank, transfer):
    caller = transfer().before(COMMIT)
    assert balances(bank) == BEFORE
    late = caller.before(RELEASE).step
    caller.before(COMMIT).advance().perform(late)
    caller.finish()
    assert balances(bank) == AFTER


# --- calls that meet an intent --------------------------------------------------------------------


@pytest.mark.parametrize("order", ["ab", "ba"])
@pytest.mark.parametrize("rounds", [1, 2, 3, 4])
def test_a_dead_caller_leaves_all_or_nothing_and_blocks_for_a_second(
    ring, bank, transfer, rounds, order
):
    caller, began = transfer().before(HOLD), ring.seconds
    for _ in range(rounds):
        caller.advance()
    assert balances(bank, order) == (AFTER if rounds >= 3 else BEFORE)
    assert ring.seconds - began < 1.5


@pytest.mark.parametrize(("action", "expected"), [(HOLD, BEFORE), (RELEASE, AFTER)])
def test_a_cancelled_caller_leaves_all_or_nothing(kv, bank, monkeypatch, action, expected):
    def cancelling(keys, name, sent, *options, send=HeldKeys.send, **more):
        if sent == action and name.endswith(b"b"):
            asyncio.current_task().cancel()
        return send(keys, name, sent, *options, **more)

    monkeypatch.setattr(HeldKeys, "send", cancelling)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(kv.asyncio.transact(lambda tx: tx[bank].batch_put(AFTER)))
    monkeypatch.undo()
    assert balances(bank) == expected


@pytest.mark.parametrize("is_client", [False, True], ids=["lease", "loan"])
def test_no_local_copy_answers_for_a_held_key(leasing, key, is_client):
    ring, bank = leasing, leasing[0].atomic(key)
    bank.batch_put(BEFORE)
    reader = (ring.client() if is_client else ring[1]).atomic(key)
    ring.advance(AGE_SECONDS_MIN)
    for _ in range(200):
        ring.advance(0.005)
        began = ring.seconds
        assert reader["b"] == 10
    assert ring.seconds - began < 1e-4, "the last read was local"
    caller = SteppedCaller(ring[0], lambda tx: tx[bank].batch_put(AFTER)).before(COMMIT)
    assert not any(is_free(reader, "b") for _ in range(3))
    caller.advance()
    assert reader["b"] == 11


def test_a_watch_shows_nothing_of_an_aborted_transaction(bank, transfer):
    seen = bank.read("b")
    transfer().before(COMMIT)
    assert bank.wait("b", seen, timeout=1.5) is None
    assert is_free(bank, "b")


def test_a_watch_of_the_primary_releases_all_keys_of_a_dead_caller(kv, bank):
    seen, values = bank.read("a"), dict.fromkeys("abcdefghijklmnopqrst", 1)
    SteppedCaller(kv, lambda tx: tx[bank].batch_put(values)).before(RELEASE)
    assert bank.wait("a", seen, timeout=5).value == 1
    assert bank.batch_get(values, timeout=0.05) == values


@pytest.mark.parametrize("is_ordered", [False, True])
@pytest.mark.parametrize(("stop", "listed"), [(COMMIT, "old"), (RELEASE, "new")])
def test_a_listing_reads_the_held_keys(kv, key, is_ordered, stop, listed):
    bucket = kv.atomic(key).ordered("p") if is_ordered else kv.atomic(key)
    bucket["old"] = 1
    SteppedCaller(kv, lambda tx: tx[bucket].put("new", tx[bucket].pop("old"))).before(stop)
    assert [*bucket] == [listed]


# --- progress -------------------------------------------------------------------------------------


def test_a_loser_holds_nothing_while_it_waits(kv, bank, transfer):
    loser = transfer().before(HOLD)
    winner = SteppedCaller(kv, lambda tx: tx[bank].incr("b") + tx[bank].get("c", 0)).before(COMMIT)
    while type(loser.step) is not float:
        loser.advance()
    assert is_free(bank, "a")
    assert (winner.finish(), loser.finish()) == (11, (9, 12))


def test_an_abort_gives_the_next_attempt_more_time(bank, transfer):
    slow = transfer().before(COMMIT)
    assert bank.get("a", timeout=1.5) == 10
    slow.advance().before(COMMIT)
    with pytest.raises(Overloaded):
        bank.get("a", timeout=1.5)
    assert (slow.finish(), slow.runs) == ((9, 11), 2)


def test_members_count_each_attempt_of_a_client_once(ring, key, bank):
    def counts():
        return sum((Counter(it.status()["transactions"]) for it in ring), Counter())

    def move(tx):
        tx[remote].batch_get(BEFORE)
        tx[remote].batch_put(AFTER)

    client, before = ring.client(), counts()
    remote = client.atomic(key)
    for contended in "ab":
        caller = SteppedCaller(client, move).before(HOLD)
        bank.incr(contended)
        caller.finish()
    frozen = SteppedCaller(client, move).before(COMMIT)
    balances(bank)
    frozen.finish()
    assert counts() - before == {"commits": 3, "conflicts": 2, "aborts": 1}
    for name, count in counts().items():
        assert sum(it.metrics()["counters"][f"transaction_{name}"] for it in ring) == count


# --- full and rate-limited members ----------------------------------------------------------------


@pytest.mark.parametrize("lagging", [None, 1, 2])
def test_full_members_admit_commits_and_releases(ring, kv, bank, lagging):
    values = dict.fromkeys("abcdefgh", bytes(1000))
    if lagging:
        make_full(ring[lagging])
    caller = SteppedCaller(kv, lambda tx: tx[bank].batch_put(values)).before(COMMIT)
    make_full(*ring)
    if lagging:
        ring.crash(ring[3 - lagging])
    caller.finish()
    assert bank.batch_get(values, timeout=0.1) == values


def test_a_full_ring_deletes_indexed_items_and_takes_no_new_ones(ring, kv, key):
    users = indexed(kv, key, BY_VALUE)
    users.batch_put(dict.fromkeys("abc", "Rome" * 30))
    make_full(*ring)
    with pytest.raises(Overloaded, match="is full"):
        users["d"] = "Rome"
    assert users.delete("a")
    assert users.clear() == 2
    assert users.check_index("value") == (0, 0, 0, [])


def test_a_rate_limit_admits_commits_and_releases(kv, bank):
    values = dict.fromkeys("abcdefgh", 1)
    caller = SteppedCaller(kv, lambda tx: tx[bank].batch_put(values)).before(COMMIT)
    kv.limit_rate(0.001)
    bank["last token"] = 1
    caller.finish()
    kv.limit_rate(None)
    assert bank.batch_get(values, timeout=0.05) == values


def test_a_rate_limit_refuses_a_transaction_only_at_its_start(kv, bank, transfer):
    kv.limit_rate(2)
    assert transfer().finish() == (9, 11)
    with pytest.raises(RateLimited):
        transfer().finish()


@pytest.mark.parametrize(("count", "rate"), [(6, 4), pytest.param(64, 10, marks=pytest.mark.slow)])
def test_batches_and_checks_of_an_index_keep_to_a_rate_limit(kv, key, count, rate):
    bucket, keys = kv.atomic(key, indexes=BY_VALUE), [*map(str, range(count))]
    kv.atomic(key).batch_put(dict.fromkeys(keys, 1))
    kv.limit_rate(rate)
    assert bucket.create_index(BY_VALUE[0]) == (count, count, 0, [])
    assert bucket.batch_delete(keys) == dict.fromkeys(keys, True)


def test_a_rate_limited_batch_ends_at_its_timeout(ring, kv, key):
    kv.limit_rate(10)
    bucket, began = indexed(kv, key, BY_VALUE), ring.seconds
    result = bucket.batch_put(dict.fromkeys("abcdefghij", 1), timeout=1, partial=True)
    assert result
    kinds = Counter(map(type, result.errors.values()))
    assert kinds.pop(RateLimited)
    assert kinds in ({}, {Overloaded: 1})  # the deadline may pass in the middle of one write
    assert ring.seconds - began < 1.3
