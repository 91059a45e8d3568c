"""The health of a ring in one word, from a member's status: the same for the command, the page and
the metrics.

It only reads fields that members of earlier releases report too.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def why_degraded(members: Mapping[str, Mapping[str, Any]]) -> str:
    """Which members do not hold their copies as they should; empty if all do."""
    faults = ((member["address"], _fault(member)) for member in members.values())
    return ", ".join(f"{address} {fault}" for address, fault in faults if fault)


def _fault(member: Mapping[str, Any]) -> str:
    if member["membership"] == "lost":
        return "is lost"
    if member["state"] != "up":
        return f"is {member['state']}"
    return "has a full disk" if member.get("disk_full") else ""


def health(status: Mapping[str, Any]) -> str:
    """``well``, ``degraded`` (requests succeed, but a member is out of order) or ``not well``."""
    if not status["healthy"]:
        return "not well"
    return "degraded" if why_degraded(status["members"]) else "well"
