"""The messages with which a cache is cleared in one step (``protocol/clearing/``).

``prefix`` and ``lengths`` select atomic keys, as in a ``ClearMark`` of the ring record. A *version*
is the latest version of any partition in a member's topology.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from dynamokv.classes import NamedTuple

CLEARED_MS: Final = 1
"""The expiry that a cleared value is shown with until it is swept: long ago by any clock."""


class ClearRequest(NamedTuple):
    """Put a clear mark into force that is later than the version ``after``. One is made only while
    the ring has that version, so a late or repeated request clears nothing again. With 0, it only
    asks for the version, and ``UNSUPPORTED`` says that the keys have to be deleted one by one."""

    id: int
    epoch: int
    budget_ms: int
    prefix: bytes
    lengths: list[int]
    after: int

    @property
    def names(self) -> list[bytes]:
        """It names no key."""
        return []


class ClearReply(NamedTuple):
    """The mark is in force, or else the request has to be repeated with this version."""

    id: int
    is_done: bool
    version: int


class WantClear(NamedTuple):
    """Asks the leader for a mark in the record that follows this epoch."""

    epoch: int
    prefix: bytes
    lengths: list[int]
    absent: list[bytes]


class AskVersion(NamedTuple):
    """Answered by ``StoredVersion`` once the receiver has this epoch on its disk, and the read
    leases have ended that it granted before a clear mark."""

    id: int
    epoch: int


class StoredVersion(NamedTuple):
    """The version of the sender's stored topology."""

    id: int
    version: int


class Swept(NamedTuple):
    """Tells the leader whether a whole pass under this epoch has found no cleared value."""

    epoch: int
    is_clean: bool


ClearMessage: TypeAlias = ClearRequest | ClearReply | WantClear | AskVersion | StoredVersion | Swept
