"""Readiness messages: what a process that is not ready waits for, and what an operator can do.

``why_not_ready`` makes the text of the error when a join times out, and the reason that the health
check gives. It only reads the process's ``Lifecycle``, and names the first of these steps that is
not done:

1. Without a topology, its ``Seeker`` asks the seeds for a place in a ring. If no seed knows a ring,
one of them, the *founder*, creates it.
2. After a restart, the member checks that no other ring or copy of it has taken over.
3. The voters record the member's address, zone and weight, if these are new.
4. A new member copies its partitions.
"""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.membership.agreeing.progress import filling
from dynamokv.protocol.membership.health.alerts import with_cure
from dynamokv.protocol.membership.joining import seeds
from dynamokv.protocol.membership.joining.seeker import SearchState, Seeker
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.protocol.membership.phase import Phase
from dynamokv.protocol.node_state import NodeState

GONE = "if the whole ring is gone, restart this process"


def why_not_ready(life: Lifecycle) -> str:
    """What this process waits for, followed by advice if the ring lacks a majority."""
    return with_cure(life.state, _waits_for(life))


def _waits_for(life: Lifecycle) -> str:
    state = life.state
    health = state.health
    if life.seeker is not None:  # step 1
        return f"{_asked(life.seeker)}. {_to_do(state, life.seeker)}"
    # Step 2. ``refusal`` is set if the member serves nothing, as after it has lost that check.
    if health.refusal or life.phase is Phase.CHECKING:
        asking = "this member is asking its seeds and peers whether its ring is still theirs"
        # ``why_behind`` is empty unless the member waits for a newer ring record.
        return health.refusal or life.meetings.why_behind() or asking
    topology = state.ring.record
    mine = topology.member(state.node_id)
    voters = topology.voter_addresses
    if mine is not None and mine.address != state.settings.address:  # step 3
        return (
            f"this member has moved from {mine.address} to {state.settings.address}, and a "
            f"majority of the voters must be up to record the new address: {', '.join(voters)}. "
            "Start them, or most other members of its region, and name one in seeds; or start "
            "this member at its old address"
        )
    if state.node_id in state.peers.full:
        return "the disk of this member refuses writes: its log has the cause, such as a full disk"
    progress = filling(life)  # step 4
    if progress is not None:
        return _copying(life, progress)
    if life.move.correction:  # step 3: its entry in the record differs from its settings
        return (
            "the voters have not recorded this member's new zone or weight yet: "
            f"{', '.join(voters)}"
        )
    if not life.identity.is_durable:
        return "this member's identity is not written to its disk yet"
    return (
        "this member has joined the ring, and gets its partitions when earlier changes are done: "
        "see changes in the status() of a member"
    )


def _asked(seeker: Seeker) -> str:
    answers = [
        f"{seed.decode()} ({seeker.said.get(seed, 'no answer')})" for seed in sorted(seeker.seeds)
    ]
    return f"this process has not joined a ring; it asked: {', '.join(answers) or 'no seed'}"


def _to_do(state: NodeState, seeker: Seeker) -> str:
    """The advice for a process that has found no place in a ring."""
    if seeker.search is SearchState.REFETCHING:
        return (
            "This member's stored topology is damaged, so it needs that of another member: start "
            "the other members, and name them in seeds"
        )
    if seeker.leader:  # the leader, which admits new members, is known
        return (
            f"The member at {seeker.leader} admits new members: check that it is up, and resolve "
            f"what its answer names; {GONE}"
        )
    if seeker.search is SearchState.REJOINING:
        return (
            "This host was in a ring before, and waits for it: start its other hosts, last seen at "
            f"{', '.join(state.settings.former_ring)}, and name one in seeds; if they are gone "
            "with their disks, move the data directories of the hosts that wait aside, keep them, "
            "and restart these hosts to found an empty ring. `python -m dynamokv rescue` backs up "
            "the keys in their folders 'removed'"
        )
    if seeker.knows_ring:
        return (
            f"A member of the ring told this process to wait: check that this member is up; {GONE}"
        )
    now = state.clock.monotonic()
    if now < seeker.hearsay_ends:  # only another waiting process has told of a ring
        return (
            "Other processes wait to join a ring that this process cannot reach, so no new ring "
            "is founded: start the members of that ring; if the whole ring is gone, restart the "
            "waiting processes"
        )
    return _founding(state, seeker, now)


def _founding(state: NodeState, seeker: Seeker, now: float) -> str:
    """What the founding of a new ring waits for."""
    if seeker.election.winner and not seeker.is_founder:
        return (
            f"The seeds have elected {seeker.election.winner} to found the ring: start that seed; "
            "if it is permanently gone, move the data directories of the other seeds aside, keep "
            "them, and restart these seeds"
        )
    if not seeker.is_founder:
        return (
            f"The seed with the lowest address, {seeds.founding_addresses(state)[0]}, founds the "
            "ring: check that it is running and reachable from this host, and that all processes "
            f"have the same seeds.{_which_seed(state, seeker)}"
        )
    if slow := b", ".join(seeker.slow_seeds(now)).decode():
        return (
            f"Before it founds a ring, this process waits up to {seeds.SLOW_SECONDS:.0f} s for the "
            f"answer of {slow}, which may know one: check that seed, or raise the timeout"
        )
    if not seeker.asked_enough(now):  # too few seeds have said that they know no ring
        return (
            "This seed has the lowest address, so it founds the ring. Because it may have lost "
            "its data, it first needs more than half of the seeds to confirm that no ring "
            "exists: start the other seeds. To found a ring without them, set expect_members=1, "
            "but only if this ring never had data"
        )
    have = 1 + len(seeker.candidates)  # this process, and those that ask it for a place
    # It waits until the seeds' names have resolved to the same addresses for a while.
    if not seeker.has_settled(state, now) or have >= seeker.expected:
        return (
            "This process founds the ring in some seconds, unless the seeds resolve to further "
            "processes, or the members of an existing ring call"
        )
    return (
        f"This process founds the ring when {seeker.expected} processes are running, and it has "
        f"found {have}: start the others with the same seeds, or lower expect_members"
    )


def _which_seed(state: NodeState, seeker: Seeker) -> str:
    """Advice for a process whose address is not among the seeds.

    One of the seeds may be another name for this process.
    """
    if any(address in seeker.own for group in state.seeds.values() for address in group):
        return ""
    return (
        f" This process's address, {state.settings.address}, is not among the seeds: if a seed is "
        "another name for this process, pass that seed as advertise='...'"
    )


def _copying(life: Lifecycle, progress: dict[str, Any]) -> str:
    """The progress of a member that is in the ring record, and still copies its data."""
    state = life.state
    topology = state.ring.record
    sources = list[str]()
    to_do = "If these numbers stop changing, check cannot_give in each source's status()"
    for member in topology.members:
        done = progress["sources"].get(member.node_id.hex())
        if done is not None:
            condition = "reachable"
            if member.node_id not in state.peers.up:
                condition = "not reached"
                to_do = "Start the members that are not reached"
            elif member.node_id in state.peers.full:
                condition = "its disk refuses writes"
            sources.append(f"{member.address} ({'fully copied' if done else condition})")
    return (
        f"this member has joined the ring, and is copying its partitions: {progress['rows']} rows "
        f"so far, {progress['partitions']} partitions left, from {', '.join(sources)}. {to_do}. "
        "After a restart with the same data directory, the copy continues where it stopped"
    )
