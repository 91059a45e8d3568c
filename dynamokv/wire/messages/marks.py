"""Messages that detect a member's start from an old copy of its disk
(``protocol/repair/recovery/stale_disk.py``).

A member keeps a rising counter for each peer in its store, the *mark*, and tells the peer. If the
peer later remembers a higher mark than the store has, the store has lost writes.

Rules: those of ``wire.messages``. They are sent only to members with ``Feature.MARKS``.
"""

from __future__ import annotations

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import message


@message(84)
class Mark(NamedTuple):
    """The sender's store holds this mark for the receiver; 0 only asks. Answered by ``Marked``.
    ``run`` tells the sender's runs apart."""

    run: int
    mark: int
    in_doubt: bool


@message(85)
class Marked(NamedTuple):
    """The highest mark that the sender has ever had from the receiver, and the sender's epoch."""

    run: int
    mark: int
    epoch: int
