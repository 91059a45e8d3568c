"""Fields that travel inside others arrive, in the form that earlier releases read and write."""

import pytest

from dynamokv import limits
from dynamokv.wire import messages as m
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
    return [
        m.Refused(1, m.RefusedReason.STORAGE, text, no_room),
        m.Failed(1, m.FailedCode.OVERLOADED, 0, 0, [], text, no_room),
        m.Failed(1, m.FailedCode.INDETERMINATE, 2, 1, [text], "", no_room),
    ]


@pytest.mark.parametrize("text", ["", "reworded", "the disk refused", "x" * limits.TEXT_BYTES_MAX])
def test_a_lack_of_room_arrives_whatever_the_text(text):
    arrived = unpack(pack(*refusals(text, True)))
    assert [it.no_room for it in arrived] == [True] * 3
    assert " is full (" in arrived[1].detail


@pytest.mark.parametrize(("text", "no_room"), [(FULL, True), ("the queue is full", False)])
def test_the_texts_of_earlier_releases_keep_their_words_and_their_meaning(text, no_room):
    for message in refusals(text, no_room):
        assert fields_of(message)[1:] == list(message[:-1])
        assert unpack(pack(message)) == [message]
