"""The phases of a member's run. ``Lifecycle`` moves through them, and the router and the health
check read them. The first one depends on whether the store has a ring record.

::

    no record ──> SEEKING <──> JOINING ────┐            ┌──> LEFT
                                  ^        ├─> SERVING ─┤
    a record ───> CHECKING ───────┴─> RETURNING         └──> OUT

A member may learn in any phase with a record that it has left, or is out.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final


class Phase(Enum):
    SEEKING = auto()
    """It looks for a ring, or founds one."""
    CHECKING = auto()
    """It has restarted, and asks its seeds and peers whether another ring, or a copy of its
    directory, has taken over."""
    JOINING = auto()
    """The record has it as a member, and it gets its first partitions."""
    RETURNING = auto()
    """It owns partitions, and has the record corrected if its address, zone or weight is new."""
    SERVING = auto()
    """It is ready. On the losing side of a split brain, it refuses requests all the same."""
    LEFT = auto()
    """It was told to leave, and the others have its data."""
    OUT = auto()
    """It was removed or replaced, or has given way to the other side of a split brain."""


SERVING: Final = Phase.SERVING
ENDED: Final = (Phase.LEFT, Phase.OUT)
"""For code that every request runs: a member of an ``Enum`` takes long to look up."""
