"""Checks the arguments of the calls that change a ring, such as ``remove`` and ``change_n``."""

from __future__ import annotations

from collections.abc import Sequence

from dynamokv import limits
from dynamokv.api.plumbing import calls
from dynamokv.config.parsing import member, region
from dynamokv.config.parsing import name as zone_name
from dynamokv.errors import UsageError, repr_of
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire.messages import Management

PLAN_SECONDS = 10.0
"""The timeout of ``plan``. A member needs less than a second, even for hundreds of members."""


def checked(
    action: Management,
    names: Sequence[str],
    timeout: Duration | None,
    *,
    newcomers: int = 0,
    accept_loss: bool = False,
    n: int | None = None,
    **_checked_elsewhere: object,
) -> tuple[list[str], float | None]:
    """The normalized names, and the timeout. Raises ``UsageError`` for an invalid argument."""
    if isinstance(names, str):
        raise UsageError(f"members must be a list of addresses or ids, not {repr_of(names)}")
    if type(newcomers) is not int or not 0 <= newcomers <= limits.MEMBERS_MAX:
        raise UsageError(
            f"joining must be a number of members from 0 to {limits.MEMBERS_MAX}, not "
            f"{repr_of(newcomers)}"
        )
    has_n = n is not None or action is Management.CHANGE_N
    if has_n and (type(n) is not int or not 1 <= n <= limits.REPLICAS_MAX):
        raise UsageError(
            f"n must be a number of copies from 1 to {limits.REPLICAS_MAX}, not {repr_of(n)}"
        )
    if type(accept_loss) is not bool:
        raise UsageError(f"accept_loss must be True or False, not {repr_of(accept_loss)}")
    seconds = None if timeout is None else calls.milliseconds("timeout", timeout) / 1000
    if action is Management.DROP_REGION:
        return [_checked_region(name) for name in names], seconds
    try:
        return [member(name) for name in names], seconds
    except ValueError as error:
        raise_interrupt(error)  # an error that a signal handler has raised stays what it is
        advice = ". To remove a key, use delete()" if action is Management.REMOVE else ""
        raise UsageError(f"member {error}; a prefix of its id also works{advice}") from None


def _checked_region(name: object) -> str:
    try:
        return region(name)
    except ValueError as error:
        raise_interrupt(error)
        raise UsageError(f"the name of a region {error}") from None


def checked_zone(zone: object) -> str | None:
    """Check the zone of the members that would join in a plan. The empty name means no zone. Raises
    ``UsageError`` for an invalid name."""
    try:
        return None if zone is None else "" if zone == "" else zone_name(zone)
    except ValueError as error:
        raise_interrupt(error)
        raise UsageError(f"zone {error}") from None
