"""Message sizes, estimated: the bytes that a message carries, plus a constant for the rest.

The estimate serves limits and the splitting of frames, so it is fast rather than exact. What
counts follows from the types of a message's fields (``declaration.Bounds``).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from dynamokv import limits
from dynamokv.wire.declaration import WireField, fields_of
from dynamokv.wire.messages import Message

MESSAGE_BYTES: Final = 64
"""Estimated bytes of a message without its lists."""

LONG_BYTES: Final = 9
"""Bytes of an encoded 64-bit number."""


class _DataFields(dict[type[Any], list[tuple[int, int]]]):
    """For each type of message, the positions of the fields that count, each with the bytes of one
    item. A field counts if its ``is_data`` says so, and by default if it holds byte strings.

    =======================  ==================================
    field                    bytes of one item
    =======================  ==================================
    a list of numbers        ``LONG_BYTES``
    a list of byte strings   0, because each has to be measured
    one byte string          1
    =======================  ==================================
    """

    def __missing__(self, cls: type[Any]) -> list[tuple[int, int]]:
        found = self[cls] = [
            (at, _item_bytes(field)) for at, field in enumerate(fields_of(cls)) if _counts(field)
        ]
        return found


def _counts(field: WireField) -> bool:
    is_data = field.limits.is_data
    return field.type is bytes if is_data is None else is_data


def _item_bytes(field: WireField) -> int:
    if field.type is int:
        return LONG_BYTES
    return 0 if field.of_list else 1


_DATA: Final = _DataFields()


def message_bytes(message: Message) -> int:
    """The estimated size of a message, without encoding it."""
    size = MESSAGE_BYTES
    for at, item_bytes in _DATA[type(message)]:
        size += item_bytes * len(message[at]) if item_bytes else sum(map(len, message[at]))
    return size


def chunks(messages: Iterable[Message]) -> Iterator[list[Message]]:
    """The messages in parts that each fit into a frame of the usual size, and leave room for
    one more message: the frame's ``Stamp``."""
    chunk: list[Message] = []
    size = 0
    for message in messages:
        message_size = message_bytes(message)
        full = size + message_size > limits.FRAME_BYTES_TARGET
        if chunk and (full or len(chunk) == limits.MESSAGES_PER_FRAME_MAX - 1):
            yield chunk
            chunk = []
            size = 0
        chunk.append(message)
        size += message_size
    if chunk:
        yield chunk
