"""The table of requests is complete, and its rows fit their messages."""

from typing import get_args

import pytest

from dynamokv.wire import messages as m
from dynamokv.wire import schema
from dynamokv.wire.atomic import ANY_VERSION, NO_TOKEN, Action, encode_call
from dynamokv.wire.keys import LEASE_BUCKET, atomic_name
from dynamokv.wire.schema import TAG_OF, TRAITS, Trait, having

OTHER_ANSWERS = {
    *("Refused", "Refresh", "TopologyReply", "JoinAnswer", "Identified", "RecoverState", "Agreed"),
    *("Promise", "Accepted", "Outvoted", "Superseded", "ProbeAck", "ProbeNack", "WrongCluster"),
    *("SameRoots", "Branches", "Differing", "Compared"),
}
NOTICES = {"Stamp", "Announce", "KnownEpoch", "CopyReport", "SlowDown", "Horizons"}

LOCK = atomic_name(LEASE_BUCKET.encode(), b"job")
COUNTER = atomic_name(b"counters", b"job")


def atomic(action, name=COUNTER, expected=ANY_VERSION, *, again=False):
    return m.AtomicRequest(0, 0, 1000, [name], action, b"", expected, 0, False, NO_TOKEN, again)


def batch(*calls):
    names = [call.names[0] for call in calls]
    return m.AtomicBatch(0, 0, 1000, names, [encode_call(call) for call in calls], [])


GET = m.GetRequest(0, 0, 1000, 0, False, [b"\0k"])
PUT = m.PutRequest(0, 0, 1000, 0, True, False, 0, [b"\0k"], [b"v"], [])
TOUCH = m.Touch(0, 0, 1000, 0, 1000, b"\0k")
READ, INCREMENT = atomic(Action.READ), atomic(Action.INCREMENT)


def test_every_message_has_a_row_or_is_an_answer_or_a_notice():
    answers = schema.CALL_ANSWERS | schema.REPLICA_ANSWERS
    assert answers.isdisjoint(TRAITS)
    assert answers >= schema.HEAVY_ANSWERS
    others = {kind.__name__ for kind in TAG_OF.keys() - TRAITS.keys() - answers}
    assert others == OTHER_ANSWERS | NOTICES


def test_every_request_with_a_time_budget_is_answered_at_close():
    with_budget = {kind for kind in TAG_OF if "budget_ms" in kind._fields}
    assert having(Trait.ANSWERED_AT_CLOSE) >= with_budget
    assert having(Trait.TIMED) == with_budget - {m.StatusRequest, m.ManageRequest}


def test_the_calls_are_those_that_can_be_forwarded():
    assert having(Trait.CALL) == set(get_args(m.CallRequest))


def test_every_call_begins_with_the_fields_that_forwarding_replaces():
    assert {kind._fields[:3] for kind in having(Trait.CALL)} == {("id", "epoch", "budget_ms")}


def test_every_call_that_writes_is_handed_over_and_rate_limited():
    writes = having(Trait.CALL | Trait.WRITE)
    assert writes == {m.PutRequest, m.Touch, m.AtomicRequest, m.AtomicBatch}
    assert writes <= having(Trait.HANDED_OVER | Trait.RATE_LIMITED)


def test_clients_may_send_neither_changes_of_the_ring_nor_requests_to_replicas():
    calls = having(Trait.CALL) - {m.ManageRequest}
    assert having(Trait.OPEN_TO_CLIENTS) == calls | {m.TopologyRequest}


@pytest.mark.parametrize(("trait", "field"), [(Trait.BY_KEYS, "keys"), (Trait.BY_NAMES, "names")])
def test_requests_have_the_field_by_which_their_owners_are_found(trait, field):
    assert all(field in kind._fields for kind in having(trait))


@pytest.mark.parametrize(
    "write", [PUT, TOUCH, INCREMENT, atomic(Action.TOUCH), batch(READ, INCREMENT)]
)
def test_an_unanswered_write_is_indeterminate_also_behind_a_read(write):
    assert schema.code_without_answer(write) == m.FailedCode.INDETERMINATE
    assert schema.code_without_answer(GET, write) == m.FailedCode.INDETERMINATE


@pytest.mark.parametrize("read", [GET, READ, batch(READ, READ), m.StatusRequest(0, 0, 1000)])
def test_an_unanswered_read_is_a_failed_read(read):
    assert schema.code_without_answer(read) == m.FailedCode.READ_FAILED


@pytest.mark.parametrize("code", m.FailedCode)
def test_no_error_denies_a_write_that_may_have_been_applied(code):
    assert schema.code_if_applied(PUT, code) == m.FailedCode.INDETERMINATE
    repeats = code in (m.FailedCode.REGROUP, m.FailedCode.REPEAT)
    expected = m.FailedCode.REPEAT if repeats else m.FailedCode.INDETERMINATE
    assert schema.code_if_applied(INCREMENT, code) == expected


def test_only_an_atomic_write_that_is_sent_again_is_a_repeated_write():
    assert schema.is_repeated_write(atomic(Action.WRITE, again=True))
    others = [atomic(Action.READ, again=True), INCREMENT, PUT]
    assert not any(map(schema.is_repeated_write, others))


def test_only_a_write_of_a_lock_at_a_known_version_is_of_its_holder():
    assert schema.is_of_lease_holder(atomic(Action.WRITE, LOCK, 7))
    others = [
        atomic(Action.WRITE, LOCK, 0),
        atomic(Action.WRITE, LOCK, ANY_VERSION),
        atomic(Action.READ, LOCK, 7),
        atomic(Action.WRITE, COUNTER, 7),
    ]
    assert not any(map(schema.is_of_lease_holder, others))
