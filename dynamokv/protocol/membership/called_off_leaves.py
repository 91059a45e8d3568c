"""Leaves that are called off: the leader refuses a request that would undo an operator's ``stay``.

A member repeats its ``ChangeRequest`` for a leave until the record has it, and a request may be
delayed. So one may arrive after the leave was called off. ``JoinServer`` asks here about each.

Rules:
    - ``STAYING`` calls off each request for that member's leave which this leader has heard before,
      or whose call began before the record that confirms the stay (``LEAVING_SINCE``).
    - A member that has seen its request granted, and then undone, asks with ``LEAVING_AGAIN``. That
      is granted only if a restart is known to have undone it: under ``leave_on_exit``, a member
      that starts asks to be ``UP``, but a leave for which an operator waits goes on. So a new
      leader, which knows nothing, takes the leave for called off.
    - A host that stops asks without an id. Its leave cannot be called off.
"""

from __future__ import annotations

from dynamokv.protocol.base.effects import Origin
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.ring.record import MemberState
from dynamokv.wire.messages import LEAVING_AGAIN, LEAVING_SINCE, STAYING, ChangeRequest


class CalledOffLeaves:
    """What one member has heard of leaves, as the leader."""

    def __init__(self, ring: RingMap) -> None:
        self._ring = ring
        # By member: the requests for its leave, and whether each is called off.
        self._heard: dict[bytes, dict[Origin, bool]] = {}
        self._restarted: set[bytes] = set()
        self._stayed_in: dict[bytes, int] = {}  # the epoch in which each was last asked to stay

    def on_restart(self, member: bytes) -> None:
        """This member takes its leave back, because it has started again."""
        self._restarted.add(member)

    def refuses(self, origin: Origin, request: ChangeRequest) -> bool:
        """Note a request. Returns whether it asks for a leave that is called off."""
        member = request.node_id
        is_member = self._ring.is_member
        self._heard = {it: heard for it, heard in self._heard.items() if is_member(it)}
        self._restarted = set(filter(is_member, self._restarted))
        self._stayed_in = {it: epoch for it, epoch in self._stayed_in.items() if is_member(it)}
        heard = self._heard.setdefault(member, {})
        if request.state == MemberState.UP:
            self.on_restart(member)
        elif request.state == STAYING:
            self._restarted.discard(member)
            self._heard[member] = dict.fromkeys(heard, True)
            self._stayed_in[member] = self._ring.epoch
        elif request.state > LEAVING_SINCE:
            is_earlier = request.state - LEAVING_SINCE <= self._stayed_in.get(member, 0)
            return heard.setdefault(origin, is_earlier)
        elif request.state == LEAVING_AGAIN:
            return heard.get(origin, False) or member not in self._restarted
        elif request.state == MemberState.LEAVING and origin.id:
            return heard.setdefault(origin, False)
        return False
