"""The old forms are those of 0.9.0, and only its peers get them."""

from pathlib import Path

import pytest

from dynamokv import limits
from dynamokv.wire import codec, frame, previous_release
from dynamokv.wire import messages as m
from dynamokv.wire.generated import WRITERS
from dynamokv.wire.messages.features import FEATURE_LEVEL
from dynamokv.wire.messages.read_leases import LeaseRequest, PartialLeaseRequest, WritesSettled
from dynamokv.wire.messages.regions import Relay
from dynamokv.wire.messages.uses import Reads
from dynamokv.wire.previous_release import (
    LEVEL,
    PeerWriters,
    takes_greeting,
    writers_for,
)
from tests.wire.samples import (
    ATOMIC_NAMES,
    CALL,
    HEAD_BYTES,
    PEERS,
    ROWS,
    SENDER,
    TAG,
    U64,
    pack,
    pack_body,
    pack_old,
    unpack,
)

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
        assert old_fields(message)[1:] == list(message[: message._fields.index("cause")])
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
    peers = PeerWriters(levels, SENDER)
    peers.on_level(b"route", level)
    for writers in (peers.of(b"member"), peers.of(b"route"), writers_for(level)):
        assert (writers is WRITERS) is is_later
    assert takes_greeting(level) is is_later
    levels.clear()  # the connection has broken
    assert peers.of(b"member") is peers.of(b"other route") is not WRITERS


def test_the_connection_that_is_forgotten_is_the_longest_unused(monkeypatch):
    monkeypatch.setattr(previous_release, "CONNECTIONS_MAX", 2)
    peers = PeerWriters({}, SENDER)
    for route in (b"used", b"ended", b"new"):
        peers.on_level(route, FEATURE_LEVEL)
        assert peers.of(b"used") is WRITERS
    assert peers.of(b"ended") is not peers.of(b"new") is WRITERS


# --- frames that 0.9.0 has written ----------------------------------------------------------------

LINES = (Path(__file__).parents[1] / "golden/messages-0.9.0.txt").read_text().splitlines()
OF_0_9_0 = {name: bytes.fromhex(data) for name, data in map(str.split, LINES)}

LIMITED = m.Failed.because(1, m.FailedCode.RATE_LIMITED, "1.250000")
JOIN = m.JoinRequest(1, "ring", PEERS[0], "a:1", "north", 1, 512, 3)

BOTH_WAYS = {
    "write": m.Replicate(1, 2, 5000, ROWS[:1], [b"record"]),
    "repair": m.Replicate(1, 2, 56_332, ROWS[:1], [b"record"], m.REPAIR),
    "read": m.Fetch(1, 2, 5000, ROWS[:1], [7]),
    "read-for-repair": m.Fetch(1, 2, 56_332, ROWS, [], m.REPAIR),
    "rate-limited": LIMITED._replace(retry_after_us=1_250_000),
    "ask": m.JoinAnswer(1, m.JoinReason.ASK, "a:1", address="a:1"),
    "elected": m.JoinAnswer(1, m.JoinReason.ELECTED, "a:1", address="a:1"),
    "strict-read": m.GetDone(1, 2, 2, PEERS, [b"record"], []),
    "sloppy-read": m.GetDone(1, 2, 2, PEERS, [b"record"], [], sloppy=True),
    "read-of-hints": m.GetDone(1, 2, 2, PEERS, [b"record"], [], sloppy=True, has_owner=False),
    "remove": m.ChangeRequest(1, PEERS[0], 2),
    "leave-if-spare": m.ChangeRequest(1, PEERS[0], 1, m.Motive.IF_SPARE),
    "stay": m.ChangeRequest(1, PEERS[0], 0, m.Motive.STAY),
    "leave-again": m.ChangeRequest(1, PEERS[0], 1, m.Motive.AGAIN),
    "leave-since": m.ChangeRequest(1, PEERS[0], 1, since=7),
    "lease": LeaseRequest(1, 2, 3, 4),
    "partial-lease": PartialLeaseRequest(1, 2, 3, 4, PEERS),
    "settled": WritesSettled(1, ROWS, [2, 3]),
    "batch": m.AtomicBatch(1, 2, 3, ATOMIC_NAMES, [CALL]),
    "join-in-region": JOIN._replace(region="eu"),
    "plan-with-options": m.ManageRequest(1, 2, 3, m.Management.PLAN, ["a:1", "", "=z", "=5"]),
}

ONLY_READ = {
    "join": JOIN,
    "uses": Reads(1, [5, 9], [1, 1], [0, 0]),
    "plan": m.ManageRequest(1, 2, 3, m.Management.PLAN, ["a:1", "", "", ""]),
    "plan-in-region": m.ManageRequest(1, 2, 3, m.Management.PLAN, ["a:1", "=eu", "", ""]),
}


def items_of(data):
    return codec.decode(data[HEAD_BYTES:])


@pytest.mark.parametrize("name", BOTH_WAYS | ONLY_READ)
def test_a_frame_of_0_9_0_is_read_as_the_present_message(name):
    message = (BOTH_WAYS | ONLY_READ)[name]
    assert unpack(OF_0_9_0[name]) == unpack(pack(message)) == [message]


@pytest.mark.parametrize("name", BOTH_WAYS)
def test_the_old_form_is_what_0_9_0_writes_whatever_the_text(name):
    message = BOTH_WAYS[name]
    if hasattr(message, "detail"):
        message = message._replace(detail="any words")
    assert items_of(pack_old(message)) == items_of(OF_0_9_0[name])


def test_a_regional_write_reaches_0_9_0_as_a_relay():
    writers, write = PeerWriters({}, SENDER).of(PEERS[0]), BOTH_WAYS["write"]
    sent = [write, write._replace(purpose=m.Purpose.REGIONAL)]
    assert unpack(frame.encode_frame(frame.head(TAG, SENDER), sent, writers)) == [
        write,
        Relay(1, 2, 5000, SENDER, [], write.keys, write.records, is_regional=True),
    ]


@pytest.mark.parametrize("detail", ["", "nan", "-1.000000", "9" * 30 + ".000000"])
def test_a_wait_that_is_no_time_is_left_out(detail):
    [arrived] = unpack(pack_body([[12, 1, m.FailedCode.RATE_LIMITED, 0, 0, [], detail]]))
    assert arrived.retry_after_us == 0


@pytest.mark.parametrize(
    "item", [[95], [95, 1, 2], [95, 1, [2], [3], [4]], [15], [86, 1, 2, 3, 4, "5"]]
)
def test_a_malformed_old_form_is_refused(item):
    with pytest.raises(ValueError, match="malformed"):
        unpack(pack_body([item]))
