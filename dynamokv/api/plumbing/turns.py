"""Per-key queues: the callers of one handle read and then write a key one at a time.

If 100 tasks update one key by compare-and-set, only one can win each round, and 99 attempts are
wasted. So they queue, and take turns. Turns only save that work: each write still names the version
that it replaces. A race in this file therefore costs an attempt, and never loses an update. So the
queues need no lock, which a signal handler or a forked child could find taken.

A caller makes a ``Turn``, calls ``enter`` and ``wait``, does its work, and calls ``leave``. Callers
are generators, so ``wait`` yields a ``ForTurn``, on which their driver (``drivers.py``) blocks the
thread or suspends the task. ``leave`` belongs in a ``finally``, which the driver runs at once after
a cancellation or Ctrl-C.

Rules:
    - A caller may reuse what the previous caller read or wrote, but only if that request was sent
      after its own call began. Otherwise the value could be stale.
    - A caller that keeps the others waiting for ``TURN_SECONDS`` loses its turn, and continues
      concurrently. Otherwise the queue could hang, because that caller's function may be waiting
      for a caller behind it, or its event loop may have stopped. A turn marked ``is_kept`` is never
      lost: its caller makes a write that later writes must not overtake.
    - Only the next in line wakes after ``TURN_SECONDS``, or thousands of callers would fill the
      event loop. A caller further back sleeps until it is next, or until its deadline. It also
      wakes when all callers ahead should have lost their turns, in case their loops have stopped.
    - A forked child has no queues, because it does not inherit the waiting threads.
    - In a simulated ring, a pause advances virtual time, but the wait for a turn does not.
      Otherwise the waiting callers would use up the timeout of the caller ahead.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from functools import partial
from itertools import count
from math import inf
from threading import get_ident
from typing import Final

from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.drivers import Wait, settle
from dynamokv.api.plumbing.sessions.waiting_tasks import TOO_MANY_TASKS, WATCHED_FROM, this_thread
from dynamokv.errors import Overloaded
from dynamokv.util import forks, real_time
from dynamokv.util.classes import NamedTuple
from dynamokv.util.interrupts import ignoring, raise_interrupt
from dynamokv.util.threads import check_may_wait

TURN_SECONDS: Final = 0.25
"""How long a caller may keep its turn while others wait. This is far longer than an update with a
quick function takes, and a small part of the default timeout."""

next_number: Final = count().__next__
"""Numbers the beginnings of calls and requests in this process, in their order."""


class Seen(NamedTuple):
    """What a key held according to the answer to one request. Later callers may reuse it.

    Attributes:
        number: from ``next_number``, taken before the request was sent.
        version, content: 0 and empty if there was no value.
        seconds: how long the request took.
        streak: writes in a row since the key was last read.
    """

    number: int
    version: int
    content: bytes
    seconds: float
    streak: int


class QueuePlace(NamedTuple):
    """A waiting caller's place: which caller has the turn, and whether the waiting one is next."""

    ahead: Turn
    is_next: bool


class _Queue(list["Turn"]):
    """The callers of one key. The first one has the turn."""

    seen: Seen | None = None
    answered_at = -inf


_queues: dict[tuple[object, bytes], _Queue] = {}
forks.in_child(_queues.clear)


class Turn:
    """The place of one call in the queue of a key.

    Args:
        session: identifies the member or client. All its bucket objects share the same queues.
        name: the storage name of the key.
        now: the clock of ``answered_at``.

    Attributes:
        wake: set by a caller that waits; any thread calls it when the turn may have come.
        is_refused: ``enter`` has found that too many tasks wait already.
        is_kept: the callers behind may not take this turn away, however long it lasts.
        is_lost: a caller behind has taken this turn away.
    """

    __slots__ = (
        "_is_queued", "_key", "_now", "_number", "_queue", "is_kept", "is_lost", "is_refused",
        "thread", "wake",
    )  # fmt: skip

    def __init__(
        self, session: object, name: bytes, now: Callable[[], float] = real_time.monotonic
    ) -> None:
        self._now = now
        self.wake: Callable[[], object] | None = None
        self.thread = get_ident()
        self._is_queued = False  # a search of a long queue by each caller would stall them all
        self.is_refused = self.is_kept = self.is_lost = False
        self._number = next_number()
        self._key = session, name
        self._queue = _queues.setdefault(self._key, _Queue())

    def enter(self) -> bool:
        """Go to the end of the queue. Returns whether it was empty.

        If too many tasks wait already, ``wait`` will raise ``Overloaded``. This caller then stays
        out of the queue, because there another caller might do its work for it, and the error would
        be wrong.
        """
        # With fewer than ``WATCHED_FROM`` tasks waiting on this thread, no caller is refused.
        if self._queue and (tasks := this_thread.tasks).count >= WATCHED_FROM:
            self.is_refused = not tasks.admits()
            if self.is_refused:
                return False
        self._is_queued = True
        self._queue.append(self)
        return len(self._queue) == 1

    def enter_before(self, later: Turn) -> None:
        """Take the place just before ``later``, whose caller must not have begun its work. No
        caller can take this turn away."""
        queue = self._queue
        self._is_queued = self.is_kept = True
        while True:
            places = queue[:]
            queue.insert(places.index(later) if later in places else len(places), self)
            # Another thread may have left meanwhile, so that ``later`` has moved past that place.
            places = queue[:]
            if later not in places[: places.index(self)]:
                return
            queue.remove(self)

    @property
    def ahead(self) -> Turn | None:
        """The caller whose turn it is; None if this one need not wait."""
        first = self._queue[:1]
        return first[0] if first and first[0] is not self and self._is_queued else None

    @property
    def place(self) -> QueuePlace | None:
        """None if this caller need not wait."""
        ahead = self.ahead
        return None if ahead is None else QueuePlace(ahead, self in self._queue[:2])

    def wait(
        self, patience: float, capped: Callable[[float], float], *, is_renewed: bool = False
    ) -> Call[None]:
        """Wait for the turn.

        Args:
            patience: the seconds after which a caller ahead loses its turn.
            capped: shortens the seconds of each wait to a deadline, and raises if that has passed.
            is_renewed: the deadline is extended whenever ``answered_at`` advances.
        """
        if self.is_refused:
            yield _BeforeRefusal()
            raise Overloaded(TOO_MANY_TASKS.text)
        began = self._now()
        callers_ahead = len(self._queue) - 1  # or fewer, later on
        while (place := self.place) is not None:
            turns = 1 if place.is_next else max(1, callers_ahead)
            left = turns * patience
            while self.place == place and left > 0:
                seconds = capped(left)
                if is_renewed and not place.is_next:
                    # A caller far back need not wake at each extended deadline, because the callers
                    # ahead wake it when they give up. So it may sleep for as long as the queue has
                    # been served since it began to wait, which about doubles each sleep.
                    seconds = max(seconds, min(left, self.answered_at - began))
                yield ForTurn(self, place, seconds)
                left -= seconds
            # The queue has not moved in all that time, so take the turns of the callers ahead away.
            if self.place == place:
                for stuck in self._queue[:turns]:
                    if stuck is self or stuck.is_kept:
                        break
                    stuck.is_lost = True
                    stuck.leave()

    @property
    def seen(self) -> Seen | None:
        """What an earlier caller has seen of the key, if that is recent enough to save a read."""
        seen = self._queue.seen
        return seen if seen is not None and seen.number > self._number else None

    @property
    def answered_at(self) -> float:
        """When the ring last served a caller of this queue. A default timeout counts from then."""
        return self._queue.answered_at

    def pass_on(
        self, number: int, version: int, content: bytes, seconds: float, streak: int
    ) -> None:
        """Leave a ``Seen`` for the callers that wait, if there are any."""
        if len(self._queue) > 1:
            self._queue.seen = Seen(number, version, content, seconds, streak)
            self._queue.answered_at = self._now()

    def note_answer(self) -> None:
        """Let the callers that wait know that the ring has served this one."""
        self._queue.answered_at = self._now()

    def forget(self) -> None:
        """Drop the queue's ``Seen``, because a write is about to outdate it."""
        self._queue.seen = None

    def leave(self) -> None:
        """Leave the queue, and wake the callers that become first and next in line. It may be
        called again, by any thread."""
        if self.is_refused:
            return
        queue = self._queue
        self._is_queued = False
        # How many callers at the front to wake. The second is a new one only if this was among the
        # first two.
        moving_up = 2 if self in queue[:2] else 1
        try:
            queue.remove(self)
        except ValueError as error:
            # It has left already. Only an exception of a signal handler is raised again.
            raise_interrupt(error)
        front = queue[:moving_up]
        if not front and _queues.get(self._key) is queue:
            _queues.pop(self._key, None)
        for turn in front:
            if (wake := turn.wake) is not None:
                wake()

    def dismiss(self) -> None:
        """End the wait of this caller, because another caller has done its work for it."""
        self.leave()
        if (wake := self.wake) is not None:
            wake()


class _BeforeRefusal(Wait):
    """The step before ``Overloaded`` is raised. If a task is refused again and again, this lets the
    event loop run, or its retries would keep the waiting tasks from ever ending."""

    def wait(self) -> None:
        """Do nothing: only a task can block an event loop by retrying without a pause."""

    async def wait_async(self) -> None:
        await this_thread.tasks.before_refusal()


class ForTurn(Wait):
    """A wait until the caller has moved up from this place, for at most ``seconds`` of real time
    from now. The driver of the call runs it: ``wait`` on a thread, ``wait_async`` in a task."""

    def __init__(self, turn: Turn, place: QueuePlace, seconds: float) -> None:
        self._turn = turn
        self._place = place
        self._until = real_time.monotonic() + seconds

    def wait(self) -> None:
        check_may_wait()
        turn = self._turn
        woken = threading.Lock()
        woken.acquire()

        def wake() -> None:
            with ignoring(RuntimeError):  # woken already
                woken.release()

        turn.wake = wake
        if turn.place != self._place:
            return
        if self._place.ahead.thread == turn.thread:
            # The caller that has the turn runs on this same thread: this call comes from its
            # function, or from a signal handler. Waiting for it would be useless.
            turn.leave()
        else:
            woken.acquire(timeout=max(0.0, self._until - real_time.monotonic()))

    async def wait_async(self) -> None:
        turn = self._turn
        loop = asyncio.get_running_loop()
        woken: asyncio.Future[None] = loop.create_future()
        end = partial(settle, woken, None)

        def wake() -> None:
            with ignoring(RuntimeError):  # the loop is closed
                if threading.get_ident() == turn.thread:
                    end()
                else:
                    loop.call_soon_threadsafe(end)

        turn.wake = wake
        if turn.place == self._place:
            timer = real_time.call_at(loop, loop.time() + self._until - real_time.monotonic(), end)
            waiting = this_thread.tasks
            waiting.count += 1
            try:
                await woken
            finally:
                waiting.count -= 1
                timer.cancel()
