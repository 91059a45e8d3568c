"""Disk stall detection: a disk that does not answer counts as failed, until it answers again.

A member with a hanging disk answers every probe, so only the member itself can notice. It first
reports the stall. Then it *withdraws*: it leaves calls, leases and leadership to other members,
just as it does if its disk refuses writes. Its copy falls behind, so that copy is not read either,
and peers keep the writes that the member misses as hints.

Rules:
    - The member checks its unfinished disk jobs periodically. The time between two checks counts
      only up to a limit, so a process that was paused does not blame its disk.
    - A member withdraws only while each of its partitions has a majority of sound owners without
      it. An owner is sound if it is up, has a working disk, and has lost no writes. A slow disk is
      better than none, so a lone member stays, and so do members that are all slow.
    - A member does not withdraw until a moment after its report. By then it has heard of other
      members whose disks have stalled at the same time.
    - Once it has withdrawn, calls that already wait for its disk go on with the other owners.
    - A member that cannot withdraw refuses new writes while too many writes wait for its disk.
    - The stall ends when the disk has been quick for a while. A withdrawn member tests its disk
      every second, by writing the row with its identity.
    - A write that waits for a compaction counts as a stall too, because it makes no difference to
      the caller why the write waits.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Report
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import JointOwners
from dynamokv.types import NodeId

SLOW_SECONDS: Final = 0.7
"""A disk is quick while no job is seen to last this long."""

STALL_SECONDS: Final = 1.4
"""A job that is seen to last this long is a stall. The job may really be up to a second older,
because a quick disk is checked only once a second.
"""

WITHDRAW_SECONDS: Final = 1.2
"""The time from the report of a stall to the withdrawal. It exceeds a second because other members,
whose disks may have stalled too, can take a second longer to notice that.
"""

QUICK_SECONDS: Final = 2.5
"""How long a disk has to be quick to end a stall: enough for a test write to show as slow."""

LOOK_SECONDS: Final = 0.25
"""The time between two checks of a slow disk. A quick disk is checked once a second."""

BACKLOG_BYTES_MAX: Final = 16 * limits.MiB
"""The most bytes of writes that may wait for a stalled disk. Writes stay queued after their calls
have timed out."""

_WAITING: Final = "this member's disk has stalled, and writes wait until it answers again"
_WITHDRAWN: Final = "this member's disk has stalled, so other owners serve until it answers again"


def why_stalled(state: NodeState) -> str:
    """The stall of this member's disk as a text for operators; empty without one."""
    if state.node_id not in state.peers.stalled:
        return ""
    return _WITHDRAWN if state.health.stalled else _WAITING


class DiskWatch(Mechanism):
    """Watches the disk of one member. A *look* asks the store which *jobs*, such as writes, are
    unfinished. Times are monotonic seconds.

    Args:
        reach: spreads this member's stall by the failure detector's gossip, and learns of the
            stalls of other members.
        on_withdrawn: is called with each member that withdraws, this one or a peer.
    """

    upkeep_needs_ready = True

    def __init__(self, reach: Reachability, on_withdrawn: Callable[[NodeId], list[Effect]]) -> None:
        self._state = reach.state
        self._reach = reach
        self._on_withdrawn = on_withdrawn
        self._withdrawn: set[NodeId] = set()
        self._waited: dict[Hashable, float] = {}  # seconds, by unfinished job
        self._looked_at = self._slow_at = -inf
        self._stalled_at = inf  # when the stall began; infinite without one

    def tick(self, now: float) -> list[Effect]:
        """Look again at a slow disk, and report the members that have withdrawn since the last
        tick."""
        effects = self.upkeep(now) if now >= self.due else []
        withdrawn = self._state.peers.withdrawn
        if withdrawn != self._withdrawn:
            for member in sorted(withdrawn - self._withdrawn):
                effects += self._on_withdrawn(member)
            self._withdrawn = set(withdrawn)
        return effects

    def upkeep(self, now: float) -> list[Effect]:
        """Look at the disk, and tell this member and its peers what has changed. The node calls
        this once a second. While the disk has unfinished jobs or a stall, ``tick`` calls it more
        often."""
        state = self._state
        waited = self._longest_wait(now)
        is_slow = waited >= SLOW_SECONDS
        was_stalled = self._stalled_at < inf
        if is_slow:
            self._slow_at = now
        if waited >= STALL_SECONDS:
            self._stalled_at = min(self._stalled_at, now)
        elif now - self._slow_at >= QUICK_SECONDS:
            self._stalled_at = inf
        is_stalled = self._stalled_at < inf
        self.due = now + LOOK_SECONDS if waited or is_stalled else inf
        if not (is_stalled or was_stalled):
            return []
        had_withdrawn = state.health.stalled  # set only by a withdrawal, not by every stall
        has_lasted = now - self._stalled_at >= WITHDRAW_SECONDS
        withdraws = has_lasted and (is_slow or had_withdrawn) and self._can_be_spared()
        is_backlogged = is_stalled and state.reader.backlog_bytes() > BACKLOG_BYTES_MAX
        state.health.on_stall(withdraws=withdraws, is_backlogged=is_backlogged)
        # This member has withdrawn, or too many writes wait for its disk.
        if state.health.holds_off_writes:
            # Repair would queue further writes, and its scans could block the event loop.
            state.load.background_rate.suspend(now + limits.UPKEEP_SECONDS)
        if (is_stalled, withdraws) == (was_stalled, had_withdrawn):
            return []
        state.counters["disk_stalls"] += 0 if was_stalled else 1
        effects = self._reach.on_stall(is_stalled=is_stalled, withdraws=withdraws)
        if is_stalled:
            return [*effects, Report("storage", "WARNING", _WITHDRAWN if withdraws else _WAITING)]
        return [*effects, Report("storage", "INFO", "this member's disk answers again")]

    def _longest_wait(self, now: float) -> float:
        """For how many seconds the oldest unfinished job has been seen."""
        limit = LOOK_SECONDS if self.due < inf else limits.UPKEEP_SECONDS
        passed = min(now - self._looked_at, limit)
        before = self._waited
        jobs = self._state.reader.disk_waits()
        self._looked_at = now
        self._waited = {job: before[job] + passed if job in before else 0.0 for job in jobs}
        return max(self._waited.values(), default=0.0)

    def _can_be_spared(self) -> bool:
        """Whether each group of owners that includes this member has a majority without it."""
        ring = self._state.ring
        peers = self._state.peers
        me = self._state.node_id
        silent = {it for it in peers.slow if self._reach.is_silent(it)}
        # Sound members answer probes, have a working disk, and have lost no writes. This member is
        # not among them, because it has already reported the trouble with its disk.
        sound = peers.up - silent - peers.full - peers.stalled - peers.in_doubt
        # Late in a move, requests also need a majority of the partition's next owners.
        moving = [joint for joint in ring.requested if type(joint) is JointOwners]
        groups = {*ring.owners, *(joint.next_owners for joint in moving)}
        # With regions, calls may need a majority of the owners in this member's region. ``abroad``
        # has the members of the other regions.
        groups |= {tuple([it for it in owners if it not in ring.abroad]) for owners in groups}
        return all(
            2 * len(sound.intersection(group)) > len(group) for group in groups if me in group
        )
