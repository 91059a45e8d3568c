"""Attendance: which members have said that they stop, and which are expected back in a moment.

The *leader*, the member that plans the moves of partitions, has to treat an absent member
differently if it restarts, leaves or has crashed: a restart should move no data, while a host that
is thrown away needs its partitions moved at once. A broken connection looks the same in all three
cases.

So a member that is about to stop repeats a ``StopNotice`` to all others (``hand_over.py``). It
either stops permanently (``for_good``), or returns with its disk. It stops *on a guess* if it
assumes that its host ends, although the web server may only be replacing its worker process. A
notice is *urgent* if there is no time left to copy the member's partitions to new owners.

``presence`` summarizes the notices, and the leader plans its moves by that summary. The summary is
soft state, and not part of the ring record. Every member keeps it, so that a new leader can go on
at once.

Rules:
    - A notice ends when its sender returns, or runs on without repeating it. Otherwise a member
      that has restarted would never get partitions again.
    - If a member goes down after a notice, its notice does not expire, and counts as urgent. The
      member was probably killed before its hand-over had ended.
    - A member that has closed without a notice is probably restarting, and is awaited for some
      seconds. So is a member that has not been reached yet. A member that has crashed is awaited
      for one second.
    - If a member stops on a guess, its host may come back, possibly as a new member.
"""

from __future__ import annotations

from typing import Final

from dynamokv import limits
from dynamokv.ports import Clock
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.peers import Peers
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.ring.replanning import Presence
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.stops import StopNotice

NOTICE_SECONDS: Final = 3.0
"""A notice holds for this long, while its sender is up."""

RESTART_SECONDS: Final = 6.0
"""A web server replaces the worker that runs a member within this time."""

REJOIN_SECONDS: Final = 2 * RESTART_SECONDS
"""After a wrong guess, a host is in the ring again within this time."""


class _Notice(NamedTuple):
    """A member's last notice, and when it ends unless it is repeated."""

    message: StopNotice
    expires_at: float


class Attendance:
    """The attendance as one member sees it. Times are monotonic seconds."""

    def __init__(self, ring: RingMap, peers: Peers, clock: Clock) -> None:
        self._ring = ring
        self._peers = peers
        self._clock = clock
        self._notices: dict[NodeId, _Notice] = {}
        self._awaited_until: dict[NodeId, float] = {}
        self._crashed_at: dict[NodeId, float] = {}
        self._guessed_at: dict[NodeId, float] = {}

    def on_notice(self, member: NodeId, notice: StopNotice) -> None:
        now = self._clock.monotonic()
        self._notices[member] = _Notice(notice, now + NOTICE_SECONDS)
        self._guessed_at.pop(member, None)
        if notice.is_guess and member != self._ring.node_id:
            self._guessed_at[member] = now

    def may_come_back(self) -> set[NodeId]:
        """The present or former members that have lately announced a stop on a guess."""
        since = self._clock.monotonic() - REJOIN_SECONDS
        return {member for member, at in self._guessed_at.items() if at > since}

    def on_peer_down(self, member: NodeId) -> None:
        """Note that a member's connection broke, and await the member for a while.

        The member is in ``peers.stopping`` if it has announced a clean shutdown.
        """
        # After a crash, it is awaited for ``JOINT_SECONDS``, which is one second.
        seconds = RESTART_SECONDS if member in self._peers.stopping else limits.JOINT_SECONDS
        if self._ring.is_member(member):
            self._awaited_until.setdefault(member, self._clock.monotonic() + seconds)
            if member not in self._peers.stopping and member not in self._notices:
                self._crashed_at.setdefault(member, self._clock.monotonic())

    def has_crash_since(self, since: float) -> bool:
        """Whether a member has gone without any notice since that time, and is still down."""
        return any(at >= since for at in self._crashed_at.values())

    def on_return(self, member: NodeId) -> list[Effect]:
        """Note that a member is up again."""
        self._crashed_at.pop(member, None)
        # Drop the notice only if the member was awaited, which shows that it had really gone. Any
        # other member may still be about to stop.
        if self._awaited_until.pop(member, None) is not None:
            self._notices.pop(member, None)
        return []

    def on_topology_changed(self, _: frozenset[int]) -> None:
        """Begin to await the members that are down and not awaited yet. Forget former members."""
        until = self._clock.monotonic() + RESTART_SECONDS
        down = [member for member in self._ring.member_ids if member not in self._peers.up]
        self._awaited_until = {member: self._awaited_until.get(member, until) for member in down}
        self._crashed_at = {m: at for m, at in self._crashed_at.items() if m in down}
        self._notices = {m: it for m, it in self._notices.items() if self._ring.is_member(m)}
        self._guessed_at = {m: self._guessed_at[m] for m in self.may_come_back()}

    def presence(self) -> Presence:
        """Who is up, who is awaited, and who stops: permanently (``exiting``), or for a restart
        (``pausing``). This also drops the notices that have expired."""
        peers = self._peers
        now = self._clock.monotonic()
        self._notices = {
            m: it for m, it in self._notices.items() if now < it.expires_at or m not in peers.up
        }
        notices = {member: it.message for member, it in self._notices.items()}
        awaited = {member for member, until in self._awaited_until.items() if now < until}
        return Presence(
            up=frozenset(peers.up.intersection(self._ring.member_ids)),
            full=frozenset(peers.full),
            awaited=frozenset(awaited - notices.keys()),
            exiting=frozenset(m for m, notice in notices.items() if notice.for_good),
            pausing=frozenset(m for m, notice in notices.items() if not notice.for_good),
            urgent=frozenset(
                m for m, notice in notices.items() if notice.is_urgent or m not in peers.up
            ),
        )
