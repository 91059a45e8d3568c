"""Messages of channels, and the records in which ``News`` carries what was published.

::

    record = 0x00                                      SUBSCRIBED: delivery begins here
           | 0x01                                      GAP: messages may be missing here
           | 0x02 | publisher u64 | number u64 | previous u64 | value

``publisher``, ``number`` and ``previous`` are those of the ``Publish``. The highest bit of
``previous`` is the flag ``ELSEWHERE``.

``News`` is the answer to a subscriber's long poll.
"""

from __future__ import annotations

import struct
from collections import OrderedDict
from typing import Annotated, Final

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Trait, message
from dynamokv.wire.fields import ONE, Duration, Name, Value

SUBSCRIBED: Final = b"\x00"
GAP: Final = b"\x01"

ELSEWHERE: Final = 1 << 63
"""A flag in a record's ``previous``. It says that the owner which delivers this message does not
remember the publisher's previous message. That previous message may therefore have gone through
another owner."""

NUMBERS_PER_SECOND: Final = 1_000_000
"""A message's number is the time of its publisher's monotonic clock, in microseconds. So two
numbers tell the time between their messages."""

CHANNELS_MAX: Final = 10_000
"""The most channels for which a publisher remembers the number of its last message. The channel
used least recently is forgotten."""

_MESSAGE: Final = 2
_HEAD: Final = struct.Struct(">BQQQ")


# A ``Publish`` is exempt from flow control, because it is answered at once, and must not be
# diverted: a channel has owners like a key, and its messages go to the first one that is reachable.
# ``HANDED_OVER``: a member that is closing refuses it, so that the sender tries another member.
@message(74, Trait.DATA_CALL | Trait.WRITE | Trait.HANDED_OVER | Trait.BY_NAMES)
class Publish(NamedTuple):
    """Pass a value to the subscribers of the one channel in ``names``. Answered by ``Published``.

    ``publisher`` identifies the application's handle that publishes. It is 0 until
    ``MessageNumbers`` has numbered the request. ``number`` rises with each message of that
    publisher, and ``previous`` is the number of its last message on this channel, or 0. By these
    fields, subscribers recognise repeated, late and missing messages.
    """

    id: int
    version: int
    budget_ms: Duration
    names: Annotated[list[Name], ONE]
    value: Value
    publisher: int
    number: int
    previous: int


@message(75, Trait.CALL_ANSWER)
class Published(NamedTuple):
    """An owner of the channel has queued the message for its subscribers."""

    id: int


class MessageNumbers:
    """Numbers the messages of one publisher, whose id is ``identity``. The application's handle
    keeps this object even if its member leaves the ring or joins again. If the publisher took a new
    identity then, subscribers could not notice that the last messages under the old identity were
    lost."""

    def __init__(self) -> None:
        self.identity = self._number = 0
        self._last: OrderedDict[bytes, int] = OrderedDict()

    def give(self, publish: Publish, now: float) -> Publish:
        """The request with the next number. ``identity`` has to be set."""
        name = publish.names[0]
        previous = self._last.pop(name, 0)
        self._last[name] = self._number = max(self._number + 1, int(now * NUMBERS_PER_SECOND))
        if len(self._last) > CHANNELS_MAX:
            self._last.popitem(last=False)
        id, version, budget_ms, names, value, *_ = publish
        return Publish(id, version, budget_ms, names, value, self.identity, self._number, previous)

    def take_back(self, publish: Publish) -> None:
        """Undo ``give`` for a message that was certainly not published. Subscribers then see no
        gap, unless a later message on the same channel has already been numbered."""
        name = publish.names[0]
        if publish.publisher == self.identity and self._last.get(name) == publish.number:
            self._last[name] = publish.previous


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
