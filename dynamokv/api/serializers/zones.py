"""Time zones of stored times, as the suffix that RFC 9557 adds to a time: ``[Europe/Berlin]``.

An offset from UTC is not enough for a zone whose clocks change. Suppose that a reminder for 09:00
is read back with only its offset, and a day is added to it. If summer time begins in that night,
the reminder is due at 10:00.

Rules:
    - A zone is known by its name in the IANA database, and is read back as a ``ZoneInfo``.
    - A zone without such a name is refused, unless its offset never changes.
    - A stored time stays the same instant, even if the rules of its zone change. Otherwise two
      hosts with different databases would give it different entries in an index.
"""

from __future__ import annotations

from datetime import datetime, timezone, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from dynamokv.util.interrupts import ignoring

_FOLD = "[_fold=1]"
"""Follows the zone of a time whose ``fold`` is 1, as in the second pass of a repeated hour."""


def suffix_of(moment: datetime) -> str:
    """What ``isoformat`` leaves out; empty if the offset says it all. Raises ``ValueError`` for a
    zone that cannot be stored."""
    zone = moment.tzinfo
    if zone is None or type(zone) is timezone:
        return ""
    # ``utcoffset(None)`` has a result only for a zone whose offset never changes. Such a zone needs
    # no suffix, but a ``ZoneInfo`` keeps its name even then: ``ZoneInfo("UTC")`` gets ``[UTC]``.
    if not isinstance(zone, ZoneInfo) and zone.utcoffset(None) is not None:
        return ""
    if (name := _name_of(zone)) and _zone_called(name):
        return f"[{name}]{_FOLD if moment.fold else ''}"
    if zone.utcoffset(None) is not None:  # a ``ZoneInfo`` with a fixed offset, but no known name
        return ""
    raise ValueError(
        f"the datetime's time zone, a {type(zone).__name__}, has no name in the IANA database: "
        "store value.astimezone(ZoneInfo(name)), or value.astimezone(UTC)"
    )


def in_zone(moment: datetime, suffix: str) -> datetime:
    """Convert a time that has only an offset to the zone that ``suffix`` names. Raises
    ``ValueError`` for an unknown zone.
    """
    name = suffix.removesuffix(_FOLD)[1:-1]
    if moment.tzinfo is None or suffix.removesuffix(_FOLD) != f"[{name}]":
        raise ValueError("a time zone must follow an offset, as in +01:00[Europe/Berlin]")
    if (zone := _zone_called(name)) is None:
        raise ValueError(f"this host lacks the time zone {name!r:.80}: pip install -U tzdata")
    # ``astimezone`` alone would move a time in the hour that the zone skips.
    local = moment.replace(tzinfo=zone, fold=int(suffix.endswith(_FOLD)))
    return local if local.utcoffset() == moment.utcoffset() else moment.astimezone(zone)


def _name_of(zone: tzinfo) -> str:
    for attribute in ("key", "zone", "_filename"):  # of zoneinfo, pytz and dateutil
        if isinstance(name := getattr(zone, attribute, None), str):
            return name.rpartition("zoneinfo/")[2]
    return ""


def _zone_called(name: str) -> ZoneInfo | None:
    with ignoring(ZoneInfoNotFoundError, ValueError, OSError):
        return ZoneInfo(name)
    return None
