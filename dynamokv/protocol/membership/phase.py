"""The phases of a member's run. ``Lifecycle`` moves through them, and the router and the health
check read them. The first phase depends on whether the store has a ring record.

::

    no record ──> SEEKING <──> JOINING ────┐            ┌──> LEFT
                                  ^        ├─> SERVING ─┤
    a record ───> CHECKING ───────┴─> RETURNING         └──> OUT

``LEFT`` and ``OUT`` can also follow any other phase in which the member has a ring record.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final


class Phase(Enum):
    SEEKING = auto()
    """The process looks for a ring, or founds one."""
    CHECKING = auto()
    """The member has restarted, and checks that no other ring or copy of it has taken over."""
    JOINING = auto()
    """The member is in the ring record, and gets its first partitions."""
    RETURNING = auto()
    """The member has restarted, and waits for the ring to record a new address, zone or weight.

    If none of these has changed, the member need not wait for the ring.
    """
    SERVING = auto()
    """The member is ready, but refuses requests while on the losing side of a split brain."""
    LEFT = auto()
    """The member was told to leave, and the others have its data."""
    OUT = auto()
    """The member was removed or replaced, or has given way to the other side of a split brain."""


SERVING: Final = Phase.SERVING
ENDED: Final = (Phase.LEFT, Phase.OUT)
"""These constants are for code that runs on every request, where ``Phase.X`` is too slow."""
