"""What messages weigh, roughly: the bytes that they carry, and a little for the rest."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.merkle import messages as trees
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import MESSAGE_BYTES, chunks, message_bytes
from dynamokv.wire.messages import Message
from dynamokv.wire.messages.rounds import BusyRound, Horizons, Round, RoundStep
from dynamokv.wire.messages.votes import RingAccept, RingPromise

KEYS, VALUES = [b"k" * 10, b"k" * 20], [b"v" * 1000, b""]


@pytest.mark.parametrize(
    ("message", "carried"),
    [
        (m.Replicate(1, 1, 1, KEYS, VALUES), 1030),
        (m.Hint(1, 1, 1, b"n" * 16, KEYS, VALUES), 1030),
        (m.Fetched(1, VALUES), 1000),
        (m.PutRequest(1, 1, 1, 1, True, False, 0, KEYS, VALUES, []), 1030),
        (m.GetRequest(1, 1, 1, 1, False, KEYS), 30),
        (m.GetDone(1, 1, 1, [], VALUES, KEYS), 1030),
        (m.Fetch(1, 1, 1, KEYS, [1, 2]), 30),
        (m.Scanned(1, b"", KEYS, VALUES), 1030),
        (m.Replicated(1), 0),
        (m.StatusReply(1, b"d" * 2000), 2000),
        (trees.Branches(1, b"s" * 512), 512),
        (trees.CompareLeaves(1, 1, 1, [1], b"s" * 128), 128),
        (trees.Compared(1, b"", KEYS, []), 30),
        (trees.CompareKeys(1, 1, 1, [], 1, b"", b"", [1, 2], [3, 4]), 36),
        (Round(1, 1, RoundStep.CONFIRM, 1, [1, 2], [b"r" * 16] * 2), 32),
        (BusyRound(1, 1, RoundStep.CONFIRM, 1, [1, 2], [b"r" * 16] * 2, KEYS), 62),
        (trees.CompareRoots(1, 1, [1, 2], [b"r" * 16] * 2), 32),
        (RingAccept(1, b"b" * 24, b"v" * 6000), 6000),
        (RingPromise(1, b"b" * 24, b"b" * 24, b"v" * 6000), 6000),
        (Horizons(1, 1, [1, 2], [1, 1], [0, 0], [b"r" * 16, b""]), 52),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_message_weighs_what_it_carries_and_a_little(message: Message, carried: int) -> None:
    assert message_bytes(message) == MESSAGE_BYTES + carried


def test_messages_are_sent_in_parts_that_fit_into_a_frame() -> None:
    half = limits.FRAME_BYTES_TARGET // 2 - MESSAGE_BYTES
    large = [m.StatusReply(number, bytes(half)) for number in range(5)]
    assert [len(chunk) for chunk in chunks(large)] == [2, 2, 1]
    assert [it for chunk in chunks(large) for it in chunk] == large
    most = limits.MESSAGES_PER_FRAME_MAX - 1
    small = [m.Replicated(number) for number in range(most + 1)]
    assert [len(chunk) for chunk in chunks(small)] == [most, 1]
    alone = m.StatusReply(1, bytes(4 * half))
    assert [*chunks([alone])] == [[alone]]
    assert [*chunks([])] == []
