"""Readiness messages: explain what a process that is not ready waits for, and what an operator can
do.

They name the addresses that were asked, and each answer. This module only reads state. It must not
change any, or know the caller's timeout.
"""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.membership import seeds
from dynamokv.protocol.membership.joining import Seeker
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.protocol.membership.progress import filling
from dynamokv.protocol.node_state import NodeState

GONE = "if the whole ring is gone, start this process again"


def why_not_ready(life: Lifecycle) -> str:
    """What this member waits for."""
    state, topology = life.state, life.state.topology
    if life.seeker is not None:
        return f"{_asked(life.seeker)}. {_to_do(state, life.seeker)}"
    assert topology is not None
    mine = topology.member(state.node_id)
    voters = [m.address for m in topology.members if m.node_id in topology.voters]
    if mine is not None and mine.address != state.settings.address:
        return (
            f"the ring knows this member at {mine.address}, and it is at {state.settings.address} "
            f"now: most of the members that decide have to be up to write that down: "
            f"{', '.join(voters)}"
        )
    if state.node_id in state.full:
        return "the disk of this member refuses writes: free space"
    progress = filling(life)
    if progress is not None:
        return _copying(life, progress)
    if life.move.is_needed:
        return f"the ring has to take in its new zone or weight; {', '.join(voters)} decide"
    return "the disk has not taken this member's identity yet"


def _asked(seeker: Seeker) -> str:
    answers = [
        f"{seed.decode()} ({seeker.said.get(seed, 'no answer')})" for seed in sorted(seeker.seeds)
    ]
    return f"no place in a ring; asked: {', '.join(answers) or 'none'}"


def _to_do(state: NodeState, seeker: Seeker) -> str:
    if seeker.decider:
        return (
            f"The member at {seeker.decider} decides about this place: it has to be up, and what "
            f"it waits for, as it says, has to come; {GONE}"
        )
    if seeker.found_a_ring:
        return f"A member of the ring has told it to wait, and has to be up; {GONE}"
    now = state.clock.monotonic()
    if now < seeker.hearsay_ends:
        return (
            "Others wait for a place in a ring that this process does not reach, and no other ring "
            "is founded meanwhile: start its members; or, if the whole ring is gone, start those "
            "again that wait for it"
        )
    shared = seeds.shared_seed(state)
    if shared and not seeker.explicit:
        return (
            f"{shared} stands for several processes, and these found a ring only with "
            "expect_members: set it to their number, in each of them"
        )
    return _founding(state, seeker, now)


def _founding(state: NodeState, seeker: Seeker, now: float) -> str:
    """What the founding of a new ring waits for."""
    if seeker.election.winner and not seeker.founder:
        return (
            f"The seeds have elected {seeker.election.winner} to found the ring: start it; or, if "
            "it is gone for good, start the others again with empty data directories"
        )
    if not seeker.founder:
        return (
            f"The seed with the least address, {seeds.founding_addresses(state)[0]}, founds the "
            "ring: is it running, can it be reached from here, and does every list have the same "
            "seeds?"
            f"{_which_seed(state, seeker)}"
        )
    if not seeker.asked_enough(now):
        return (
            "This seed has the least address, so it founds the ring, and only when more than half "
            "of the seeds know of none, since it may have lost its data: start the others; or, to "
            "found a ring without them, set expect_members=1, but only if this ring never had data"
        )
    have = 1 + len(seeker.candidates)
    return (
        f"This process founds the ring with expect_members={seeker.expected}, and {have} of them "
        "are here: start the others, with the same seeds"
    )


def _which_seed(state: NodeState, seeker: Seeker) -> str:
    """Advice for a process whose own address is none of the seeds, though one of them may mean
    it."""
    if any(address in seeker.own for group in state.seeds.values() for address in group):
        return ""
    return (
        f" This process is {state.settings.address}, which is none of the seeds: if one of them "
        "stands for it, pass advertise='...' with that seed"
    )


def _copying(life: Lifecycle, progress: dict[str, Any]) -> str:
    """The progress of a member that has its place, and still copies its data."""
    state, topology = life.state, life.state.topology
    assert topology is not None
    sources = list[str]()
    to_do = "If one of them cannot read its copy, its status() says so, as cannot_give"
    for member in topology.members:
        done = progress["sources"].get(member.node_id.hex())
        if done is not None:
            there = "there"
            if member.node_id not in state.up:
                there, to_do = "not reached", "Start those that are missing"
            elif member.node_id in state.full:
                there = "its disk refuses writes"
            sources.append(f"{member.address} ({'read to the end' if done else there})")
    return (
        f"it has its place in the ring, and copies what belongs there: {progress['rows']} rows so "
        f"far, {progress['partitions']} partitions left, from {', '.join(sources)}. {to_do}. "
        "Started again on the same data directory, this one goes on where it stopped"
    )
