"""Detects a write of an atomic key that reaches the Paxos proposer after its own retry was applied.

Each write has a *token*: a unique id that includes the time at which the write began. A key's
*register*, its stored state, keeps the tokens of its last writes, so that none is applied twice. A
retry has the flag ``request.again``, and fails as uncertain if its token may have been dropped. A
first attempt has no such flag, and needs another guard. For example:

1. An increment waits in the socket of member A, which is frozen.
2. Its sender retries at member B, which applies it.
3. Later writes push its token out of the register.
4. A wakes up. The first attempt looks new, and would increment a second time.

The proposer does not apply such a *suspect* request, but asks its sender to resend it, still as a
first attempt. A sender that does so has not retried elsewhere, and one that has retried ignores the
question. So a false suspicion, which a wrong clock can cause, costs a round trip and causes no
error.

The Paxos round (``operation.py``) calls ``is_suspect``, and for a suspect ``was_asked``. If the
sender has not been asked yet, the round calls ``ask`` and sends the question.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from dynamokv.ports import Clock
from dynamokv.protocol.extensions.paxos.decision import may_be_forgotten
from dynamokv.records.keys import partition_of
from dynamokv.records.registers import Register
from dynamokv.wire.messages.atomic import READ, AtomicRequest, date_of

ASKED_MAX: Final = 4096
"""The most suspect requests that a proposer remembers. If it has forgotten one, it asks the sender
to resend that request once more.
"""


class LateAttempts:
    """What one proposer knows about requests whose first attempts may still arrive."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # By partition: the latest start time of any write that may have been applied as a retry. A
        # write that began after this time cannot have been overtaken by its own retry.
        self._youngest_ms: dict[int, int] = defaultdict(int)
        # By token: the ballot under which its sender was asked.
        self._asked: dict[bytes, bytes] = {}

    def is_suspect(
        self, key: bytes, register: Register | None, request: AtomicRequest, ballot: bytes
    ) -> bool:
        """Whether a request is a first attempt that may have been applied already. Call it before
        applying any request, because it also keeps ``_youngest_ms`` up to date."""
        if register is not None and register.ballot != ballot:
            # The register was written under another ballot, perhaps by another member. Any of its
            # writes, up to the one that began last, may have been a retry.
            self._note(key, register.youngest_ms())
        if request.again and request.action != READ:
            # This member is about to apply a retry itself.
            self._asked.pop(request.token, None)
            self._note(key, date_of(request.token) or self._clock.wall_ms())
        # ``crowded_ms`` is the latest start time among the dropped tokens; 0 if there are none.
        if request.again or register is None or not register.crowded_ms:
            return False
        until_ms = self._youngest_ms[partition_of(key)]
        # A write is suspect if a retry may have overtaken it (it began by ``until_ms``), and its
        # token may have been dropped (it began by ``crowded_ms``, and is not in the register).
        return until_ms > 0 and may_be_forgotten(register, request, until_ms, self._clock.wall_ms())

    def ask(self, token: bytes, ballot: bytes) -> None:
        """Note that the sender of a suspect request is asked to resend it."""
        self._asked[token] = ballot
        if len(self._asked) > ASKED_MAX:
            del self._asked[next(iter(self._asked))]

    def was_asked(self, token: bytes, ballot: bytes) -> bool:
        """Whether a suspect request has been resent in answer to ``ask``, and so may be applied.
        The question counts only under the same ballot, and only until a retry of the request
        arrives.
        """
        return self._asked.get(token) == ballot

    def _note(self, key: bytes, began_ms: int) -> None:
        partition = partition_of(key)
        self._youngest_ms[partition] = max(began_ms, self._youngest_ms[partition])
