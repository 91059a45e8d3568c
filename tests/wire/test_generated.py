"""What the generated code writes and reads is what cbor2 and the checks make of it."""

from __future__ import annotations

import signal
import subprocess
import sys
import tracemalloc
from random import Random
from typing import Annotated, Any, Final

import pytest

import dynamokv
from dynamokv import limits
from dynamokv.records import keys as row_keys
from dynamokv.util import interrupts
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import codec, declaration, generated, previous_release
from dynamokv.wire import frame as frames
from dynamokv.wire import messages as m
from dynamokv.wire.declaration import Bounds, Parallel, fields_of
from dynamokv.wire.message_size import MESSAGE_BYTES, message_bytes
from dynamokv.wire.messages import Message, atomic
from dynamokv.wire.schema import TAG_OF
from tests.wire.samples import HEAD_BYTES, MESSAGES, ROWS, pack, pack_body, unpack

KINDS: Final = (m.Replicate, m.Replicated, m.Fetch, m.DigestMatch, m.Stamp, m.GetDone)
ATOMIC_KINDS: Final = (atomic.Accept, atomic.PrepareAll, m.AtomicRequest, m.AtomicDone)
NUMBERS: Final = (0, 23, 24, 255, 256, 65_535, 65_536, (1 << 32) - 1, 1 << 32, (1 << 64) - 1)
LENGTHS: Final = (1, 19, 20, 250, 1_000, 65_535, 65_536, 70_000)


def packed(one: Message) -> list[Any]:
    return [TAG_OF[type(one)], *one]


def atomic_message(random: Random) -> Message:
    kind, numbers = random.choice(ATOMIC_KINDS), random.choices(NUMBERS, k=3)
    name = row_keys.atomic_name(b"bucket", random.randbytes(random.choice(LENGTHS[:5])))
    content = random.randbytes(random.choice((0, *LENGTHS)))
    flags = random.choices((False, True), k=2)
    budget_ms, ttl_ms = random.choices((0, 1, 5_000, limits.DURATION_MS_MAX), k=2)
    if kind is m.AtomicDone:
        return m.AtomicDone(numbers[0], flags[0], numbers[1], content, numbers[2])
    head = (*numbers[:2], budget_ms)
    if kind is atomic.Accept:
        return atomic.Accept(*head, random.randbytes(24), [row_keys.row_key(5, name)], [content])
    if kind is atomic.PrepareAll:
        return kind(*head, [random.randbytes(24)], [row_keys.row_key(5, name)], numbers[2:])
    options = (content, numbers[2], ttl_ms, flags[0], random.randbytes(16), flags[1])
    return m.AtomicRequest(*head, [name], random.choice(range(len(atomic.Action))), *options)


def message(random: Random) -> Message:
    """One of them, as they usually are or nearly so."""
    if random.random() < 0.3:
        return atomic_message(random)
    kind, id = random.choice(KINDS), random.choice((*NUMBERS, random.getrandbits(48)))
    if kind is m.Replicated or kind is m.DigestMatch:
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
        return m.Replicate(id, epoch, budget_ms, keys, found, random.choice([*m.Purpose]))
    digests = [random.choice((0, random.getrandbits(64))) for _ in keys]
    return m.Fetch(id, epoch, budget_ms, keys, random.choice((digests, digests, [])))


@pytest.mark.parametrize("seed", range(20))
def test_frames_decode_as_those_of_the_codec(seed: int) -> None:
    random = Random(seed)
    messages = [message(random) for _ in range(random.choice((0, 1, 23, 24, 300)))]
    found = codec.decode(frames.encode_frame(b"", messages))
    assert codec.encode(found) == codec.encode([packed(one) for one in messages])


@pytest.mark.parametrize(
    "one",
    [
        m.AtomicRequest(1, 1, 1, [], atomic.Action.READ, b"", 0, 0, False, bytes(16), False),
        atomic.Nack(1, b"short ballot"),
        m.DigestMatch(-1),
    ],
)
def test_a_malformed_message_is_sent_as_it_is_and_refused(one):
    assert frames.encode_frame(b"", [one]) == codec.encode([packed(one)])
    with pytest.raises(ValueError, match=type(one).__name__):
        unpack(pack(one))


def outcome(read, frame):
    try:
        return repr(read(frame))
    except ValueError:
        return "refused"


def by_cbor2(frame):
    body = codec.decode(frame[HEAD_BYTES:])
    return generated.check_all(body if type(body) is list else [None], previous_release.OLD_CHECKS)


def with_one_item(one):
    """The message, with only the first item of each list."""
    return one._make(it[:1] if type(it) is list else it for it in one)


FIXED = [
    with_one_item(one)
    for one in MESSAGES
    if one and {str, Any}.isdisjoint(it.type for it in fields_of(type(one)))
]


def test_messages_in_the_fixed_form_are_read_without_cbor2(monkeypatch):
    monkeypatch.setattr(codec.Decoder, "decode", lambda *_: pytest.fail("it was called"))
    assert len(FIXED) > 100
    for one in FIXED:
        sent = [m.Stamp(1, 2), one, m.DigestMatch(3)]
        assert frames.FrameReader().messages(pack(*sent)) == sent


@pytest.mark.sampled
@pytest.mark.unmeasured
@pytest.mark.parametrize("one", FIXED, ids=lambda one: type(one).__name__)
def test_each_byte_of_the_fixed_form_is_checked_as_by_cbor2(one):
    frame = pack(one)
    for at in range(HEAD_BYTES, min(len(frame), 160)):
        assert outcome(unpack, frame[:at]) == outcome(unpack, frame + frame[at:]) == "refused"
        for byte in (0xFF, frame[at] ^ 1, frame[at] ^ 0x40):
            changed = frame[:at] + bytes((byte,)) + frame[at + 1 :]
            assert outcome(unpack, changed) == outcome(by_cbor2, changed)


@pytest.mark.parametrize("seed", range(5))
def test_any_mix_of_forms_is_read_as_by_cbor2(seed):
    random = Random(seed)
    for _ in range(40):
        frame = pack(*(message(random) for _ in range(random.randint(1, 4))))
        assert unpack(frame) == by_cbor2(frame)


def test_a_content_has_its_limit_in_the_fixed_form():
    done = m.AtomicDone(1, True, 2, bytes(limits.INTENT_BYTES_MAX), 3)
    assert unpack(pack(done)) == [done]
    with pytest.raises(ValueError, match=rf"AtomicDone.content .* to {len(done.content)}"):
        unpack(pack(done._replace(content=done.content + b"x")))


def test_messages_share_a_stamp_if_any_has_a_budget():
    head, done, fetch = pack()[:HEAD_BYTES], m.DigestMatch(1), m.Fetch(1, 2, 3, ROWS, [])
    assert unpack(frames.encode_single(head, fetch)) == [fetch]
    for sent in ([done], [done, done], [fetch], [done, fetch]):
        stamps = [m.Stamp(7, 8)] if fetch in sent else []
        assert unpack(frames.encode_timed(head, sent, 7, lambda: 0.008)) == [*stamps, *sent]


def peak_bytes(call, *arguments):
    call(*arguments)
    tracemalloc.start()
    try:
        call(*arguments)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def test_a_large_record_is_copied_once():
    record = bytes(limits.VALUE_BYTES_MAX)
    write = m.Replicate(1, 2, 3, ROWS[:1], [record])
    assert peak_bytes(unpack, pack(write)) < 1.1 * len(record)
    for one in (write, m.GetDone(1, 2, 2, [bytes(16)] * 2, [record], [])):
        assert any(part is record for part in generated.WRITERS[type(one)](one))
        assert unpack(pack(one)) == [one]


def test_messages_of_concurrent_calls_raise_no_exception_on_their_way(monkeypatch):
    """For each one, its sender looked up the handlers of all signals."""
    monkeypatch.setattr(interrupts, "_frames", lambda error: pytest.fail(repr(error)))
    keys = [row_keys.row_key(0, row_keys.atomic_name(b"", key)) for key in (b"a", b"b")]
    messages = [
        m.Fetch(1, 1, 1000, keys, [1, 2], m.CALL),
        m.Replicate(2, 1, 1000, keys, [b"1", b"2"], m.CALL),
        atomic.PrepareAll(3, 1, 1000, [bytes(atomic.BALLOT_BYTES)] * 2, keys, [1, 2]),
    ]
    assert unpack(pack(*messages)) == messages


def test_a_writer_swallows_no_interrupt():
    class Interrupted(list):
        def __len__(self):
            signal.raise_signal(signal.SIGUSR1)
            return 0

    def handler(number, frame):
        raise TypeError("from the handler")

    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(TypeError, match="from the handler"):
            pack(m.Fetched(1, Interrupted()))
    finally:
        signal.signal(signal.SIGUSR1, before)


class Novel(NamedTuple):
    flag: bool
    names: list[Annotated[bytes, Bounds(most=4, test=bytes.islower)]]
    counts: Parallel[list[int]]
    appended: int = 7


def test_a_declaration_is_all_that_a_new_message_needs(monkeypatch):
    monkeypatch.setitem(TAG_OF, Novel, 200)
    monkeypatch.setitem(generated.WRITERS, Novel, generated._make_writer(Novel))
    monkeypatch.setitem(generated.CHECKS, 200, generated._make_check(Novel))
    monkeypatch.setitem(generated.READERS, b"\x85\x18\xc8", generated._make_reader(Novel))
    sent = [Novel(True, [b"one"], [1]), Novel(False, [b"one", b"four"], [1, 2], 3)]
    assert unpack(pack(*sent)) == sent
    assert unpack(pack_body([[200, True, [], []]])) == [Novel(True, [], [], 7)]
    assert message_bytes(sent[1]) == MESSAGE_BYTES + 7
    with pytest.raises(ValueError, match=r"Novel.names .* to 4.* islower"):
        unpack(pack(Novel(True, [b"One"], [1])))
    with pytest.raises(ValueError, match=r"Novel.counts .* names"):
        unpack(pack(Novel(True, [b"one"], [])))


@pytest.mark.slow
def test_each_message_gets_its_functions():
    """The tables make them only at their first call, in whichever test that is."""
    for one in MESSAGES:
        written = b"".join(generated._make_writer(type(one))(one))
        assert generated._make_check(type(one))(codec.decode(written)) == one
        read = []
        end = generated._make_reader(type(one))(written, 0, read)
        assert (end, read) in ((None, []), (len(written), [one]))


def test_a_tag_is_declared_once():
    with pytest.raises(AssertionError, match="tag 5"):
        declaration.message(5)(Novel)


@pytest.mark.slow
def test_the_schema_imports_every_declaration():
    script = "from dynamokv.wire.schema import TAG_OF; print(len(TAG_OF))"
    # Without the package's ``__init__``, whose imports could hide a missing one.
    bare = "import sys, types; p = sys.modules['dynamokv'] = types.ModuleType('dynamokv')"
    command = [sys.executable, "-c", f"{bare}; p.__path__ = {[*dynamokv.__path__]}; {script}"]
    assert int(subprocess.run(command, capture_output=True, check=True).stdout) == len(MESSAGES)
