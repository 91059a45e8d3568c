"""How many of a member's reads leave its host, and why."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

from dynamokv.bench.child import Child

SHARES: Final = {
    "remote": ("reads that left their host", "%"),
    "no_lease": ("reads that lacked a lease", "%"),
}
"""The label and unit of each figure of ``shares``."""


def of_member(member: Any) -> Counter[str]:
    """A member's reads and lease pauses so far."""
    metrics = member.metrics()
    reads = metrics["local_reads"]
    return Counter(
        local=reads["hits"],
        remote=sum(reads["misses"].values()),
        no_lease=reads["misses"].get("no_lease", 0),
        pauses=metrics["counters"].get("lease_pauses", 0),
    )


async def of_children(members: Iterable[Child]) -> Counter[str]:
    """The sum of ``of_member``, for children whose subjects have a ``handle``."""
    return sum([await member.run(_of_subject) for member in members], Counter[str]())


def shares(counted: Counter[str]) -> dict[str, float]:
    """The percentages of ``SHARES``; none without reads."""
    reads = counted["local"] + counted["remote"]
    return {name: 100 * counted[name] / reads for name in SHARES if reads}


def _of_subject(subject: Any) -> Counter[str]:
    return of_member(subject.handle)
