"""Messages that detect a member's start from an old copy of its disk
(``protocol/repair/recovery/stale_disk.py``).

A member keeps a rising counter for each peer in its store, the *mark*, and tells the peer. If the
peer later remembers a higher mark than the store has, the store has lost writes.
"""

from __future__ import annotations

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import message


@message(84)
class Mark(NamedTuple):
    """The sender has durably stored this mark for the receiver. The mark 0 only asks which one the
    receiver remembers. Answered by ``Marked``.

    Attributes:
        run: identifies the sender's process, and changes at each restart.
        in_doubt: the sender's copy may have lost writes, and counts in no quorum.
    """

    run: int
    mark: int
    in_doubt: bool


@message(85)
class Marked(NamedTuple):
    """Answers a ``Mark``, whose ``run`` it repeats. ``mark`` is the highest mark that the sender of
    this answer has ever got from its receiver; 0 if the receiver is not a member. ``epoch`` is that
    of the sender's topology."""

    run: int
    mark: int
    epoch: int
