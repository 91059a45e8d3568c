"""Frames: the content of one ZeroMQ message, which carries several protocol messages to one peer.

Layout::

    version u8 = 1 | zero u8 | ring tag 8 bytes | sender 16 bytes | CBOR list of messages

The ring tag is the start of the ring's random id, or zeros while the sender does not know it. The
sender is the node id of a member, or zeros for a client. Both are checked before the messages are
decoded, so that a frame of another ring costs nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct

from dynamokv import limits
from dynamokv.types import NODE_ID_BYTES, ClusterId
from dynamokv.wire import codec
from dynamokv.wire.fast_codec import ACKNOWLEDGEMENTS, WRITERS, list_of, read
from dynamokv.wire.messages import Message

FRAME_VERSION = 1
TAG_BYTES = 8
NO_TAG = bytes(TAG_BYTES)
NO_SENDER = bytes(NODE_ID_BYTES)

_HEAD = Struct(">BB8s16s")
HEAD_BYTES = _HEAD.size
HEAD = slice(HEAD_BYTES)
_BODY = slice(HEAD_BYTES, None)

_ACKNOWLEDGEMENT = Struct(f">{HEAD_BYTES}x4sQ")
_ACKNOWLEDGEMENT_BYTES = _ACKNOWLEDGEMENT.size
"""A frame with a single acknowledgement, by far the most frequent one of an idle ring."""

_new = tuple.__new__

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
        if len(frame) == _ACKNOWLEDGEMENT_BYTES:
            start, id = _ACKNOWLEDGEMENT.unpack(frame)
            if start in ACKNOWLEDGEMENTS:
                return [_new(ACKNOWLEDGEMENTS[start], (id,))]
        body = self._decode(frame[_BODY])
        if type(body) is not list or len(body) > limits.MESSAGES_PER_FRAME_MAX:
            raise ValueError(
                f"the body of a frame must be a list of at most {limits.MESSAGES_PER_FRAME_MAX} "
                "messages"
            )
        return [*map(read, body)]
