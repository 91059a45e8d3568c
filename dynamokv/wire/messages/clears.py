"""The messages with which a cache is cleared in one step (``protocol/extensions/clearing/``).

A *clear mark* in the topology hides the cache's earlier values, until a background *sweep* has
deleted them.

A mark covers the atomic keys whose names, with their bucket, begin with ``prefix``. If there are
``lengths``, the rest of the name must also have one of these lengths in bytes. A *version* is the
latest version of any partition in a member's topology. A new mark raises it.
"""

from __future__ import annotations

from typing import Annotated, Final

from dynamokv import limits
from dynamokv.records.keys import is_atomic_name, is_lease_name
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Trait, message
from dynamokv.wire.fields import Duration, MemberId

CLEARED_MS: Final = 1
"""Until it is swept, a cleared value is shown with this expiry time, which is long past by any
clock."""


def _is_cache_prefix(prefix: bytes) -> bool:
    """Whether the prefix begins with the whole name of an atomic bucket, other than the bucket that
    holds the locks."""
    # A valid name has a key of at least one byte after its bucket, so any byte is appended.
    return is_atomic_name(prefix + b"-") and not is_lease_name(prefix)


# ``is_data=False``: these bytes do not count in the size of their message.
_Prefix = Annotated[bytes, Bounds(test=_is_cache_prefix, is_data=False)]
_Length = Annotated[int, Bounds(most=limits.KEY_BYTES_MAX)]
_Lengths = Annotated[list[_Length], Bounds(most=limits.CLEAR_LENGTHS_MAX)]


# This request waits for a change of the topology, so it is exempt from flow control: it lacks
# the trait ``TAKES_CREDIT``.
@message(
    112, Trait.DATA_CALL | Trait.WRITE | Trait.HANDED_OVER | Trait.FOR_ANY_MEMBER | Trait.HEDGED
)
class ClearRequest(NamedTuple):
    """Clear a cache, by a clear mark that is newer than the ring's version ``after``. A new mark is
    made only while the ring still has the version ``after``, so a late or repeated request clears
    nothing again. With ``after`` 0, the request only asks for the version. Answered by
    ``ClearReply``. A failure with ``UNSUPPORTED`` says that the keys have to be deleted one by
    one.

    The field ``version`` is the usual one of every request. Only ``after`` decides on the mark.
    """

    id: int
    version: int
    budget_ms: Duration
    prefix: _Prefix
    lengths: _Lengths
    after: int

    @property
    def names(self) -> list[bytes]:
        """It names no key."""
        return []


@message(113, Trait.CALL_ANSWER)
class ClearReply(NamedTuple):
    """If ``is_done``, the mark is in force. Otherwise the request has to be repeated, with this
    ``version`` as its ``after``."""

    id: int
    is_done: bool
    version: int


@message(114)
class WantClear(NamedTuple):
    """Asks the leader for a mark in the topology that follows this epoch. ``absent`` are the
    members whose confirmation of the mark is not awaited: those that are down, full, silent, or in
    doubt (they may have lost writes)."""

    epoch: int
    prefix: _Prefix
    lengths: _Lengths
    absent: list[MemberId]


@message(115, Trait.NEEDS_STORED_TOPOLOGY)
class AskVersion(NamedTuple):
    """Answered by ``StoredVersion`` once the receiver has this epoch on its disk, and all read
    leases that it granted before a clear mark have ended."""

    id: int
    epoch: int


@message(116)
class StoredVersion(NamedTuple):
    """The version of the sender's stored topology."""

    id: int
    version: int


@message(117)
class Swept(NamedTuple):
    """Reports to the leader on the sender's sweep. ``is_clean`` says that a whole pass over its
    rows, under the topology of this epoch, has found no cleared value."""

    epoch: int
    is_clean: bool
