"""The old forms are those of 0.9.0, and only its peers get them."""

from pathlib import Path

import pytest

from dynamokv import limits
from dynamokv.wire import codec, previous_release
from dynamokv.wire import messages as m
from dynamokv.wire.generated import WRITERS
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.previous_release import (
    LEVEL,
    OLD_WRITERS,
    PeerWriters,
    takes_greeting,
    writers_for,
)
from tests.wire.samples import HEAD_BYTES, ROWS, U64, pack, pack_old, unpack

FULL = "the memory of member a:1 is full (memory_bytes_max=1): delete keys"


def old_fields(message):
    [fields] = codec.decode(pack_old(message)[HEAD_BYTES:])
    return fields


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
        assert old_fields(message)[1:] == [id, 1, sent_ms, ROWS[:1], last]
        assert unpack(pack_old(message)) == [message._replace(budget_ms=sent_ms)]


def refusals(text, no_room):
    cause = m.NO_ROOM if no_room else m.NO_CAUSE
    return [
        m.Refused(1, m.RefusedReason.STORAGE, text, cause),
        m.Failed(1, m.FailedCode.OVERLOADED, 0, 0, [], text, cause),
        m.Failed(1, m.FailedCode.INDETERMINATE, 2, 1, [text], "", cause),
    ]


@pytest.mark.parametrize("text", ["", "reworded", "the disk refused", "x" * limits.TEXT_BYTES_MAX])
def test_a_lack_of_room_arrives_whatever_the_text(text):
    arrived = unpack(pack_old(*refusals(text, True)))
    assert [it.cause for it in arrived] == [m.NO_ROOM] * 3
    assert " is full (" in arrived[1].detail


@pytest.mark.parametrize(("text", "no_room"), [(FULL, True), ("the queue is full", False)])
def test_the_old_texts_keep_their_words_and_their_meaning(text, no_room):
    for message in refusals(text, no_room):
        assert old_fields(message)[1:] == list(message[:-1])
        assert unpack(pack_old(message)) == [message]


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
    assert pack_old(WITH_CAUSE[cause.name]) == golden
    [arrived] = unpack(golden)
    assert (arrived.cause, pack_old(arrived)) == (cause, golden)


@pytest.mark.parametrize("text", ["", "x" * limits.TEXT_BYTES_MAX])
@pytest.mark.parametrize("name", WITH_CAUSE)
def test_a_cause_arrives_with_a_text_of_any_length(name, text):
    [arrived] = unpack(pack_old(WITH_CAUSE[name]._replace(detail=text)))
    assert arrived.cause == m.Cause[name]


def test_a_put_that_met_a_full_owner_and_then_a_stopping_one_has_both_causes():
    message = m.Failed(1, m.FailedCode.INDETERMINATE, 1, 0, [FULL], "", m.NO_ROOM | m.Cause.STOPPED)
    assert unpack(pack_old(message))[0].cause == message.cause


@pytest.mark.parametrize("text", [FULL, "closing", "the disk refused", "rollback_to"])
@pytest.mark.parametrize("name", WITH_CAUSE)
def test_no_text_of_a_present_message_has_a_meaning(name, text):
    for cause in (m.NO_CAUSE, m.Cause[name]):
        sent = WITH_CAUSE[name]._replace(detail=text, cause=cause)
        [arrived] = unpack(pack(sent))
        assert arrived == sent
        assert arrived.cause is cause


@pytest.mark.parametrize("budget_ms", [0, 5000, 56_332])
@pytest.mark.parametrize("purpose", m.Purpose)
@pytest.mark.parametrize("keys", [ROWS[:1], ROWS], ids=["fixed form", "other form"])
def test_no_budget_of_a_present_message_has_a_meaning(keys, purpose, budget_ms):
    for kind, item in ((m.Replicate, b"record"), (m.Fetch, 7)):
        sent = kind(1, 2, budget_ms, keys, [item] * len(keys), purpose)
        [arrived] = unpack(pack(sent))
        assert arrived == sent
        assert arrived.purpose is purpose


@pytest.mark.parametrize(("level", "is_later"), [(0, False), (LEVEL, False), (FEATURE_LEVEL, True)])
def test_only_a_peer_that_has_named_a_later_level_gets_the_present_forms(level, is_later):
    levels = {b"member": level}
    peers = PeerWriters(levels)
    peers.on_level(b"route", level)
    expected = WRITERS if is_later else OLD_WRITERS
    assert peers.of(b"member") is peers.of(b"route") is writers_for(level) is expected
    assert takes_greeting(level) is is_later
    levels.clear()  # the connection has broken
    assert peers.of(b"member") is peers.of(b"other route") is OLD_WRITERS


def test_the_connection_that_is_forgotten_is_the_longest_unused(monkeypatch):
    monkeypatch.setattr(previous_release, "CONNECTIONS_MAX", 2)
    peers = PeerWriters({})
    for route in (b"used", b"ended", b"new"):
        peers.on_level(route, FEATURE_LEVEL)
        assert peers.of(b"used") is WRITERS
    assert (peers.of(b"ended"), peers.of(b"new")) == (OLD_WRITERS, WRITERS)
