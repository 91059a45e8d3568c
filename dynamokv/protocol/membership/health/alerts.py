"""Alerts for operators: what the ring lacks, and what a new ring record has given up.

These functions only make texts, for the log, ``status()`` and errors. Each function named
``why_...`` describes a fault and its cure, as this member sees it, or returns an empty text.
Commands in the advice name ``state.contact``, the address of a running member.

The *voters* are the few members that choose each ring record by majority. Four sets in
``state.peers`` name members that may be up, but have a fault: ``displaced`` (another process
answers at the address), ``in_doubt`` (may have lost writes), ``full`` (the disk refuses writes) and
``withdrawn`` (the disk hangs).
"""

from __future__ import annotations

from collections.abc import Set
from typing import TYPE_CHECKING

from dynamokv.errors import RECOVER_ADVICE, recover_advice
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.membership.health.regions import region_healths, region_title, why_cut_off
from dynamokv.protocol.membership.leaving.lost_owners import partitions_at_risk
from dynamokv.ring.record import MemberState, RingRecord, ids_in_state, undecidable
from dynamokv.ring.record_plan import eligible_voters
from dynamokv.ring.service import GroupService
from dynamokv.types import Consistency, NodeId

if TYPE_CHECKING:  # clients use the texts of this module, and do not import a member
    from dynamokv.protocol.node_state import NodeState


def why_undecidable(state: ProcessState) -> str:
    """Why the voters cannot choose a record, and what helps; empty if they can."""
    peers = state.peers
    voters = state.ring.record.voters
    down = [state.ring.address_of(voter) for voter in voters if voter not in peers.up]
    full = [state.ring.address_of(voter) for voter in voters if voter in peers.full & peers.up]
    return undecidable(state.contact, down, len(voters), full)


def why_no_majority(state: NodeState) -> str:
    """Which majority is lost because members are down, and what helps; empty if none is lost."""
    peers = state.peers
    record = state.ring.topology
    up = state.member_ids_up() - peers.displaced
    if record is None or len(up) >= len(record.members):
        return ""
    # A member that may have lost writes (is in doubt) counts in no quorum.
    counted = up - peers.in_doubt - ({state.node_id} if state.health.doubt.partitions else set())
    service = GroupService(record, members=counted, up=peers.up)
    cure = f"start the members that are down; {recover_advice(state.contact)}"

    def lacking(level: int, region: str, members: Set[NodeId]) -> str:
        # Only partitions with an owner that is down count. Other partitions that lack a majority
        # regain it without an operator.
        down = members - up
        count = sum(not down.isdisjoint(record.owners[p]) for p in service.unserved(level, region))
        text = f"{count} of {record.partitions} partitions lack a majority of their owners"
        return text if count else ""

    if text := lacking(Consistency.QUORUM, state.ring.region, record.region_of.keys()):
        return f"{text}: {why_cut_off(state) or cure}"
    for region in region_healths(state):
        members = {it.node_id for it in record.members if it.region == region.name}
        # A region that is cut off may still serve on the other side of the broken link, and gets a
        # separate alert.
        if not region.is_cut_off and (
            text := lacking(Consistency.LOCAL_QUORUM, region.name, members)
        ):
            return f"{text} in {region_title(region.name)}: {cure}"
    down = [state.ring.address_of(voter) for voter in record.voters if voter not in up]
    return undecidable(state.contact, down, len(record.voters))


def with_cure(state: NodeState, text: str) -> str:
    """This text, followed by ``why_no_majority`` unless it has the advice already."""
    # If the text says why this member refuses to serve, it already names a cure. The advice to
    # recover the ring would then be harmful: the other members may be running, and a recovery would
    # split their ring.
    cure = "" if RECOVER_ADVICE in text or text == state.health.refusal else why_no_majority(state)
    return f"{text}; {cure}" if cure not in text else text


def write_copies(state: NodeState) -> int:
    """The fewest owners that a write reaches now."""
    up = state.member_ids_up() - state.peers.displaced - state.peers.withdrawn
    return min((len(up.intersection(owners)) for owners in set(state.ring.owners)), default=0)


def copies_meant(record: RingRecord) -> int:
    """How many owners a write should reach.

    That is the fewest owners that any partition has, but at least ``safe_n`` for each region.
    ``safe_n`` is the smaller of ``n`` and three.
    """
    return max(record.safe_n * max(1, len(record.regions)), min(map(len, record.owners)))


def copies_text(copies: int, n: int) -> str:
    """A text for operators, if writes reach only ``copies`` of ``n`` owners."""
    fewer = f"some keys are down to {copies} of {n} copies"
    return fewer if copies < n else "writes are still sent to all owners"


def lacks_copies(state: NodeState) -> bool:
    """Whether some partition has fewer owners than this deployment is meant to provide.

    A deployment is meant to provide one owner for each seed or member, but no more than ``safe_n``,
    the smaller of ``n`` and three. If its hosts come and go behind one DNS name, it is meant to
    provide ``safe_n`` owners.
    """
    record = state.ring.topology
    settings = state.settings
    if record is None or record.replicas >= record.safe_n:
        return False
    # Hosts leave when they exit, and find each other by one name.
    is_elastic = settings.leave_on_exit and len(settings.seeds) == 1
    expected = settings.expect_members or (record.safe_n if is_elastic else 1)
    # ``replicas`` is the fewest owners that a partition has in a region now.
    return record.replicas < max(expected, len(settings.seeds), len(eligible_voters(record)))


def why_unavailable(state: NodeState) -> str:
    """Why some keys have too few owners, and what helps."""
    ring = state.ring
    peers = state.peers
    silent = set(ring.member_ids) - (peers.up - peers.slow - peers.displaced)
    faults = (
        (silent, "{} cannot be reached"),
        (peers.in_doubt, "{} is in doubt"),
        (peers.full, "the disk refuses writes at {}"),
    )
    texts = [
        template.format(", ".join(sorted(map(ring.address_of, members))))
        for members, template in faults
        if members
    ]
    text = with_cure(state, f"too few owners of some keys are reachable: {'; '.join(texts)}")
    return text if (cut := why_cut_off(state)) in text else f"{text}; {cut}"


def why_unreadable(state: NodeState, members: Set[NodeId], level: int = Consistency.ANY) -> str:
    """How many partitions have no owner among these members, and what helps; empty if all have one.
    At ``SLOPPY_QUORUM`` in a ring with regions, only the owners in this member's region count."""
    ring = state.ring
    region = ring.region if level == Consistency.SLOPPY_QUORUM and ring.regional else None
    if not (ownerless := GroupService(ring.record, members).ownerless(region)):
        return ""
    where = "" if region is None else f" in {region_title(region)}"
    return (
        f"{len(ownerless)} of {ring.record.partitions} partitions have no reachable owner{where}, "
        "so even the sloppy levels find only their newest writes: start the members that are "
        "down, or restore the link"
    )


def why_hints_full(state: NodeState) -> str:
    """For which members this one keeps no further hints, and what helps; empty if it has room."""
    if not (targets := state.hints.full_for()):
        return ""
    return (
        f"{state.settings.address} has no room for more hints for "
        f"{', '.join(sorted(map(state.ring.address_of, targets)))}, so writes that need it as a "
        "fallback member fail: bring those members back, or raise hint_bytes and "
        "hint_bytes_per_target"
    )


def losses(before: RingRecord, after: RingRecord) -> list[str]:
    """Log lines if the ring went on without most voters, or without most copies of a partition."""
    # ``recoveries`` counts the records that were forced without a majority of the voters.
    forced = after.recoveries > before.recoveries
    if not forced and after.epoch != before.epoch + 1:
        # This member has skipped some ring records. The members that are missing now may have left
        # in good order during those records.
        return []
    # A member is lost if the new record marks it so, or lacks it although it was not leaving.
    named = {m.node_id for m in after.members}
    staying = named - ids_in_state(after.members, MemberState.LOST)
    left = ids_in_state(before.members, MemberState.LEAVING) - named
    accounted_for = staying | left
    lost = {m.node_id: m.address for m in before.members if m.node_id not in accounted_for}
    if not lost:
        return []
    names = ", ".join(sorted(lost.values()))
    texts = []
    if forced:
        texts.append(
            f"the ring was recovered without a majority of its voters, and has removed {names}: "
            "if those members still run behind a network cut, there are two rings now, so stop "
            "them"
        )
    # Find the partitions that got new owners, and whose surviving owners are too few to be sure to
    # hold every acknowledged write.
    if reduced := [
        p for p in partitions_at_risk(before, without=lost) if before.owners[p] != after.owners[p]
    ]:
        texts.append(
            f"the members at {names} are lost, and their data is gone: {len(reduced)} of "
            f"{after.partitions} partitions continue with the remaining copies, and may lack "
            "acknowledged writes, also of atomic keys and locks"
        )
    return texts
