"""Frames: the content of one ZeroMQ message, which carries several protocol messages to one peer.

Layout::

    version u8 = 1 | zero u8 | ring tag 8 bytes | sender 16 bytes | CBOR list of messages

The ring tag is the start of the ring's random id, or zeros while the sender does not know it. The
sender is the node id of a member, or zeros for a client. Both are checked before the messages are
decoded, so that a frame of another ring costs nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from struct import Struct

from dynamokv import limits
from dynamokv.types import NODE_ID_BYTES, ClusterId
from dynamokv.wire import codec
from dynamokv.wire.generated import KEY_BYTES, READERS, WRITERS, check_all, list_of, read_nothing
from dynamokv.wire.messages import Message, Stamp
from dynamokv.wire.schema import Trait, having

FRAME_VERSION = 1
TAG_BYTES = 8
NO_TAG = bytes(TAG_BYTES)
NO_SENDER = bytes(NODE_ID_BYTES)

_HEAD = Struct(">BB8s16s")
HEAD_BYTES = _HEAD.size
HEAD = slice(HEAD_BYTES)
_BODY = slice(HEAD_BYTES, None)
_FIRST = HEAD_BYTES + 1
_COUNT = slice(HEAD_BYTES, _FIRST)

_COUNTDOWNS = {list_of(count): range(count, 0, -1) for count in range(1, 24)}
"""By the head of a list, if that is one byte: how many messages are left before each one."""

_reader_of = READERS.get

_TIMED = having(Trait.TIMED)

_VERSION = bytes((FRAME_VERSION, 0))
_TAG_END = len(_VERSION) + TAG_BYTES


def tag_of(cluster_id: ClusterId) -> bytes:
    return cluster_id[:TAG_BYTES]


def head(tag: bytes, sender: bytes) -> bytes:
    """The fixed first bytes of all frames from this sender."""
    return _HEAD.pack(FRAME_VERSION, 0, tag, sender)


def encode_frame(frame_head: bytes, messages: Sequence[Message]) -> bytes:
    parts = [frame_head, list_of(len(messages))]
    for message in messages:
        parts += WRITERS[type(message)](message)
    return b"".join(parts)


def encode_single(frame_head: bytes, message: Message) -> bytes:
    """``encode_frame`` for one message."""
    return b"".join((frame_head, b"\x81", *WRITERS[type(message)](message)))


def encode_timed(
    frame_head: bytes, messages: list[Message], life: int, now: Callable[[], float]
) -> bytes:
    """``encode_frame``. If a message has a time budget, a ``Stamp`` comes first. It has the
    sender's ``life``, and says when the frame was sent (``protocol.overload.queue_delay``)."""
    if len(messages) == 1:
        [message] = messages
        if (kind := type(message)) in _TIMED:
            stamp = WRITERS[Stamp]((life, int(now() * 1000)))
            return b"".join((frame_head, b"\x82", *stamp, *WRITERS[kind](message)))
        return b"".join((frame_head, b"\x81", *WRITERS[kind](message)))
    is_timed = not _TIMED.isdisjoint(map(type, messages))
    return encode_frame(
        frame_head,
        [Stamp(life=life, sent_ms=int(now() * 1000)), *messages] if is_timed else messages,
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
        at = _FIRST
        for left in _COUNTDOWNS.get(frame[_COUNT], ()):
            end = _reader_of(frame[at : at + KEY_BYTES], read_nothing)(frame, at, messages)
            if not end:
                # This message is not in the fixed form, so cbor2 reads it and those behind it.
                rest = b"".join((list_of(left), memoryview(frame)[at:]))
                return messages + check_all(self._decode(rest))
            at = end
        if messages and at == len(frame):
            return messages
        body = self._decode(frame[_BODY])
        if type(body) is not list or len(body) > limits.MESSAGES_PER_FRAME_MAX:
            raise ValueError(
                f"the body of a frame must be a list of at most {limits.MESSAGES_PER_FRAME_MAX} "
                "messages"
            )
        return check_all(body)
