"""Messages by which voters choose the next topology record, see ``membership/agreeing/paxos.py``.

A *ballot* is the number of an attempt. It consists of a counter of 8 bytes and the proposer's node
id, so ballots are ordered as bytes. ``NO_BALLOT`` is below all others. Ballots belong to one epoch.

This is single-decree Paxos, once for each epoch. A ``value`` is an encoded topology record. An
answer repeats the ``epoch`` and the ``ballot`` of its request, except for ``Superseded``.
"""

from __future__ import annotations

from typing import Final

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Trait, message
from dynamokv.wire.fields import Label

NO_BALLOT: Final = b""


@message(48, Trait.NEEDS_STORED_TOPOLOGY)
class RingPrepare(NamedTuple):
    """Phase 1: asks for a promise to refuse all lower ballots."""

    epoch: int
    ballot: Label


@message(49, Trait.NEEDS_STORED_TOPOLOGY)
class RingAccept(NamedTuple):
    """Phase 2: asks a voter to accept a value."""

    epoch: int
    ballot: Label
    value: bytes


@message(50)
class RingPromise(NamedTuple):
    """Answers ``RingPrepare``. ``value`` is the value that this voter accepted last, and
    ``accepted`` is the ballot under which it did so; ``NO_BALLOT`` if it has accepted none."""

    epoch: int
    ballot: Label
    accepted: Label
    value: bytes


@message(51)
class RingAccepted(NamedTuple):
    """Answers ``RingAccept``."""

    epoch: int
    ballot: Label


@message(52)
class Outvoted(NamedTuple):
    """Refuses a request: the voter has ``promised`` a higher ballot. If a proposer's attempt ends
    with this, the proposer tries again with a ballot above ``promised``. The value of the refused
    attempt may have been chosen nevertheless."""

    epoch: int
    ballot: Label
    promised: Label


@message(53)
class Superseded(NamedTuple):
    """Refuses a request: the voter already has a newer record, of this epoch. If a proposer's
    attempt ends with this, it fetches that record, which may be the one that it has proposed."""

    epoch: int


VoteRequest = RingPrepare | RingAccept
VoteAnswer = RingPromise | RingAccepted | Outvoted | Superseded
