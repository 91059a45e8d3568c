"""The regions of a ring as plain data, ready for JSON: ``regions`` of the status and metrics.

A *region* is a group of members at one site, with copies of its own. An operator sees here how many
of its members are up, whether it is cut off from this member, and how far its copies may lag.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dynamokv.protocol.membership.health.regions import RegionHealth, region_fault, region_healths
from dynamokv.ring.regions import Stage
from dynamokv.wire.status import StatusOfRegion

if TYPE_CHECKING:
    from dynamokv.protocol.node import MemberNode


def regions(core: MemberNode) -> dict[str, StatusOfRegion]:
    """Each region by its name, as this member sees it. Empty in a ring without regions."""
    state = core.state
    by_name = dict[str, StatusOfRegion]()
    for region in region_healths(state):
        trips = [state.round_trip(peer) for peer in region.up - {state.node_id}]
        # ``region_fault`` returns a problem and its cure, which are both empty if all is well.
        by_name[region.name] = {
            "stage": region.stage.value,
            "members": len(region.members),
            "up": len(region.up),
            "cut_off": region.is_cut_off,
            "round_trip": min(filter(None, trips), default=None),
            "lag": _lag(core, region),
            "notice": ": ".join(
                filter(None, region_fault(state.ring.record, region, state.contact))
            ),
        }
    return by_name


def _lag(core: MemberNode, region: RegionHealth) -> float:
    """The age in seconds of the oldest write of this member that the region may lack."""
    lag = core.anti_entropy.lag_of(region.name)
    # A ``WAITING`` region has too few members to own anything, so it misses no writes.
    if not region.is_cut_off or region.stage is Stage.WAITING:
        return lag
    # Writes from before this member noticed that the region is cut off have left no hint (a copy
    # kept for an unreachable owner), and a restart forgets them. So the lag is taken to be at least
    # the time since the region's last member went missing.
    now = core.state.clock.monotonic()
    missing_since = core.life.reach.missing_since
    return max(lag, now - max(missing_since.get(member, now) for member in region.members))
