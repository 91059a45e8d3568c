"""Majorities across zones: how many copies, or voters, outlive the loss of any one zone.

Copies and voters are spread evenly over the zones (``quotas.py``). A majority of them outlives the
loss of a zone if that zone has fewer than half of them. For example, with zones of 2, 1 and 1
members, a majority of three copies outlives any zone, but a majority of four does not.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Protocol

from dynamokv import limits
from dynamokv.types import NodeId


class Placed(Protocol):
    """A member, as far as zones are concerned."""

    @property
    def node_id(self) -> NodeId: ...

    @property
    def zone(self) -> str:
        """Empty for a member that is a zone of its own."""


def safe_counts(members: Iterable[Placed], counts: Iterable[int]) -> list[int]:
    """Filter ``counts``, which are numbers of copies: keep those of which a majority outlives the
    loss of any zone. Counts up to three are always kept. If not even a majority of three copies
    outlives every zone, more copies cannot make that worse, so all counts are kept."""
    sizes = Counter(member.zone or member.node_id for member in members).values()

    def outlives(count: int) -> bool:
        most_in_a_zone = (count - 1) // 2  # fewer than half
        return sum([min(size, most_in_a_zone) for size in sizes]) >= count

    is_at_stake = outlives(limits.SAFE_COPIES)
    return [it for it in counts if it <= limits.SAFE_COPIES or outlives(it) or not is_at_stake]


def fatal_zone(members: Iterable[Placed], group: Collection[NodeId]) -> str:
    """A zone whose loss would leave no majority of the members in ``group``; empty if there is
    none."""
    sizes = Counter(it.zone for it in members if it.zone and it.node_id in group)
    return next((zone for zone, size in sizes.most_common(1) if 2 * size >= len(group)), "")


def odd(count: int) -> int:
    """Round down to an odd number of copies, whose majority outlives just as many failures."""
    return (count - 1) | 1  # 3 for both 3 and 4
