"""Counts how the attempts of transactions end, for operators.

A transaction first *holds* each of its keys, by storing an *intent* there. Then it *commits* the
intent of one key, the *primary*, and *releases* all keys: it applies their intents, or undoes them.
Each step is a Paxos round, whose proposer calls ``TransactionCounts.decide``. An attempt ends as a
commit, as a conflict (a key has changed, or is held by another attempt), or as any other abort.

An attempt is counted by the member that coordinates its primary key, so the sum over all members
includes the transactions of clients and workers. That member counts when it works out the result of
a step, before a majority has accepted the step. If the member then fails, the member that takes
over may count the same attempt again. An attempt that holds no key is not counted.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from typing import Final

from dynamokv.protocol.extensions.paxos.decision import Decision, decide
from dynamokv.protocol.extensions.paxos.holding import KeyHeld
from dynamokv.records.intents import INTENT, Release, intent_in
from dynamokv.records.registers import Register
from dynamokv.wire.messages.atomic import COMMIT, HOLD, AtomicRequest

COMMITS = "transaction_commits"
CONFLICTS = "transaction_conflicts"
ABORTS = "transaction_aborts"

COUNTED_MAX: Final = 1024
"""How many counted attempts are remembered. A Paxos round may work out the same step several times,
and must count its attempt only once.
"""


class TransactionCounts:
    """Adds to the counters of one member."""

    def __init__(self, counters: Counter[str]) -> None:
        self._counters = counters
        self._counted: OrderedDict[bytes, None] = OrderedDict()

    def decide(
        self,
        found: Register | None,
        request: AtomicRequest,
        version: int,
        wall_ms: int,
        fence: int = 0,
    ) -> Decision:
        """Apply a step to the register ``found`` by ``decision.decide``, and count the attempt if
        the step ends it. ``request.content`` is the intent in a hold, and the attempt's id in a
        commit or a release. The other arguments are only passed on.
        """
        try:
            # ``after`` is the new register; None if the step changes nothing.
            outcome, after = decision = decide(found, request, version, wall_ms, fence)
        except KeyHeld:  # the key has the intent of another attempt
            self._count_if_primary(CONFLICTS, request, request.content)
            raise
        if request.action == HOLD:
            if not outcome.applied:
                self._count_if_primary(CONFLICTS, request, request.content)
            # A transaction of one key commits in its hold, and leaves no intent. The request's
            # token, which stays the same in a retry, then identifies the attempt.
            elif after and not after.content.startswith(INTENT):
                self._count(COMMITS, request.token)
        elif request.action == COMMIT:
            if outcome.applied and after:
                self._count(COMMITS, request.content)
        # The step is a release, whose ``expected`` says whether it applies the intent or undoes it.
        elif found and after and request.expected != Release.APPLY:
            has_lost = request.expected == Release.UNDO_AFTER_CONFLICT
            self._count_if_primary(CONFLICTS if has_lost else ABORTS, request, found.content)
        return decision

    def _count_if_primary(self, counter: str, request: AtomicRequest, content: bytes) -> None:
        """Count the attempt of the intent in ``content``, if this request is for its primary."""
        if (intent := intent_in(content)) and intent.primary == request.names[0]:
            self._count(counter, intent.id)

    def _count(self, counter: str, id: bytes) -> None:
        self._counters[counter] += 0 if id in self._counted else 1
        self._counted[id] = None
        if len(self._counted) > COUNTED_MAX:
            self._counted.popitem(last=False)
