"""Why a request was refused, or failed."""

from __future__ import annotations

from enum import IntEnum


class RefusedReason(IntEnum):
    """Why a replica refused a request. Append only."""

    STORAGE = 1
    CLOCK_DRIFT = 2
    NOT_READY = 3
    EXPIRED = 4
    OUTDATED = 5
    LATER = 6
    DIFFERS = 7


class FailedCode(IntEnum):
    """The error with which a request ended. Append only."""

    UNAVAILABLE = 1
    INDETERMINATE = 2
    READ_FAILED = 3
    OVERLOADED = 4
    USAGE = 5
    REGROUP = 6
    """Not applied: the sender groups the names again, because they have other owners now."""
    REPEAT = 7
    """Perhaps applied. Sent again, the request is recognised by its token."""
    RATE_LIMITED = 8
    """Not applied. ``detail`` is the time after which to try again, in seconds."""

    @property
    def if_uncertain(self) -> FailedCode:
        """The code instead of one that means "not applied", if that is not certain."""
        can_repeat = self in (FailedCode.REGROUP, FailedCode.REPEAT)
        return FailedCode.REPEAT if can_repeat else FailedCode.INDETERMINATE


class PutError(IntEnum):
    """Why one name of a write was refused while others were written. Append only."""

    CONTEXT = 1
    SIBLINGS = 2
