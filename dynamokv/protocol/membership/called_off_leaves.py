"""Cancelled leaves: the leader refuses a late request to leave that would undo an operator's stay.

An operator calls ``leave`` to take a member out of the ring, and ``stay`` to call that off. The
member that serves the call repeats its request to the leader until the ring record shows the leave.
Requests may be delayed, so one may arrive after the ``stay``, and would start the leave again.

The leader passes every ``ChangeRequest`` to ``note_request``. Its field ``state`` says what is
asked for::

    state                   who sends it                           refused if
    UP                      a leaving member that has restarted    never
    STAYING                 an operator's ``stay``                 never
    LEAVING, with the id 0  a host that shuts down                 never
    LEAVING_SINCE + epoch   an operator's ``leave`` of that epoch  the call began before a stay
    LEAVING_AGAIN           a ``leave`` whose member was leaving,  it was first heard before a stay,
                            and is ``UP`` again                    or no restart is known

The last row tells two cases apart. With the setting ``leave_on_exit``, a member that restarts takes
back its own leave. That must not cancel a leave for which an operator still waits, whereas a
``stay`` must. A new leader has heard of neither, and refuses, so that it never undoes a ``stay``.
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
        # By member: the requests for its leave (each named by its sender and id), and whether each
        # is called off.
        self._heard: dict[bytes, dict[Origin, bool]] = {}
        self._restarted: set[bytes] = set()  # members that have restarted since their last stay
        self._stayed_in: dict[bytes, int] = {}  # the epoch in which each was last asked to stay

    def on_restart(self, member: bytes) -> None:
        """This member takes its leave back, because it has started again."""
        self._restarted.add(member)

    def note_request(self, origin: Origin, request: ChangeRequest) -> bool:
        """Remember a request, and return whether it asks for a leave that is called off."""
        self._forget_former_members()
        member = request.node_id
        asked_for = request.state
        heard = self._heard.setdefault(member, {})
        if asked_for == MemberState.UP:
            self.on_restart(member)
        elif asked_for == STAYING:
            self._restarted.discard(member)
            self._heard[member] = dict.fromkeys(heard, True)  # all leaves so far are called off
            self._stayed_in[member] = self._ring.epoch
        elif asked_for > LEAVING_SINCE:
            call_epoch = asked_for - LEAVING_SINCE
            began_before_stay = call_epoch <= self._stayed_in.get(member, 0)
            return heard.setdefault(origin, began_before_stay)
        elif asked_for == LEAVING_AGAIN:
            return heard.get(origin, False) or member not in self._restarted
        return False

    def _forget_former_members(self) -> None:
        is_member = self._ring.is_member
        self._heard = {it: heard for it, heard in self._heard.items() if is_member(it)}
        self._restarted = set(filter(is_member, self._restarted))
        self._stayed_in = {it: epoch for it, epoch in self._stayed_in.items() if is_member(it)}
