"""Alerts for operators: what a new record has cost, and why no record can be chosen."""

from __future__ import annotations

from dynamokv.protocol.effects import Effect, Report
from dynamokv.protocol.membership.lost_owners import without_quorum
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.process_state import ProcessState
from dynamokv.ring.record import MemberState, RingRecord, undecidable


def why_undecidable(state: ProcessState) -> str:
    """Why the voters cannot choose a record, and what helps; empty if they can."""
    assert state.topology is not None
    voters = state.topology.voters
    down = [state.address_of(voter) for voter in voters if voter not in state.up]
    full = [state.address_of(voter) for voter in voters if voter in state.full & state.up]
    return undecidable(down, len(voters), full)


def why_unavailable(state: NodeState) -> str:
    """Why some keys have too few owners, and what helps."""
    silent = set(state.member_ids) - (state.up - state.slow)
    faults = (
        (silent, "{} cannot be reached"),
        (state.peers_in_doubt, "{} is in doubt"),
        (state.full, "the disk refuses writes at {}"),
    )
    texts = [text.format(", ".join(sorted(map(state.address_of, it)))) for it, text in faults if it]
    causes = "; ".join(filter(None, (*texts, why_undecidable(state))))
    return f"too few owners of some keys are reachable: {causes}"


def losses(before: RingRecord | None, after: RingRecord) -> list[Effect]:
    """Log lines if the ring went on without most voters, or without most copies of a partition."""
    if before is None:
        return []
    forced = after.recoveries > before.recoveries
    if not forced and after.epoch != before.epoch + 1:
        # Members that are missing after several records may have left in good order.
        return []
    staying = {m.node_id for m in after.members if m.state is not MemberState.LOST}
    named = {m.node_id for m in after.members}
    lost = {
        m.node_id: m.address
        for m in before.members
        if m.node_id not in staying and (m.node_id in named or m.state is not MemberState.LEAVING)
    }
    if not lost:
        return []
    names, texts = ", ".join(sorted(lost.values())), []
    if forced:
        texts.append(
            f"the ring was recovered without a majority of its voters, and has removed {names}: "
            "if those members still run behind a network cut, there are two rings now, so stop "
            "them"
        )
    if bereft := [p for p in without_quorum(before, lost) if before.owners[p] != after.owners[p]]:
        texts.append(
            f"the members at {names} are lost, and their data is gone: {len(bereft)} of "
            f"{after.partitions} partitions continue with the remaining copies, and may lack "
            "acknowledged writes, also of atomic keys and locks"
        )
    return [Report("ring", "WARNING", text) for text in texts]
