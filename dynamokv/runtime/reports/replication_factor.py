"""Compares the number of copies that keys have with the ring's ``n``, for ``status()`` and its
readers.

``n`` is a target. Keys have fewer copies while it exceeds the members or is being raised, and more
while it is being lowered. ``safe_n`` is ``n``, but at most 3. A key that has fewer copies than
``safe_n`` is *missing* copies. Copies beyond ``safe_n`` are *extra*, and a ring that lacks only
extra copies is healthy.
"""

from __future__ import annotations

from dynamokv import limits
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.wire.status import Status


def replicas_max(record: RingRecord) -> int:
    """The most copies that a partition has in one region."""
    return max(
        len(in_region)
        for owners in set(record.owners)
        for in_region in record.by_region(owners).values()
    )


def adds_extra_copies(record: RingRecord) -> bool:
    """Whether the ring lacks only extra copies, and all moves of partitions that are under way add
    such copies. Any single owner may be stopped during these moves."""
    pairs = zip(record.owners, record.moves, strict=True)
    moves = {(owners, move.next_owners) for owners, move in pairs if move is not None}
    return (
        record.safe_n <= record.replicas < record.n  # ``replicas``: the fewest that a key has
        and all(member.state is MemberState.UP for member in record.members)
        # Each move adds owners to a partition that already has ``safe_n`` owners per region.
        and all(
            len(following) > len(owners) >= record.safe_n * len(record.by_region(following))
            for owners, following in moves
        )
    )


def safe_n(status: Status) -> int:
    """The number of copies that a key needs for the ring to be healthy."""
    return min(status["n"], limits.SAFE_COPIES)


def copies_wanted(status: Status) -> int:
    """How many owners a write should reach in all. Each serving region counts with the fewest
    copies that a key has now, or with ``safe_n`` if that is more."""
    serving = sum(region["stage"] == "serving" for region in status["regions"].values())
    return max(safe_n(status), status["replicas"]) * max(1, serving)


def copies_now(status: Status) -> str:
    """The copies of a key in one region, such as ``3`` or ``3 to 6``."""
    fewest = status["replicas"]
    most = status.get("replicas_max", 0)
    return f"{fewest} to {most}" if most > fewest else str(fewest)


def differs_from_n(status: Status) -> bool:
    """Whether some key has another number of copies than ``n``."""
    return "n" in status and copies_now(status) != str(status["n"])
