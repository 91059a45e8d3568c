"""Messages about members that stop (``hand_over`` and ``removals`` in ``protocol/membership``)."""

from __future__ import annotations

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import message
from dynamokv.wire.fields import MemberId


@message(96)
class StopNotice(NamedTuple):
    """The sender is about to stop. If ``for_good`` is set, it will not return with its disk. If
    ``is_urgent`` is set, too little of its grace period is left to keep up the number of copies. If
    ``is_guess`` is set, perhaps only a worker process ends, and the same host will run a member
    again in a moment."""

    for_good: bool
    is_urgent: bool
    is_guess: bool


@message(97)
class CopyProgress(NamedTuple):
    """Answers a ``StopNotice``, from a member that takes partitions over. ``steps`` is a counter
    that rises while its copying makes progress."""

    steps: int


@message(102)
class Absence(NamedTuple):
    """Tells a member that has just started for how long another ``member`` has been away."""

    member: MemberId
    away_ms: int


@message(143)
class HintsLeft(NamedTuple):
    """The sender leaves, owns nothing in this epoch, and still has ``hints`` hints to hand on."""

    epoch: int
    hints: int


@message(149)
class GivenUp(NamedTuple):
    """Follows an ``Absence``: ``others`` is the number of members that were away together with
    ``member``, and are not in the ring any more. They still count as missing when the receiver
    decides whether ``member`` can be removed without the loss of a write."""

    member: MemberId
    others: int


@message(166)
class QuorumThen(NamedTuple):
    """Follows an ``Absence``. ``holders`` is the size that a write quorum had when ``member`` went
    away. So each write that ``member`` has acknowledged was held by at least that many members."""

    member: MemberId
    holders: int
