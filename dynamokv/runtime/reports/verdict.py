"""The verdict on a ring's health, for the command line, the status page and the metrics.

A ring is *degraded* if a member is out of order, or keys have fewer copies than they should. A
member is *in doubt* while its store may have lost writes.

This module reads nothing but a status, the result of a member's ``status()``, so that a client can
use it without importing a member.
"""

from __future__ import annotations

from dynamokv.protocol.membership.health import alerts
from dynamokv.protocol.membership.health.regions import region_title
from dynamokv.runtime.reports.replication_factor import copies_wanted
from dynamokv.wire.status import Status, StatusOfMember


def with_degraded(status: Status) -> Status:
    """Fill in ``degraded`` and its reason, which follow from the other fields."""
    reason = why_degraded(status)
    return {**status, "degraded": bool(reason), "degraded_because": reason}


def why_degraded(status: Status) -> str:
    """Why the ring keeps fewer copies than it should, and how many; empty if it keeps all."""
    faults = member_faults(status)
    copies = status.get("write_copies")  # the fewest owners that a write reaches now
    wanted = copies_wanted(status)
    # A ring may be small on purpose. So few copies count only if a member has a fault, or if the
    # ring has fewer owners than its deployment is meant to provide (``lacks_copies``).
    if copies is None or copies >= wanted or not (faults or status["lacks_copies"]):
        return faults
    return ", and ".join(filter(None, (faults, alerts.copies_text(copies, wanted))))


def member_faults(status: Status) -> str:
    """Which members do not hold their copies as they should; empty if all do."""
    full = ""  # what is full at the member that has made this status
    if status.get("memory_full"):
        full = "memory"
    elif status.get("full"):
        full = "data directory"
    cut_off = [name for name, region in status.get("regions", {}).items() if region["cut_off"]]
    others = [
        member for member in status["members"].values() if member.get("region") not in cut_off
    ]
    faults = [(region_title(name), "is cut off") for name in cut_off]
    faults += [(member["address"], _fault(member, full)) for member in others]
    return ", ".join(f"{who} {fault}" for who, fault in faults if fault)


def _fault(member: StatusOfMember, full: str) -> str:
    if member["membership"] == "lost":
        return "is lost"
    if member.get("refused"):
        return f"is refused ({member['refused']})"
    if member.get("disk_stalled") and member["state"] != "down":
        return "has a stalled disk"
    if member["state"] != "up":
        return f"is {member['state']}"
    if member.get("in_doubt"):
        return "is in doubt"
    if member.get("clock_ahead"):
        return f"has a clock that is {member['clock_ahead']:.1f} s ahead"
    if member.get("disk_full"):
        return "has a full disk"
    if member.get("fault"):
        return member["fault"]
    if full and member["self"]:
        return f"refuses puts, because its {full} is full"
    return "refuses puts, because it is full" if member.get("full") else ""


def health(status: Status) -> str:
    """``well``, ``degraded`` (a member is out of order, or copies are missing) or ``not well``."""
    if not status["healthy"]:
        return "not well"
    return "degraded" if why_degraded(status) else "well"


def region_notices(status: Status) -> list[str]:
    """The notices of those regions that need an operator's attention."""
    return [region["notice"] for region in status["regions"].values() if region["notice"]]
