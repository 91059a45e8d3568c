"""Time slicing for background work and listings that read the store on the event loop.

Requests wait while the loop reads, so a task that read a whole partition at once would stall them
all. Each such task therefore reads through ``ReadBudget.page``, one page in a step, and these rules
hold for all of them (a *step* is the loop's handling of one event):

    - A page ends at a number of rows, of bytes, or of seconds, whichever comes first. A limit on
      rows alone would fail with large values, and one on bytes with a slow disk.
    - A page has at least one row, so every task makes progress.
    - A page also ends at a *cold* row, one that is not in memory, which is then fetched in the
      background. If the page's first row is cold, ``page`` raises ``WouldBlock``, and the task
      tries again later.
    - Some engines cannot tell which rows are cold, so a read may block the loop. All tasks together
      may then wait for the disk during at most ``DISK_SHARE`` of the time. A task that has waited
      *rests* until the total is within that share again. Later reads of other tasks do not prolong
      its rest, so no task starves.

The *background rate* is the token bucket that each task asks for a turn before it moves data. A
resting task gets no turn. A task that only answers a peer's requests has its answer held back
instead (``paced``), which delays the peer's next request.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from math import inf
from typing import Final, Protocol, runtime_checkable

from dynamokv import limits
from dynamokv.ports import Clock, WholeStore, WorkingSet, WouldBlock
from dynamokv.protocol.base.deadlines import Deadlines
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.overload.background_rate import BackgroundRate
from dynamokv.util.classes import NamedTuple

STEP_BYTES: Final = 2 * limits.MiB
STEP_SECONDS: Final = 0.005
"""The bounds of a page. From memory, that many bytes take about half of that time."""

PAGE_SECONDS: Final = 0.0005
ROW_SECONDS: Final = 8e-6
BYTE_SECONDS: Final = 1e-9
"""How long reading from memory may take: for a page, and in addition for each of its rows and
bytes. Any further time counts as waiting for the disk."""

DISK_SHARE: Final = 1 / 5
"""The share of the time in which background tasks may wait for the disk. After the tasks' work on
the rows is added, about three quarters of the loop's time are left for requests."""

BURST_SECONDS: Final = 0.1
"""Tasks may save up their unused share of this much time, so that a single slow read causes no
rest."""

REST_SECONDS_MAX: Final = 1.0
"""The longest rest, which is below the timeouts of peers. Without this limit, a process that was
suspended during a read would then rest for several times as long as it was suspended."""


@runtime_checkable
class TimesBlocking(Protocol):
    """A clock that tells waiting for I/O from waiting for a CPU. With any other, a busy host
    looks like a slow disk."""

    def blocked_timer(self) -> Callable[[], float]:
        """A new timer, whose seconds pass only while the calling thread is blocked."""


class RowPage(NamedTuple):
    """The rows that one step has read, as pairs of key and record.

    Attributes:
        is_last: no row follows. If it is false, the next page may still be empty.
        cost: the work of reading this page, expressed as the number of small rows that could be
            read from memory in the same time. A step that reads several short pages subtracts each
            cost from its budget of rows.
        is_cold: the page has ended at a cold row, so its iterator is of no further use.
    """

    rows: list[tuple[bytes, bytes]]
    is_last: bool
    cost: int
    is_cold: bool = False

    @property
    def following(self) -> bytes:
        """The key at which a scan continues; empty after the last page."""
        return b"" if self.is_last else self.rows[-1][0] + b"\0"


class ReadBudget(Mechanism):
    """The background reads of one member. The methods take a ``task``, which is the name under
    which that task asks the background rate for its turns.

    Args:
        deadlines: is told when the next message that ``paced`` holds back is due.
        rows: the store's rows in memory. ``rows.attempt(f, *arguments)`` calls ``f`` so that a cold
            row raises ``WouldBlock``, and ``rows.prefetch(keys)`` begins to fetch rows. The default
            is for a store in which no row is ever cold.
    """

    def __init__(
        self,
        clock: Clock,
        rate: BackgroundRate,
        deadlines: Deadlines,
        rows: WorkingSet | None = None,
    ) -> None:
        self.due = inf
        self._rows: WorkingSet = rows or WholeStore()
        self._clock = clock
        self._rate = rate
        self._deadlines = deadlines
        self._blocked = clock.blocked_timer() if isinstance(clock, TimesBlocking) else None
        self._blocked_before = 0.0
        # The time at which all waits for the disk so far will be within ``DISK_SHARE``.
        self._paid_at = -inf
        # The messages that ``paced`` holds back, each list with the time at which it is sent.
        self._held: deque[tuple[float, list[Effect]]] = deque()

    def page(
        self,
        task: Hashable,
        rows: Iterable[tuple[bytes, bytes]],
        count: int,
        size_bytes: int = STEP_BYTES,
    ) -> RowPage:
        """Take up to ``count`` rows. The iterator keeps the others, and its errors pass through."""
        began = self.begin()
        # Within ``attempt``, a cold row raises ``WouldBlock`` instead of waiting for the disk.
        taken, size, is_last, is_cold = self._rows.attempt(self._take, rows, count, size_bytes)
        self.charge(task, began, len(taken), size)
        # The fraction of a step that this page has used up. A whole step counts as
        # ``TREE_STEP_ROWS`` rows.
        share = max(size / STEP_BYTES, (self._clock.monotonic() - began) / STEP_SECONDS)
        return RowPage(taken, is_last, max(len(taken), int(share * limits.TREE_STEP_ROWS)), is_cold)

    def _take(
        self, rows: Iterable[tuple[bytes, bytes]], count: int, size_bytes: int
    ) -> tuple[list[tuple[bytes, bytes]], int, bool, bool]:
        """The rows of a page and their bytes, whether no row follows, and whether a cold one
        does."""
        monotonic = self._clock.monotonic
        taken = list[tuple[bytes, bytes]]()
        ends_at = inf
        size = 0
        is_last = is_cold = False
        try:
            for row in rows:
                if not taken:
                    # The time counts from the first row. To find that row, a scan has read whole
                    # blocks of the store's files. If that time counted, a page could end after one
                    # row, and the same blocks would be read again for each row.
                    ends_at = monotonic() + STEP_SECONDS
                taken.append(row)
                size += len(row[1])
                if len(taken) >= count or size >= size_bytes or monotonic() >= ends_at:
                    break
            else:
                is_last = True
        except WouldBlock:
            if not taken:
                raise
            is_cold = True
        return taken, size, is_last, is_cold

    def look_up(
        self,
        task: Hashable,
        read: Callable[[bytes], bytes | None],
        keys: Sequence[bytes],
        size_bytes: int = STEP_BYTES,
        *,
        heads: bool = False,
    ) -> RowPage:
        """Read a page of single keys, from the start of ``keys``. Each row has the key's record, or
        ``b""`` if there is none.
        ``heads``: ``read`` mostly needs only the records' metadata, and not their values."""

        def rows() -> Iterator[tuple[bytes, bytes]]:
            for at, key in enumerate(keys):
                try:
                    yield key, read(key) or b""
                except WouldBlock:
                    self._rows.prefetch(keys[at:], heads=heads)
                    raise

        return self.page(task, rows(), len(keys), size_bytes)

    def begin(self) -> float:
        """Begin to time a page. Returns the present time, for ``charge``."""
        self._blocked_before = self._blocked() if self._blocked else 0.0
        return self._clock.monotonic()

    def charge(self, task: Hashable, began: float, rows: int, size_bytes: int) -> None:
        """Account for a page that a task has read since ``began``, and let it rest if it must."""
        now = self._clock.monotonic()
        seconds = self._blocked() - self._blocked_before if self._blocked else now - began
        waited = seconds - (PAGE_SECONDS + rows * ROW_SECONDS + size_bytes * BYTE_SECONDS)
        # Nothing rests while a leaving member hands its data over (``has_deadline``), because what
        # is not copied in time is lost.
        if waited > 0 and not self._rate.has_deadline:
            paid_at = max(self._paid_at, began - BURST_SECONDS) + waited / DISK_SHARE
            self._paid_at = min(paid_at, now + REST_SECONDS_MAX)
            if self._paid_at > now:
                self._rate.rest(now, task, self._paid_at)

    def paced(self, task: Hashable, sends: list[Effect]) -> list[Effect]:
        """Return these messages, unless the task is resting. In that case return nothing, and let
        ``tick`` send them after the rest. To their receiver, that is the same as a slow network."""
        if not self._rate.is_resting(self._clock.monotonic(), task):
            return sends
        self._held.append((self._paid_at, sends))
        self.due = self._held[0][0]
        self._deadlines.report(self.due)
        return []

    def tick(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        while self.due <= now:
            effects += self._held.popleft()[1]
            self.due = self._held[0][0] if self._held else inf
        return effects
