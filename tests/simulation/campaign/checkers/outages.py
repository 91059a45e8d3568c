"""After any failures that the manual says a ring survives, calls work, the dead hosts are removed,
and a new host gets in. No operator has to ``recover`` it.

The promise is for a ring in which nothing else is wrong. So such hosts die after healing, in
whatever ring the chaos has left (``faults/outages.py``).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from dynamokv.ring.record import RingRecord
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.quiet_phase import QuietPhase
from tests.simulation.campaign.ring_changes import TEND_SECONDS

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

NOTICE_SECONDS: Final = 2.0
"""Until all know that a host is dead, and its leases have ended."""

MEND_SECONDS: Final = 60.0
"""For a removal or a join: several times the longest ``remove_after`` of a plan."""


def may_crash(record: RingRecord) -> int:
    """The manual's table: fewer than half of the copies that any key has now, or is getting."""
    groups = [*record.owners, *(it.next_owners for it in record.moves if it)]
    return (min(map(len, groups)) - 1) // 2


class Outage:
    """Hosts that die for good, and what the ring owes its users then."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._calls = QuietPhase(world, lambda _, text: self._report(text))
        self._story: list[str] = []

    def spare(self) -> int:
        """How many more hosts may die now."""
        world = self._world
        record = world.record()
        named = {it.node_id for it in record.members}
        return may_crash(record) - len(named & world.destroyed)

    def kill(self, hosts: Sequence[Process]) -> None:
        """These die at once. Under ``remove_after``, no operator removes them."""
        world = self._world
        self._story.append("+".join(it.name for it in hosts))
        world.may_recover = False
        for host in hosts:
            world.lose(host, removed=not world.plan.remove_after)
        world.cluster.run(NOTICE_SECONDS)
        world.guide_stranded_clients()
        self._calls.everybody_is_served()

    def demand_removal(self) -> None:
        """The ring names no dead host any more."""
        self.demand(lambda: not self._world.lacks_a_member(), "dead hosts stay")

    def demand_join(self, site: str = "") -> None:
        """A new host comes, and serves."""
        self._world.add_host(site)
        self.demand(self._world.all_ready, "a new host does not get in")

    def demand(self, holds: Callable[[], bool], otherwise: str) -> None:
        """Wait for a condition, while operators do what they must."""
        world = self._world
        ends_ns = world.now_ns + nanoseconds(MEND_SECONDS)
        while not holds() and not world.history.findings:
            if world.now_ns >= ends_ns:
                self._report(f"{otherwise}: {self._reasons()}; {world.unsettled()}")
            world.work_for(TEND_SECONDS)

    def _reasons(self) -> list[str]:
        """What ``status()["away"]`` says at the oldest member."""
        return sorted({*self._world.members()[0].core.life.changes.removals.status().values()})

    def _report(self, text: str) -> None:
        story = f"after the death of {', then '.join(self._story)}, " if self._story else ""
        self._world.history.report(Rule.OUTAGES, b"", story + text)
