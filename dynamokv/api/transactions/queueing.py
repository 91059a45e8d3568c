"""Per-key queues for the transactions of one handle, so that they do not compete for a key.

A *handle* is a member or client object. The queues themselves are those of ``plumbing/turns.py``.
Only the first caller in a queue has its *turn*. The writes of an indexed bucket also queue here, to
share one commit (``indexes/shared_commits.py``). A waiting caller then *offers* its write, and the
caller that has the turn commits it together with its own.

Rules:
    - A transaction queues at the first key at which it loses a conflict. Otherwise a hundred
      callers would spend their timeouts on attempts of which only one can win.
    - As in ``update``, the default timeout of a waiting caller restarts whenever a caller ahead of
      it has been served.
    - ``update`` has separate queues. It keeps its turn while it writes, and the write of an indexed
      item is a transaction. In a common queue, that write would wait behind its own update.
"""

from __future__ import annotations

from math import inf
from typing import Any, Final, Self

from dynamokv import errors, limits
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.turns import Turn
from dynamokv.util.durations import Duration

TURN_SECONDS_MAX: Final = 2.0
"""The caller ahead loses its turn after this time, or after half of a waiting caller's timeout.
This time is long enough to wait until a dead transaction that holds the key is aborted, and then to
commit.
"""


class _OfferingTurn(Turn):
    """A ``Turn`` with the write that its caller offers, if it offers one."""

    offer: Any = None

    @property
    def front(self) -> list[Any]:
        """The first places of its queue, as many as one commit can serve."""
        return self._queue[: limits.TRANSACTIONS_AT_ONCE]

    def admit(self) -> None:
        """Go to the end of the queue, however many tasks wait."""
        self.is_refused = False
        self._is_queued = True
        self._queue.append(self)


class TransactionTurn:
    """The place of a transaction in at most one queue, until the end of a ``with`` block.

    Attributes:
        patience: the seconds after which a caller ahead loses its turn; ``inf`` for never.
        timeout: the ``timeout`` that the caller passed; None for the default.
    """

    def __init__(self, scope: Scope, timeout: Duration | None = None) -> None:
        self.patience = TURN_SECONDS_MAX
        self._handle = scope.pending  # serves only as an identity, of which each handle has one
        self._now = scope.clock.monotonic
        self.timeout = timeout
        self._turn: _OfferingTurn | None = None

    def enter(self, name: bytes | None, among: object = None) -> bool:
        """Join the queue of the key ``name``, and return whether other callers are ahead. Does
        nothing if ``name`` is None, or if this transaction has joined a queue before. Callers that
        pass different objects as ``among`` get separate queues for the same key.
        """
        if self._turn is not None or name is None:
            return False
        self._turn = _OfferingTurn((self._handle, among), name, self._now)
        return not self._turn.enter()

    def enter_before(self, name: bytes, later: TransactionTurn) -> None:
        """Join the queue of the key ``name`` just before ``later``, which is in that queue and has
        not begun its work."""
        assert later._turn is not None
        self._turn = _OfferingTurn((self._handle, None), name, self._now)
        self._turn.enter_before(later._turn)

    def enter_to_finish(self, work: object) -> None:
        """Join the queue for ``work``, which has begun already and which any caller in that queue
        may finish. These callers are admitted even if too many tasks wait, and none loses its turn.
        """
        self.patience = inf
        self._turn = _OfferingTurn(work, b"", self._now)
        self._turn.admit()

    @property
    def is_behind(self) -> bool:
        """Whether this transaction has to call ``wait`` before it goes on: a caller is ahead of it,
        or the queue has refused it because too many tasks wait, for which ``wait`` raises."""
        return self._turn is not None and (self._turn.is_refused or self._turn.ahead is not None)

    @property
    def is_first(self) -> bool:
        """Whether this transaction has the turn, and has not lost it."""
        return self._turn is not None and self._turn.front[:1] == [self._turn]

    @property
    def is_lost(self) -> bool:
        """Whether a caller behind this transaction has run out of patience, and taken its turn
        away.
        """
        return self._turn is not None and self._turn.is_lost

    def keep(self) -> None:
        """From now on, no caller behind this transaction can take its turn away."""
        assert self._turn is not None
        self._turn.is_kept = True

    def offer(self, write: object) -> None:
        """Show a write to the other callers of its queue."""
        assert self._turn is not None
        self._turn.offer = write

    def offers(self) -> list[Any]:
        """The offers at the front of its queue, in order; None for a caller that has made none."""
        assert self._turn is not None
        return [it.offer for it in self._turn.front]

    def offers_behind(self) -> list[Any]:
        """The ``offers`` behind this caller, if it has the turn."""
        assert self._turn is not None
        front = self._turn.front
        return [it.offer for it in front[1:]] if front[:1] == [self._turn] else []

    def wait(self, scope: Scope, until: float) -> Call[float]:
        """Wait for the turn, and return the new deadline. Raises ``Overloaded``."""
        assert self._turn is not None
        turn = self._turn
        is_renewed = self.timeout is None
        now = scope.clock.monotonic

        def left() -> float:
            """The seconds until the deadline. ``answered_at`` is when a caller of this queue was
            last served, which restarts a default timeout."""
            nonlocal until
            if is_renewed:
                until = max(until, turn.answered_at + scope.budget_ms / 1000)
            if (seconds := until - now()) <= 0:
                raise errors.Overloaded(
                    "the timeout passed behind this process's other writes of the same key or "
                    "bucket: nothing was written. Pass a longer timeout, or make fewer calls at "
                    "once"
                )
            return seconds

        patience = inf if self.patience == inf else min(self.patience, left() / 2)
        # ``turn.wait`` passes the seconds of each sleep to the lambda, which cuts them short at the
        # deadline, or raises once that has passed.
        yield from turn.wait(patience, lambda it: min(it, left()), is_renewed=is_renewed)
        return now() + left()

    def leave(self, *, is_served: bool = False) -> None:
        """Leave the queue. ``is_served`` says that this caller's work was done, which restarts the
        default timeouts of the callers behind it.
        """
        if self._turn is not None:
            if is_served:
                self._turn.note_answer()
            self._turn.offer = None
            self._turn.leave()

    def dismiss(self, *, is_served: bool) -> None:
        """``leave``, and wake the caller if it is waiting. Any thread may call this."""
        self.leave(is_served=is_served)
        if self._turn is not None and (wake := self._turn.wake) is not None:
            wake()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        self.leave(is_served=error_type is None)
