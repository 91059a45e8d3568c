"""Measures round trips to members, in a process that runs no failure detector: a client, or a
member that is still joining.

As its ping, a process asks for the member's feature level (its protocol version). A member answers
that question at once, and each connection begins with it anyway.

The core passes each such question through ``note_sent``, and each answer to ``on_answer``. The
times go into ``state.round_trips``, by which requests prefer near members and wait longer for far
ones. The methods send nothing themselves: they return ``Send`` effects for the runtime.
"""

from __future__ import annotations

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.process_state import ProcessState


class Pings:
    """The unanswered pings of one process: for each member, the times at which they were sent."""

    def __init__(self, state: ProcessState) -> None:
        self._state = state
        self._asked: dict[bytes, list[float]] = {}
        self._turn = 0  # selects the member that ``upkeep`` pings next
        self._activity = state.requests.last_id  # the argument of the last ``upkeep``

    def note_sent(self, questions: list[Effect]) -> list[Effect]:
        """Note that these questions are sent now, and return them."""
        now = self._state.clock.monotonic()
        for question in questions:
            assert type(question) is Send
            asked = self._asked.get(question.peer, ())
            recent = [at for at in asked if now - at < limits.ANSWER_LOST_SECONDS]
            self._asked[question.peer] = [*recent, now]
        return questions

    def on_answer(self, member: bytes) -> list[Effect]:
        """Record the round trip of an answer. If a new member seems far away, return another ping:
        one of the two processes may only have paused."""
        state = self._state
        asked = self._asked.get(member)
        if not asked:
            return []
        # An answer does not say to which ping it belongs. But a connection keeps messages in order,
        # so take the oldest ping. If that ping was lost, the measured time is too long, which does
        # no harm.
        is_unsure = state.round_trips.measure(member, state.clock.monotonic() - asked.pop(0))
        return self.note_sent([Send(member, state.features.question)]) if is_unsure else []

    def on_peer_down(self, member: bytes) -> None:
        """The questions on a broken connection are lost."""
        self._asked.pop(member, None)

    def upkeep(self, activity: int) -> list[Effect]:
        """Called once a second. Ping the next member in rotation, and every member whose round
        trips seem to rise. ``activity`` is a number that changes with each call of the
        application."""
        state = self._state
        if activity == self._activity:
            return []  # an idle client sends nothing
        self._activity = activity
        up = [member for member in state.ring.member_ids if member in state.peers.up]
        self._turn += 1
        due = [
            member
            for at, member in enumerate(up)
            if at == self._turn % len(up) or member in state.round_trips.rising
        ]
        return self.note_sent([Send(member, state.features.question) for member in due])
