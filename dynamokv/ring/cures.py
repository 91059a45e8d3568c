"""Cures for lack of room: the changes of a ring after which one of its members stores less.

If a member's store is full, the operator has to know which change of the ring would help. These
functions only word that advice for error texts, such as "...; or add members in the same zone".

Rules:
    - More members help only if the region already has ``n`` members. Otherwise a newcomer gets a
      further copy of everything, and frees nothing.
    - Copies are spread over regions and zones first. So a newcomer in another region or zone may
      take nothing from the full member.
    - A lower ``n`` is advised only if it drops copies beyond the third. Fewer than three would cost
      safety.
"""

from __future__ import annotations

from dynamokv.limits import SAFE_COPIES
from dynamokv.ring.extra_copies import placed_n, takers_of
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_plan import region_of_member
from dynamokv.types import NodeId


def with_cure(text: str, record: RingRecord | None, node_id: NodeId) -> str:
    """Append the change of the ring that would help this member. ``text`` ends with what can be
    done at the member itself."""
    if record is None or (member := record.member(node_id)) is None:
        return text
    home = region_of_member(record, node_id)  # its region
    # ``placed_n`` is the number of copies that the region keeps, which may be less than ``n``.
    # ``takers_of`` are the region's members that stay. In a ring with disks, it leaves out the
    # members that keep their data in memory.
    cure = ring_cure(
        record.n,
        copies=placed_n(home),
        members=len(takers_of(home)),
        zone=member.zone,
        region=member.region,
    )
    return f"{text}; or {cure}"


def ring_cure(n: int, copies: int, members: int, zone: str, region: str) -> str:
    """The cure for a member of this zone and region. The region has ``members`` members, and keeps
    up to ``copies`` copies of each key."""
    where = " in the same zone" if zone else " in the same region" if region else ""
    if (copies := min(copies, members)) > SAFE_COPIES:
        lower = f"lower n below {copies} with change_n"
        return f"{lower}; or add members{where}" if members >= n else lower
    if members >= n:
        return f"add members{where}"
    lower = f"lower n to {SAFE_COPIES} with change_n, and " if n > SAFE_COPIES else ""
    return f"{lower}run more than {min(n, SAFE_COPIES)} members"
