"""Messages of channels, and the records in which ``News`` carries what was published.

::

    record = 0x00                                      the subscription stands from here on
           | 0x01                                      messages may be missing here
           | 0x02 | publisher u64 | number u64 | previous u64 | value

Rules: those of ``wire.polls``.
"""

from __future__ import annotations

import struct
from typing import Final, TypeAlias

from dynamokv.classes import NamedTuple

SUBSCRIBED: Final = b"\x00"
GAP: Final = b"\x01"

_MESSAGE: Final = 2
_HEAD: Final = struct.Struct(">BQQQ")


class Publish(NamedTuple):
    """Pass a value to the subscribers of the one channel in ``names``. Answered by ``Published``.

    ``publisher`` identifies a process, and is 0 until that process has numbered the request.
    ``number`` rises with each of its messages, and ``previous`` is the number of its last one on
    this channel, or 0. By these, subscribers recognise repeated, late and missing messages.
    """

    id: int
    epoch: int
    budget_ms: int
    names: list[bytes]
    value: bytes
    publisher: int
    number: int
    previous: int


class Published(NamedTuple):
    """An owner of the channel has queued the message for its subscribers."""

    id: int


ChannelMessage: TypeAlias = Publish | Published


def encode_message(publish: Publish) -> bytes:
    """The record of a published message."""
    return _HEAD.pack(_MESSAGE, publish.publisher, publish.number, publish.previous) + publish.value


def is_message(record: bytes) -> bool:
    """Whether these bytes are the record of a published message."""
    return len(record) >= _HEAD.size and record[0] == _MESSAGE


def decode_message(record: bytes) -> tuple[int, int, int, bytes]:
    """Publisher, number, previous number and value of a record that ``is_message``."""
    _, publisher, number, previous = _HEAD.unpack_from(record)
    return publisher, number, previous, record[_HEAD.size :]
