"""Fields that travel inside others arrive, in the form that earlier releases read and write."""

from pathlib import Path

import pytest

from dynamokv import limits
from dynamokv.wire import messages as m
from dynamokv.wire.implied_fields import with_present_advice
from dynamokv.wire.messages.features import NOT_UPGRADED
from tests.wire.samples import ROWS, U64, fields_of, pack, pack_body, unpack

FULL = "the memory of member a:1 is full (memory_bytes_max=1): delete keys"


@pytest.mark.parametrize("id", [1, U64 - 1])
@pytest.mark.parametrize(
    ("purpose", "budget_ms", "sent_ms"),
    [
        *[(m.CALL, *it) for it in ((0, 1), (5000, 5000), (56_332, 56_331))],
        *[(m.REPAIR, *it) for it in ((0, 0), (5000, 56_332), (56_332, 56_332))],
    ],
)
def test_the_purpose_arrives_whatever_the_budget(id, purpose, budget_ms, sent_ms):
    digests = [U64 - 1] if purpose is m.CALL else []
    for kind, last in ((m.Replicate, [b"record"]), (m.Fetch, []), (m.Fetch, digests)):
        message = kind(id, 1, budget_ms, ROWS[:1], last, purpose)
        assert fields_of(message)[1:] == [id, 1, sent_ms, ROWS[:1], last]
        assert unpack(pack(message)) == [message._replace(budget_ms=sent_ms)]


def test_a_read_of_an_earlier_release_is_told_from_repair_by_its_digests():
    [fetch] = unpack(pack_body([[3, 1, 1, 56_332, ROWS[:1], [7]]]))
    assert fetch.purpose is m.CALL


def refusals(text, no_room):
    cause = m.NO_ROOM if no_room else m.NO_CAUSE
    return [
        m.Refused(1, m.RefusedReason.STORAGE, text, cause),
        m.Failed(1, m.FailedCode.OVERLOADED, 0, 0, [], text, cause),
        m.Failed(1, m.FailedCode.INDETERMINATE, 2, 1, [text], "", cause),
    ]


@pytest.mark.parametrize("text", ["", "reworded", "the disk refused", "x" * limits.TEXT_BYTES_MAX])
def test_a_lack_of_room_arrives_whatever_the_text(text):
    arrived = unpack(pack(*refusals(text, True)))
    assert [it.cause for it in arrived] == [m.NO_ROOM] * 3
    assert " is full (" in arrived[1].detail


@pytest.mark.parametrize(("text", "no_room"), [(FULL, True), ("the queue is full", False)])
def test_the_texts_of_earlier_releases_keep_their_words_and_their_meaning(text, no_room):
    for message in refusals(text, no_room):
        assert fields_of(message)[1:] == list(message[:-1])
        assert unpack(pack(message)) == [message]


def failed(code, cause):
    return m.Failed(1, code, 0, 0, [], "any words", cause)


WITH_CAUSE = {
    "NO_ROOM": failed(m.FailedCode.OVERLOADED, m.NO_ROOM),
    "CLOSING": m.Refused(1, m.RefusedReason.NOT_READY, "any words", m.Cause.CLOSING),
    "STOPPED": failed(m.FailedCode.INDETERMINATE, m.Cause.STOPPED),
    "HELD": failed(m.FailedCode.OVERLOADED, m.Cause.HELD),
    "TOO_LARGE": failed(m.FailedCode.USAGE, m.Cause.TOO_LARGE),
    "MAYBE_APPLIED": failed(m.FailedCode.INDETERMINATE, m.Cause.MAYBE_APPLIED),
    "SUPERSEDED": failed(m.FailedCode.USAGE, m.Cause.SUPERSEDED),
    "TOO_OLD": m.JoinAnswer(1, m.JoinReason.REFUSED, "any words", m.Cause.TOO_OLD),
    "OWNERS_LOST": failed(m.FailedCode.UNAVAILABLE, m.Cause.OWNERS_LOST),
    "INDEXED": failed(m.FailedCode.USAGE, m.Cause.INDEXED),
}


@pytest.mark.parametrize("cause", m.Cause, ids=lambda it: it.name)
def test_each_cause_has_its_golden_bytes_whatever_the_wording(cause):
    """Release 0.7.0 has written the frames of its causes. It also passes on what it reads."""
    lines = (Path(__file__).parents[1] / "golden/causes-v1.txt").read_text().splitlines()
    golden = bytes.fromhex(dict(map(str.split, lines))[cause.name])
    assert pack(WITH_CAUSE[cause.name]) == golden
    [arrived] = unpack(golden)
    assert (arrived.cause, pack(arrived)) == (cause, golden)


@pytest.mark.parametrize("text", ["", "x" * limits.TEXT_BYTES_MAX])
@pytest.mark.parametrize("name", WITH_CAUSE)
def test_a_cause_arrives_with_a_text_of_any_length(name, text):
    [arrived] = unpack(pack(WITH_CAUSE[name]._replace(detail=text)))
    assert arrived.cause == m.Cause[name]


def test_a_put_that_met_a_full_owner_and_then_a_stopping_one_has_both_causes():
    message = m.Failed(1, m.FailedCode.INDETERMINATE, 1, 0, [FULL], "", m.NO_ROOM | m.Cause.STOPPED)
    assert unpack(pack(message))[0].cause == message.cause


def test_a_member_that_is_not_upgraded_is_named_before_the_word_that_earlier_clients_look_for():
    assert NOT_UPGRADED.startswith("runs ")
    for detail, shown in ("a:1 runs 0.5: install 0.6", f"a:1 {NOT_UPGRADED}"), ("a:1 lags",) * 2:
        assert with_present_advice(m.Failed.because(1, m.FailedCode.UNSUPPORTED, detail)) == shown
