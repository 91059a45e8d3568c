"""What is written and read without a detour is what the codec and the schema make of it."""

from __future__ import annotations

from random import Random
from typing import Any, Final

import pytest

from dynamokv import limits
from dynamokv.wire import atomic, codec, fast_codec
from dynamokv.wire import frame as frames
from dynamokv.wire import keys as row_keys
from dynamokv.wire import messages as m
from dynamokv.wire.implied_fields import PACK
from dynamokv.wire.messages import Message
from dynamokv.wire.schema import TAG_OF, check_message

KINDS: Final = (m.Replicate, m.Replicated, m.Fetch, m.Same, m.Stamp, m.GetDone)
ATOMIC_KINDS: Final = (atomic.Propose, atomic.ClaimAll, m.AtomicRequest, m.AtomicDone)
NUMBERS: Final = (0, 23, 24, 255, 256, 65_535, 65_536, (1 << 32) - 1, 1 << 32, (1 << 64) - 1)
LENGTHS: Final = (1, 19, 20, 250, 1_000, 65_535, 65_536, 70_000)


def packed(one: Message) -> list[Any]:
    return [TAG_OF[type(one)], *PACK.get(type(one), tuple)(one)]


def atomic_message(random: Random) -> Message:
    kind, numbers = random.choice(ATOMIC_KINDS), random.choices(NUMBERS, k=3)
    name = row_keys.atomic_name(b"bucket", random.randbytes(random.choice(LENGTHS[:5])))
    content = random.randbytes(random.choice((0, *LENGTHS)))
    flags = random.choices((False, True), k=2)
    budget_ms, ttl_ms = random.choices((0, 1, 5_000, limits.DURATION_MS_MAX), k=2)
    if kind is m.AtomicDone:
        return m.AtomicDone(numbers[0], flags[0], numbers[1], content, numbers[2])
    head = (*numbers[:2], budget_ms)
    if kind is atomic.Propose:
        return atomic.Propose(*head, random.randbytes(24), [row_keys.row_key(5, name)], [content])
    if kind is atomic.ClaimAll:
        return kind(*head, [random.randbytes(24)], [row_keys.row_key(5, name)], numbers[2:])
    options = (content, numbers[2], ttl_ms, flags[0], random.randbytes(16), flags[1])
    return m.AtomicRequest(*head, [name], random.choice(range(len(atomic.Action))), *options)


def message(random: Random) -> Message:
    """One of them, as they usually are or nearly so."""
    if random.random() < 0.3:
        return atomic_message(random)
    kind, id = random.choice(KINDS), random.choice((*NUMBERS, random.getrandbits(48)))
    if kind is m.Replicated or kind is m.Same:
        return kind(id)
    if kind is m.Stamp:
        return m.Stamp(id, random.choice(NUMBERS))
    if kind is m.GetDone:
        records = [random.randbytes(random.choice(LENGTHS)) for _ in range(random.choice((1, 2)))]
        seals = [random.randbytes(8) for _ in records[: random.choice((0, 2))]]
        replicas = [random.randbytes(16) for _ in range(random.choice((2, 30)))]
        return m.GetDone(id, *random.choices(NUMBERS, k=2), replicas, records, seals)
    count = random.choice((1, 1, 1, 1, 0, 2))
    names = [random.randbytes(random.choice(LENGTHS[:5])) for _ in range(count)]
    keys = [row_keys.row_key(5, row_keys.name_of(b"", name)) for name in names]
    epoch = random.choice(NUMBERS)
    budget_ms = random.choice((0, 5_000, limits.DURATION_MS_MAX))
    if kind is m.Replicate:
        found = [random.randbytes(random.choice(LENGTHS)) for _ in keys]
        return m.Replicate(id, epoch, budget_ms, keys, found)
    digests = [random.choice((0, random.getrandbits(64))) for _ in keys]
    return m.Fetch(id, epoch, budget_ms, keys, random.choice((digests, digests, [])))


@pytest.mark.parametrize("seed", range(20))
def test_frames_decode_as_those_of_the_codec(seed: int) -> None:
    random = Random(seed)
    messages = [message(random) for _ in range(random.choice((0, 1, 23, 24, 300)))]
    found = codec.decode(frames.encode_frame(b"", messages))
    assert codec.encode(found) == codec.encode([packed(one) for one in messages])


def test_an_atomic_message_without_its_key_is_left_to_the_codec():
    request = m.AtomicRequest(1, 1, 1, [], atomic.Action.READ, b"", 0, 0, False, b"", False)
    for one in (
        request,
        atomic.Propose(1, 1, 1, b"", [], []),
        atomic.ClaimAll(1, 1, 1, [], [], []),
    ):
        assert frames.encode_frame(b"", [one]) == codec.encode([packed(one)])


def outcome(fields, read=check_message):
    try:
        found = read(fields)
    except ValueError as error:
        return str(error)
    return type(found), found


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(20))
def test_what_is_read_is_what_the_schema_lets_pass(seed: int) -> None:
    random, read = Random(seed), 0
    strange: tuple[Any, ...] = (
        -1,
        1 << 64,
        True,
        None,
        b"",
        b"\xff\xff\x00identity",
        [],
        [b""],
        [0],
        [True],
        2,
        5,
    )
    for _ in range(400):
        one = message(random)
        fields: Any = packed(one)
        if random.random() < 0.5:
            fields[random.randrange(len(fields))] = random.choice(strange)
        if random.random() < 0.1:
            fields = random.choice(
                (fields[:-1], [*fields, 0], tuple(fields), 7, b"\2\5", {0: 2}, [])
            )
        found = outcome(fields, fast_codec.read)
        assert found == outcome(fields)
        read += type(found) is tuple
    assert read > 100


@pytest.mark.parametrize("seed", range(12))
def test_each_field_of_an_atomic_message_is_checked(seed):
    one = atomic_message(Random(seed))
    fields = packed(one)
    assert fast_codec.read(fields) == one
    numbers = (-1, 0, len(atomic.Action), limits.DURATION_MS_MAX + 1, 1 << 64, True, 1.0)
    blobs = (b"", "", bytes(limits.VALUE_BYTES_MAX + 1), bytes(limits.VALUE_BYTES_MAX + 2))
    for at, field in enumerate(fields):
        for other in (*numbers, *blobs, None, [], [b""], [0], [b"\0\5\1\0key"], field * 2):
            changed = [*fields[:at], other, *fields[at + 1 :]]
            assert outcome(changed, fast_codec.read) == outcome(changed)


def test_messages_of_concurrent_calls_raise_no_exception_on_their_way(monkeypatch):
    """For each one, its receiver looked up the handlers of all signals."""
    monkeypatch.setattr(fast_codec, "raise_interrupt", lambda error: pytest.fail(repr(error)))
    keys = [row_keys.row_key(0, row_keys.atomic_name(b"", key)) for key in (b"a", b"b")]
    messages = [
        m.Fetch(1, 1, 1000, keys, [1, 2], m.CALL),
        m.Replicate(2, 1, 1000, keys, [b"1", b"2"], m.CALL),
        atomic.ClaimAll(3, 1, 1000, [bytes(atomic.TERM_BYTES)] * 2, keys, [1, 2]),
    ]
    frame = frames.encode_frame(frames.head(frames.NO_TAG, frames.NO_SENDER), messages)
    assert frames.FrameReader().messages(frame) == messages
