"""Causes of failures: what a receiver may act on, beyond the code of a refusal or a failure.

The ``detail`` of such a message is for people, and may be reworded. Code reads its ``cause``.
"""

from enum import IntFlag
from typing import Final


class Cause(IntFlag):
    """The causes of a ``Failed``, a ``Refused`` or a ``JoinAnswer``. Most have none. A request can
    have several, because it asks several owners. Append only."""

    NO_ROOM = 1
    """A member is full, or its disk has refused the write."""
    CLOSING = 2
    """The sender of a ``Refused`` is shutting down."""
    STOPPED = 4
    """A put's coordinator has shut down cleanly without answering. A worker reads the keys to find
    out whether the put was applied."""
    HELD = 8
    """A transaction holds the key. The caller waits for that transaction to finish."""
    TOO_LARGE = 16
    """A key's old and new value do not fit into one write intent of a transaction."""
    MAYBE_APPLIED = 32
    """An atomic key has forgotten whether it has applied this write, so a retry cannot tell."""
    SUPERSEDED = 64
    """Another recovery call has taken the place of this one."""
    TOO_OLD = 128
    """The release of the process that wants to join is too old: the ring needs a higher feature
    level."""
    OWNERS_LOST = 256
    """Most owners are down, and not expected back. The ``detail`` advises a forced recovery."""
    INDEXED = 512
    """The writer does not know the indexes and feeds of the bucket. The write is certainly not
    applied, whatever became of its earlier attempts. The caller loads the bucket's catalog."""


NO_CAUSE: Final = Cause(0)
NO_ROOM: Final = Cause.NO_ROOM
"""A faster name for ``Cause.NO_ROOM``. Every write to a replica needs this value, to prepare the
refusal that is sent if the disk fails."""
