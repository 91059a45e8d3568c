"""Late first attempts: a request may reach its coordinator after its repetition was applied.

The request has waited in the socket of a frozen member, while its sender retried at the next owner.
If later writes have evicted its token, the request looks new, and would be applied twice.

Rules:
    - Only two things can have applied a first attempt: another ballot, or a repetition at this
      node. So the coordinator keeps, for each partition, the date of the youngest request of either
      kind.
    - A first attempt is *suspect* if it is no younger than that, and may have been crowded out. The
      coordinator does not apply it, but asks its sender to send it again.
    - A sender that does so has not repeated the request elsewhere, so this copy is applied. That
      holds until the ballot ends, or a repetition arrives. A sender that has moved on ignores the
      question. So wrong clocks cost a round trip, and never an error.
"""

from __future__ import annotations

from typing import Final

from dynamokv.wire.messages.atomic import AtomicRequest, date_of
from dynamokv.wire.stored.registers import Register

ASKED_MAX: Final = 4096
"""Suspect requests that a coordinator remembers. A forgotten one is asked for once more."""


class LateAttempts:
    """What one coordinator knows about requests that may have been applied without it."""

    def __init__(self) -> None:
        self._youngest_ms: dict[int, int] = {}
        # By token: the ballot in which its sender was asked.
        self._asked: dict[bytes, bytes] = {}

    def took_over(self, partition: int, register: Register) -> None:
        """This node builds on a register of another ballot."""
        self._note(partition, register.youngest_ms())

    def saw_repetition(self, partition: int, request: AtomicRequest, wall_ms: int) -> None:
        """This node decides on a repeated request, whose first attempt may still come."""
        self._asked.pop(request.token, None)
        self._note(partition, date_of(request.token) or wall_ms)

    def youngest_ms(self, partition: int) -> int:
        """No first attempt that began later can have been applied."""
        return self._youngest_ms.get(partition, 0)

    def ask(self, token: bytes, ballot: bytes) -> None:
        """The sender of a suspect request is asked to send it again."""
        self._asked[token] = ballot
        if len(self._asked) > ASKED_MAX:
            del self._asked[next(iter(self._asked))]

    def was_asked(self, token: bytes, ballot: bytes) -> bool:
        """Whether a first attempt is the answer to ``ask``."""
        return self._asked.get(token) == ballot

    def _note(self, partition: int, date_ms: int) -> None:
        self._youngest_ms[partition] = max(date_ms, self.youngest_ms(partition))
