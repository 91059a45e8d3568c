"""A frame that is read without a decoder gives what the codec and the schema make of it."""

from random import Random

import pytest

from dynamokv.wire import atomic, codec
from dynamokv.wire import frame as frames
from dynamokv.wire import messages as m
from dynamokv.wire.fast_codec import CONTENT_BYTES_MAX, encode_stamp
from dynamokv.wire.keys import atomic_name, row_key
from dynamokv.wire.schema import check_message
from dynamokv.wire.single_frames import WITH_STAMP, read_single, read_stamp
from tests.wire.test_fast_codec import message

HEAD = frames.head(frames.NO_TAG, frames.NO_SENDER)
STAMP = m.Stamp(7, 8)
NAME = atomic_name(b"bucket", b"key")
KEY, TERM = row_key(5, NAME), bytes(atomic.TERM_BYTES)
REQUEST = m.AtomicRequest(1, 2, 3, [NAME], 1, b"value", 4, 5, True, bytes(16), False)
DONE = m.AtomicDone(1, True, 2, b"value", 3)
USUAL = (
    *(m.Replicated(1), m.Same(1), REQUEST, DONE),
    *(m.Replicate(1, 2, 3, [KEY], [b"record"]), m.Fetch(1, 2, 3, [KEY], [4])),
    *(atomic.Propose(1, 2, 3, TERM, [KEY], [b"a"]), atomic.ClaimAll(1, 2, 3, [TERM], [KEY], [4])),
)


def frame_of(*messages):
    return frames.encode_timed(HEAD, [*messages], lambda: encode_stamp(*STAMP))


def read(frame):
    """``read_single``, checked against the schema."""
    if (found := read_single(frame)) is not None:
        stamps = [m.Stamp(*read_stamp(frame))] if frame[len(HEAD)] == WITH_STAMP else []
        expected = map(check_message, codec.decode(frame[len(HEAD) :]))
        assert repr([*stamps, found]) == repr([*expected])
    return found


@pytest.mark.parametrize("frame", [*map(frame_of, USUAL), frames.encode_single(HEAD, REQUEST)])
def test_each_byte_of_a_usual_frame_is_checked(frame):
    assert read(frame) in USUAL
    for at in range(len(HEAD), len(frame)):
        assert read(frame[:at]) is read(frame + frame[at:]) is None
        for byte in (0, 4, 0xFF, *(frame[at] ^ 1 << bit for bit in range(8))):
            read(frame[:at] + bytes((byte,)) + frame[at + 1 :])


def test_any_message_is_read_as_it_was_sent_or_left_to_the_schema():
    random = Random(0)
    sent = [message(random) for _ in range(1000)]
    assert sum(read(frame_of(one)) == one for one in sent) > 300


@pytest.mark.parametrize("one", [REQUEST, DONE])
def test_a_content_has_its_limit(one):
    assert read_single(frame_of(one._replace(content=bytes(CONTENT_BYTES_MAX))))
    assert not read_single(frame_of(one._replace(content=bytes(CONTENT_BYTES_MAX + 1))))


def test_several_messages_share_a_stamp_if_any_has_a_budget():
    reader = frames.FrameReader()
    assert reader.messages(frame_of(DONE, REQUEST)) == [STAMP, DONE, REQUEST]
    assert reader.messages(frame_of(DONE, DONE)) == [DONE, DONE]
    assert read(frame_of(DONE, DONE)) is None
