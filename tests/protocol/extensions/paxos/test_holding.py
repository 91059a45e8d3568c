"""The steps of a transaction at one register, and how they are counted."""

from collections import Counter

import pytest

from dynamokv import limits
from dynamokv.protocol.extensions.paxos import decision, transaction_counts
from dynamokv.protocol.extensions.paxos.decision import Uncertain, decide
from dynamokv.protocol.extensions.paxos.holding import KeyHeld
from dynamokv.protocol.extensions.paxos.transaction_counts import (
    ABORTS,
    COMMITS,
    CONFLICTS,
    TransactionCounts,
)
from dynamokv.records import record as records
from dynamokv.records.intents import HELD_MS, Release, intent_in
from dynamokv.records.registers import Register
from dynamokv.wire.messages import Cause, FailedCode
from dynamokv.wire.messages.atomic import (
    CONTENT_BYTES_MAX,
    Action,
    dated_token,
    decode_outcome,
    integer,
)
from tests.protocol.extensions.leases.leasing import Leasing
from tests.protocol.extensions.paxos.coordinating import Coordinator, elsewhere
from tests.protocol.extensions.paxos.requests import (
    NAME,
    atomic_request,
    commit,
    hold,
    increment,
    read,
    release,
    touch,
    write,
)
from tests.protocol.single_node import reply

NOW_MS, OTHER = 5000, NAME + b"2"
OLD = Register(b"", 1, 9000, 0, b"", b"\0old")


def after(*requests, found=OLD, wall_ms=NOW_MS):
    """The register after these requests, which are offered the versions from 2 on."""
    for version, request in enumerate(requests, 2):
        found = decide(found, request, version, wall_ms).register or found
    return found


def state(register):
    return register.version, register.content, register.expires_ms


@pytest.mark.parametrize(("version", "expires_ms"), [(1, 9000), (2, 9000), (0, 0), (1, 0)])
def test_a_hold_needs_the_version_and_the_expiry(version, expires_ms):
    request = hold(old_expires_ms=expires_ms)._replace(expected=version)
    outcome, register = decide(OLD, request, 2, NOW_MS)
    assert outcome.applied == bool(register) == ((version, expires_ms) == (1, 9000))


def test_a_held_key_refuses_all_plain_requests_for_ever():
    held = after(hold())
    assert decision.read(held, NOW_MS) is None
    for request in (read(), write(), touch(), increment(1), hold(id=b"other")):
        with pytest.raises(KeyHeld):
            decide(held, request, 3, HELD_MS)


def test_a_hold_replaces_the_reservation_of_its_own_attempt():
    reserved = after(hold(new=None))
    assert state(after(hold(), commit(), found=reserved))[1] == state(after(hold(), commit()))[1]
    assert state(after(hold()._replace(expected=7), found=reserved)) == state(OLD)
    committed = after(hold(new=None, others=[OTHER]), commit())
    for found, request in [(reserved, hold(id=b"2")), (after(hold()), hold()), (committed, hold())]:
        with pytest.raises(KeyHeld):
            decide(found, request, 9, NOW_MS)


def test_a_repeated_refusal_shows_no_intent():
    refused = write(expected=7, again=True)
    assert decide(after(refused, hold()), refused, 4, NOW_MS).outcome.content == b""


def test_bad_requests_are_refused():
    for text, request in {
        "no intent": atomic_request(Action.HOLD, b"\0value"),
        "as a value": write(hold().content),
        "1 MiB": hold(bytes(limits.VALUE_BYTES_MAX + 2)),
        "99": release(99),
    }.items():
        with pytest.raises(ValueError, match=text):
            after(request)


@pytest.mark.parametrize(
    ("held", "expected"),
    [
        (hold(), (2, b"\0new", 0)),
        (hold()._replace(ttl_ms=100), (2, b"\0new", NOW_MS + 100)),
        (hold(None, new_expires_ms=7000), (1, b"\0old", 7000)),
        (hold(b"", new_expires_ms=7000), (2, b"", 0)),
        (hold(new_expires_ms=NOW_MS), (2, b"", 0)),
    ],
    ids=["put", "ttl", "touch", "delete", "expired"],
)
def test_an_intent_is_applied_or_undone_exactly(held, expected):
    assert state(after(held, commit())) == state(after(held, release(Release.APPLY))) == expected
    assert state(after(held, release(Release.UNDO), commit())) == state(OLD)


def test_a_step_of_another_attempt_changes_nothing():
    held = after(hold(id=b"other"))
    assert after(commit(), *map(release, Release), found=held, wall_ms=99_000) == held


def test_a_committed_primary_is_never_undone():
    primary = after(hold(others=[OTHER]), commit())
    assert intent_in(primary.content).is_committed
    assert after(*map(release, {*Release} - {Release.APPLY}), found=primary, wall_ms=1) == primary


@pytest.mark.parametrize("age_ms", [-1000, -999, 999, 1000])
def test_others_undo_an_intent_only_after_its_patience(age_ms):
    held = after(hold())
    outcome = decide(held, release(Release.UNDO_IF_LATE), 3, NOW_MS + age_ms).outcome
    assert outcome.content == (OLD if abs(age_ms) == 1000 else held).content


def test_a_repeated_commit_is_refused_only_by_a_register_that_remembers_its_hold():
    repeated = commit(expected=2, again=True)
    assert not decide(after(hold(), release(Release.UNDO)), repeated, 9, NOW_MS).outcome.applied
    for recreated in (None, decide(None, write(), 8, NOW_MS).register):
        with pytest.raises(Uncertain):
            decide(recreated, repeated, 9, NOW_MS)


def test_the_leased_copy_of_a_held_key_has_expired_and_no_content():
    one = Leasing()
    copy = one.state.leases.copies._copy_of(one.key, elsewhere(bytes(24), hold().content))
    assert decode_outcome(0, copy)[1:] == (False, 0, b"", records.LONG_AGO_MS)


def test_a_coordinator_marks_the_record_and_names_the_cause_of_its_refusal():
    one = Coordinator()
    assert one.put(hold()).applied
    assert records.last_expiry_ms(one.store.newest(one.key)) == HELD_MS
    refusal = reply(one.ask(write()))
    assert (refusal.code, refusal.cause) == (FailedCode.OVERLOADED, Cause.HELD)


def test_a_coordinator_names_the_cause_of_an_intent_that_is_too_large():
    one = Coordinator()
    one.put(write())
    refusal = reply(one.ask(hold(bytes(CONTENT_BYTES_MAX + 1))))
    assert (refusal.code, refusal.cause) == (FailedCode.USAGE, Cause.TOO_LARGE)


@pytest.mark.parametrize(
    ("found", "step", "counted"),
    [
        (OLD, hold(), []),
        (OLD, hold()._replace(expected=7), [CONFLICTS]),
        (OLD, hold(primary=OTHER)._replace(expected=7), []),
        (OLD, commit(), []),
        (OLD, release(Release.UNDO), []),
        (after(hold()), commit(), [COMMITS]),
        (after(hold()), release(Release.APPLY), []),
        (after(hold()), release(Release.UNDO), [ABORTS]),
        (after(hold()), release(Release.UNDO_AFTER_CONFLICT), [CONFLICTS]),
        (after(hold(primary=OTHER)), release(Release.UNDO), []),
    ],
)
def test_an_attempt_counts_once_at_its_primary(found, step, counted):
    counts = TransactionCounts(counters := Counter())
    for _ in range(2):
        assert counts.decide(found, step, 3, NOW_MS) == decide(found, step, 3, NOW_MS)
    assert [*counters.elements()] == counted


def test_a_held_primary_is_a_conflict_and_old_attempts_are_forgotten(monkeypatch):
    monkeypatch.setattr(transaction_counts, "COUNTED_MAX", 1)
    counts = TransactionCounts(counters := Counter())
    for id in (b"1", b"1", b"2", b"1"):
        with pytest.raises(KeyHeld):
            counts.decide(after(hold()), hold(id=id), 3, NOW_MS)
    assert counters == {CONFLICTS: 3}


def alone(**fields):
    """A hold that commits too."""
    request = hold()._replace(**fields)
    return request._replace(content=changed(request, is_committed=True, old_expires_ms=9000))


def changed(request, **fields):
    return intent_in(request.content)._replace(**fields).encode()


def test_a_committed_hold_is_the_whole_transaction_and_is_counted_once():
    request, counters = alone(expected=1), Counter()
    counts = TransactionCounts(counters)
    outcome, register = counts.decide(OLD, request, 2, NOW_MS)
    assert outcome.applied
    assert state(register) == (2, b"\0new", 0)
    assert counts.decide(register, request._replace(again=True), 3, NOW_MS).outcome.version == 2
    assert counters == {COMMITS: 1}


def test_a_repeated_one_is_refused_only_if_the_key_shows_that_it_was_not_applied():
    with pytest.raises(Uncertain):
        decide(None, alone(expected=2, again=True), 9, NOW_MS)
    first = alone(expected=2)
    register = after(write(), write(), first._replace(again=True))
    late = decide(register._replace(version=2, expires_ms=9000), first, 9, NOW_MS)
    assert (late.outcome.applied, late.register) == (False, None)


def test_an_intent_takes_two_whole_values_and_shows_earlier_clients_only_the_old_one():
    old, new = b"\0" * 600_000, b"\0" * (limits.VALUE_BYTES_MAX + 1)
    request = hold()._replace(content=changed(hold(), new=new))
    held = after(request, found=OLD._replace(content=old))
    shown = decide(held, release(Release.UNDO_IF_LATE), 3, NOW_MS).outcome.content
    assert intent_in(shown).old == old
    assert len(shown) < limits.VALUE_BYTES_MAX
    assert after(commit(), found=held).content == new
    many = [NAME + b"x" * 1000] * 3200
    for content in (changed(request, new=new + b"!"), changed(request, others=many)):
        with pytest.raises(ValueError, match="1 MiB"):
            decide(OLD, request._replace(content=content), 2, NOW_MS)
    with pytest.raises(ValueError, match="1 MiB"):
        decide(OLD, write(new + b"!"), 2, NOW_MS)


@pytest.mark.parametrize(("new", "number"), [(integer(7), 7), (b"\0new", 0), (b"", 0)])
def test_the_commit_of_a_named_request_is_remembered_as_a_plain_write(new, number):
    named = commit()
    question = release(Release.UNDO, token=named.token)._replace(content=b"")
    assert not decide(after(hold(new)), question, 9, NOW_MS).outcome.applied
    committed = after(hold(new), named)
    for retry in question, increment(1, token=named.token):
        assert decide(committed, retry, 9, NOW_MS) == ((True, 2, integer(number), 0), None)


def test_any_other_commit_is_remembered_with_its_own_version():
    dated = commit(token=dated_token(NOW_MS, bytes(6)))
    assert after(hold(), dated).outcome_of(dated.token) == (3, 0)
