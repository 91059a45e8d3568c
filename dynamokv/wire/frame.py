"""Frames: the content of one ZeroMQ message, which carries several protocol messages to one peer.

Layout::

    version u8 = 1 | zero u8 | ring tag 8 bytes | sender 16 bytes | CBOR list of messages

The ring tag is the start of the ring's random id, or zeros while the sender does not know it. The
sender is the node id of a member, or zeros for a client. Both are checked before the messages are
decoded, so that a frame of another ring costs nothing.

Nearly all messages have a *fixed form*: CBOR whose numbers and lengths have their full width. A
generated reader for each type decodes that quickly. The library cbor2 decodes all other forms, and
``check_all`` then validates them. ``OLD_CHECKS`` lets it accept the previous release's forms too.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from struct import Struct

from dynamokv import limits
from dynamokv.types import NODE_ID_BYTES, ClusterId
from dynamokv.wire import codec
from dynamokv.wire.generated import (
    KEY_BYTES,
    READERS,
    WRITERS,
    Writers,
    check_all,
    list_of,
    read_nothing,
)
from dynamokv.wire.messages import Message, Stamp
from dynamokv.wire.previous_release import OLD_CHECKS
from dynamokv.wire.schema import Trait, having

FRAME_VERSION = 1
TAG_BYTES = 8
NO_TAG = bytes(TAG_BYTES)
NO_SENDER = bytes(NODE_ID_BYTES)

_HEAD = Struct(">BB8s16s")
HEAD_BYTES = _HEAD.size
HEAD = slice(HEAD_BYTES)
_BODY = slice(HEAD_BYTES, None)
# The CBOR head of a list with fewer than 24 items is one byte: 0x80 plus their number.
_FIRST_MESSAGE = HEAD_BYTES + 1
_LIST_HEAD = slice(HEAD_BYTES, _FIRST_MESSAGE)
_COUNTDOWNS = {list_of(count): range(count, 0, -1) for count in range(1, 24)}
"""Maps the one-byte head of a list to a countdown of its messages: 3, 2, 1 for a list of three."""

_reader_of = READERS.get

_TIMED = having(Trait.TIMED)

_VERSION = bytes((FRAME_VERSION, 0))
_TAG_END = len(_VERSION) + TAG_BYTES


def tag_of(cluster_id: ClusterId) -> bytes:
    return cluster_id[:TAG_BYTES]


def head(tag: bytes, sender: bytes) -> bytes:
    """The fixed first bytes of all frames from this sender."""
    return _HEAD.pack(FRAME_VERSION, 0, tag, sender)


def encode_frame(
    frame_head: bytes, messages: Sequence[Message], writers: Writers = WRITERS
) -> bytes:
    """A frame of these messages. ``writers`` are the functions that encode each type of message in
    the form that the receiver's release understands."""
    parts = [frame_head, list_of(len(messages))]
    for message in messages:
        parts += writers[type(message)](message)
    return b"".join(parts)


def encode_single(frame_head: bytes, message: Message, writers: Writers = WRITERS) -> bytes:
    """``encode_frame`` for one message."""
    # 0x81 is the CBOR head of a list of one item, and 0x82 below that of a list of two.
    return b"".join((frame_head, b"\x81", *writers[type(message)](message)))


def encode_timed(
    frame_head: bytes,
    messages: list[Message],
    run_id: int,
    now: Callable[[], float],
    writers: Writers = WRITERS,
) -> bytes:
    """``encode_frame``. If a message has a time budget, a ``Stamp`` comes first. It has the
    id of the sender's run (``run_id``) and the present time, so that the receiver can tell how long
    the frame has waited in queues."""
    if len(messages) == 1:
        [message] = messages
        if (kind := type(message)) in _TIMED:
            stamp = WRITERS[Stamp]((run_id, int(now() * 1000)))
            return b"".join((frame_head, b"\x82", *stamp, *writers[kind](message)))
        return b"".join((frame_head, b"\x81", *writers[kind](message)))
    is_timed = not _TIMED.isdisjoint(map(type, messages))
    return encode_frame(
        frame_head,
        [Stamp(run_id=run_id, sent_ms=int(now() * 1000)), *messages] if is_timed else messages,
        writers,
    )


def read_head(frame: bytes) -> tuple[bytes, bytes]:
    """The ring tag and the sender of a frame.

    Raises:
        ValueError: not a frame of this version.
    """
    if len(frame) <= HEAD_BYTES:
        raise ValueError(
            f"the received frame is too short to hold a header and a message: {len(frame)} bytes"
        )
    if frame[:2] != _VERSION:
        raise ValueError(
            f"the received frame has protocol version {frame[0]}, but this release supports "
            f"{FRAME_VERSION}"
        )
    return frame[2:_TAG_END], frame[_TAG_END:HEAD_BYTES]


class FrameReader:
    """Decodes the messages of frames. Not thread-safe: each event loop has its own."""

    def __init__(self) -> None:
        self._decode = codec.Decoder().decode

    def messages(self, frame: bytes) -> list[Message]:
        """The messages of a frame whose head has been checked.

        Raises:
            ValueError: at least one message is malformed; then the whole frame is refused.
        """
        messages: list[Message] = []
        at = _FIRST_MESSAGE
        for left in _COUNTDOWNS.get(frame[_LIST_HEAD], ()):
            # The first ``KEY_BYTES`` of a message select the reader of its type. The reader appends
            # the message to ``messages``, and returns the offset of its end. It returns ``None`` if
            # it cannot read the message.
            read = _reader_of(frame[at : at + KEY_BYTES], read_nothing)
            end = read(frame, at, messages)
            if not end:
                # This message is not in the fixed form, so cbor2 reads it and those behind it.
                rest = b"".join((list_of(left), memoryview(frame)[at:]))
                return messages + check_all(self._decode(rest), OLD_CHECKS)
            at = end
        if messages and at == len(frame):
            return messages
        # The list is long, or the frame is malformed.
        body = self._decode(frame[_BODY])
        if type(body) is not list or len(body) > limits.MESSAGES_PER_FRAME_MAX:
            raise ValueError(
                f"the body of a frame must be a list of at most {limits.MESSAGES_PER_FRAME_MAX} "
                "messages"
            )
        return check_all(body, OLD_CHECKS)
