"""Detects a write of an atomic key that reaches the Paxos proposer after its own retry was applied.

A key's register remembers its last requests by their *tokens*: unique ids with the time at which
the request began. A retry is marked (``again``), and fails as uncertain if its token may have been
dropped. But a first attempt can be late too. It waits in the socket of a frozen member, while its
sender retries at the next owner. If later writes push its token out, it looks new, and would be
applied twice.

The proposer does not apply such a *suspect* request, but asks its sender to send it again. A sender
that does so has not retried elsewhere, and one that has moved on ignores the question. So wrong
clocks cost a round trip, and never an error.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from dynamokv.ports import Clock
from dynamokv.protocol.extensions.paxos.decision import may_be_forgotten
from dynamokv.wire.messages.atomic import READ, AtomicRequest, date_of
from dynamokv.wire.stored.keys import partition_of
from dynamokv.wire.stored.registers import Register

ASKED_MAX: Final = 4096
"""Suspect requests that a proposer remembers. A forgotten one is asked for once more."""


class LateAttempts:
    """What one proposer knows about requests whose first attempts may still arrive."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # By partition: no request that began later was applied ahead of its first attempt.
        self._youngest_ms: dict[int, int] = defaultdict(int)
        # By token: the ballot under which its sender was asked.
        self._asked: dict[bytes, bytes] = {}

    def is_suspect(
        self, key: bytes, register: Register | None, request: AtomicRequest, ballot: bytes
    ) -> bool:
        """Whether a request is a first attempt that may have been applied already. Call it before
        applying any request, because it also takes note of the two ways in which that happens."""
        if register is not None and register.ballot != ballot:
            # Under another ballot, any retry may have been applied.
            self._note(key, register.youngest_ms())
        if request.again and request.action != READ:
            # This member is about to apply a retry itself.
            self._asked.pop(request.token, None)
            self._note(key, date_of(request.token) or self._clock.wall_ms())
        # ``crowded_ms`` is 0 as long as the register has dropped no token.
        if request.again or register is None or not register.crowded_ms:
            return False
        until_ms = self._youngest_ms[partition_of(key)]
        return until_ms > 0 and may_be_forgotten(register, request, until_ms, self._clock.wall_ms())

    def ask(self, token: bytes, ballot: bytes) -> None:
        """Note that the sender of a suspect request is asked to send it again."""
        self._asked[token] = ballot
        if len(self._asked) > ASKED_MAX:
            del self._asked[next(iter(self._asked))]

    def was_asked(self, token: bytes, ballot: bytes) -> bool:
        """Whether a suspect request is the answer to ``ask``, and may be applied. That holds until
        the ballot ends, or a retry of the request arrives."""
        return self._asked.get(token) == ballot

    def _note(self, key: bytes, began_ms: int) -> None:
        partition = partition_of(key)
        self._youngest_ms[partition] = max(began_ms, self._youngest_ms[partition])
