"""Throttling and retries for the requests of a backup or restore.

Such a *task* runs beside the application, and must neither crowd it out nor fail at a short outage.
So it sends its requests through a ``Pacer``, as *calls*: generators that yield requests, and are
sent the replies. A generator runs only once, so the task passes a function that makes a new one for
each attempt.

Rules:
    - A request is followed by a pause in proportion to its duration, because a slow answer is a
      sign of load. A caller leaves the pause out if it knows that the ring's other requests are not
      slowed down.
    - A request that fails for lack of a quorum, or times out, is retried with exponential backoff.
      A backup that takes hours must survive the restart of a member.
    - A request that a rate limit refuses is sent again, without repeating the other requests of its
      call, until the rate limit admits it.
    - If a request keeps failing, the reason is logged, so that an operator can remove the cause
      while the retries go on.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from concurrent.futures import Future
from typing import Final

from dynamokv.api.atomic.pacing import within_rate
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import Call
from dynamokv.bulk.background import in_background
from dynamokv.errors import Overloaded, QuorumError, UsageError, repr_of
from dynamokv.util.backoff import Backoff
from dynamokv.util.logs import get_logger

RETRY_SECONDS: Final = 120.0
"""How long a request is retried: longer than a member takes to restart."""

FIRST_PAUSE_SECONDS: Final = 0.1
LAST_PAUSE_SECONDS: Final = 5.0

_log = get_logger("dynamokv.backup")


class Pacer:
    """Runs the calls of one task.

    Args:
        share: the fraction of the time that the task spends on requests; 1 for no pauses.
        sleep: the function that is called to pause; by default the method ``wait``.
    """

    def __init__(
        self, store: BlockingStore, share: float, sleep: Callable[[float], object] | None = None
    ) -> None:
        if isinstance(share, bool) or not isinstance(share, (int, float)) or not 0 < share <= 1:
            raise UsageError(
                "share (the fraction of time spent on requests) must be above 0 and at most 1, "
                f"not {repr_of(share)}"
            )
        self._store = Internals(store)
        self._rest = 1 / share - 1  # seconds of pause for each second of a request
        self._sleep = sleep or self.wait
        self._quiet_until = -math.inf  # until then, no further retry is logged

    def wait(self, seconds: float) -> None:
        """Let time pass on the clocks of the ring. For a simulated ring, that is virtual time."""
        self._store.sleep(seconds)

    def begin[T](self, call: Callable[[], Call[T]]) -> Future[T]:
        """Start ``run(call)`` in a new thread. It runs in the calling thread instead if the task
        pauses between requests, or if the ring is simulated, since a simulation has only one
        thread."""
        if not self._rest and self._store.allows_threads():
            return in_background(lambda: self.run(call))
        future: Future[T] = Future()
        future.set_result(self.run(call))
        return future

    def run[T](self, call: Callable[[], Call[T]], *, rests: bool = True) -> T:
        """Run the call that the function ``call`` returns, with retries. It must be safe to repeat.

        With ``rests``, a pause follows the call, as long as ``share`` demands.

        Raises:
            QuorumError, Overloaded: it failed for ``RETRY_SECONDS``.
        """
        clock = self._store.clock
        until = clock.monotonic() + RETRY_SECONDS
        backoff = Backoff(FIRST_PAUSE_SECONDS, LAST_PAUSE_SECONDS)
        while True:
            began = clock.monotonic()
            try:
                # ``within_rate`` resends what a rate limit refuses. ``wait`` gives what the call
                # yields before that: here one number, which makes it sleep for so many seconds.
                result = self._store.run(within_rate(call(), wait=lambda seconds, _: [seconds]))
            except (QuorumError, Overloaded) as error:
                now = clock.monotonic()
                pause = backoff.take()
                if now + pause > until:
                    raise
                if pause == LAST_PAUSE_SECONDS and now > self._quiet_until:
                    self._quiet_until = until
                    _log.warning("retrying for up to %.0f s more: %s", until - now, error)
                self._sleep(pause)
                continue
            if rests and self._rest:
                self._sleep((clock.monotonic() - began) * self._rest)
            return result
