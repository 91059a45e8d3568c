"""The health of each region, as one member sees it, and what an operator can do about it.

A region is a datacenter with ``n`` copies of each key. These texts are for the log, the health
check and ``status()``.

If a region is silent, a member cannot tell whether the region is gone, or still serves behind a
broken link. So the advice names the cost of dropping the region in both cases.
"""

from __future__ import annotations

from shlex import quote
from typing import TYPE_CHECKING

from dynamokv import limits
from dynamokv.protocol.membership.leaving.lost_owners import recover_command
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.ring.regions import Stage, stage_of
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple

if TYPE_CHECKING:  # clients use the texts of this module, and do not import a member
    from dynamokv.protocol.node_state import NodeState


class RegionHealth(NamedTuple):
    """One region.

    Attributes:
        stage: ``WAITING`` for ``n`` members, ``COPYING`` its data, ``SERVING``, or ``LEAVING``.
        members: the region's members that the ring has not given up as lost.
        up: the ``members`` that this member reaches, itself included.
    """

    name: str
    stage: Stage
    members: frozenset[NodeId]
    up: frozenset[NodeId]

    @property
    def is_cut_off(self) -> bool:
        return bool(self.members) and not self.up


def region_title(name: str) -> str:
    """How texts name a region. Only the ring's first region can lack a name."""
    return f"region {name!r}" if name else "the first region"


def region_healths(state: NodeState) -> list[RegionHealth]:
    """All regions that have members, the first region first; empty in a ring without regions."""
    record = state.ring.topology
    if record is None or not record.regions:
        return []
    living = [member for member in record.members if member.state is not MemberState.LOST]
    # A member is ``displaced`` if some other process answers at its address.
    up = state.member_ids_up() - state.peers.displaced
    found = []
    for name in dict.fromkeys([*record.regions, *record.region_of.values()]):
        members = frozenset([member.node_id for member in living if member.region == name])
        stage = stage_of(record, name) if members else Stage.LEAVING
        found.append(RegionHealth(name, stage, members, members & up))
    return found


def region_fault(record: RingRecord, region: RegionHealth, contact: str) -> tuple[str, str]:
    """The name of the region's fault, and a text with the details and the cure.

    Both are empty if the region has no fault. ``contact`` is the address of a running member.
    """
    title = region_title(region.name)
    if region.stage is Stage.WAITING:
        return f"{title} is waiting", _why_waiting(record, region)
    if not region.is_cut_off:
        return "", ""
    command = f"`python -m dynamokv drop-region {contact} {quote(region.name)} --accept-loss`"
    # A first region without a name is given up by the addresses of its members instead.
    if not region.name:
        command = recover_command(contact, [it.address for it in record.members if not it.region])
    return f"{title} is cut off", (
        "none of its members answers, and tombstones are not collected meanwhile. Restore the link "
        f"or start them; if the region will not return, run {command}, which loses the writes that "
        "only it holds, and splits the ring if it is only cut off"
    )


def _why_waiting(record: RingRecord, region: RegionHealth) -> str:
    # The advice does not suggest the name of an existing region, because the operator may have
    # meant a new region.
    others = " and ".join(map(region_title, record.regions))
    rename = "If its name is misspelt, restart its members with the right one"
    # ``copies`` is ``n`` for each region that owns data, and this one would add ``n`` more.
    if record.copies + record.n > limits.REPLICAS_MAX:
        return (
            f"it gets no data, because a key has at most {limits.REPLICAS_MAX} copies, and "
            f"{record.copies} are taken by {others}. {rename}"
        )
    in_memory = [it for it in record.members if it.region == region.name and not it.durable]
    if in_memory and record.durable:
        return (
            f"{len(in_memory)} of its members have no data_dir, which those of this ring need to "
            f"own data, so the data stays in {others}. Restart them with one"
        )
    return (
        f"{len(region.up)} of the {record.n} members that it needs to own data are up, so the data "
        f"stays in {others}. Start the other members. {rename}"
    )


def why_cut_off(state: NodeState) -> str:
    """The regions with data that this member does not reach, and the cure; empty without any."""
    return "; ".join(
        ": ".join(region_fault(state.ring.record, region, state.contact))
        for region in region_healths(state)
        if region.is_cut_off and region.stage is not Stage.WAITING
    )


def why_region_unfit(state: NodeState) -> str:
    """Why this member's region should get no requests; empty if it serves."""
    for region in region_healths(state):
        if region.name == state.ring.region and region.stage is not Stage.SERVING:
            details = {
                Stage.WAITING: _why_waiting(state.ring.record, region),
                Stage.COPYING: "it serves once it has a copy of all partitions",
                Stage.LEAVING: "it is being dropped, so send the requests to another region",
            }
            return f"{region_title(region.name)} is {region.stage.value}: {details[region.stage]}"
    return ""
