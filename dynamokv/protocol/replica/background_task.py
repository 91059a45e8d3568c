"""Cooperative scheduling of the background tasks that walk a member's rows.

These tasks run on the event loop that serves requests, so none may walk a whole partition at once.
A task, such as the tombstone sweeper, supplies ``step``, which does a few milliseconds of work. The
base class calls ``step`` from ``tick``, and owns the timer, the backoff of each partition, and the
status. It also handles damaged rows, and *cold* rows, which have to be fetched from the disk first.

Writes may change rows between two steps, so a task must not act on a row that an earlier step has
read. A step is therefore a plain function, whose variables end with it, and the pages that it has
read are emptied when it returns. Between steps, a task may keep keys, whose rows it reads again,
and the digests (hashes) of records, by which it can tell that a row is unchanged.

Two limits protect client requests. The *background rate* is a token bucket at which the tasks take
turns. The *read budget* cuts each read to one *page* of rows.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from math import inf

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import WouldBlock
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.base.read_budget import STEP_BYTES, RowPage
from dynamokv.protocol.node_state import NodeState
from dynamokv.util.backoff import Backoff

type Rows = Iterable[tuple[bytes, bytes]]


class BorrowedPage:
    """A page of rows that a task has read. Its ``rows`` exist only during the step that read them.

    Attributes:
        rows: pairs of key and record.
        following: the key at which a scan continues; empty after the last page.
        cost: the time that the read took, as a number of small rows.
    """

    def __init__(self, page: RowPage) -> None:
        self.rows = page.rows
        self.following = page.following
        self.cost = page.cost


class PartitionRetry:
    """The backoff of a partition: its ``failures`` in a row, and ``at`` which time to try again."""

    def __init__(self, backoff: Backoff) -> None:
        self.backoff = backoff
        self.failures = 0
        self.at = 0.0


class BackgroundTask(Mechanism, ABC):
    """One task of one member.

    Attributes:
        name: names the task in the status, and when it takes turns under the background rate.
        step_seconds: the pause after a step, unless the step sets ``due`` itself.
        retry_seconds: the first and the longest pause of the backoff.
        failed: the partitions whose last attempt has failed.
        due: the time of the next step, in the clock's monotonic seconds.
    """

    name: str
    due: float
    step_seconds = limits.COLLECT_STEP_SECONDS
    retry_seconds = limits.TREE_RETRY_SECONDS, limits.TREE_RETRY_SECONDS_MAX

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.due = inf
        self.failed: dict[int, PartitionRetry] = {}
        self._pages: list[BorrowedPage] = []
        # What ``on_damage`` has returned during this step.
        self._reports: list[Effect] = []
        self._status = {"rows": 0, "throttled": 0, "cold": 0, "damaged": 0}
        state.task_status[self.name] = self._status

    @abstractmethod
    def step(self, now: float) -> list[Effect]:
        """Do a bounded amount of work."""

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        """A read has failed. By default, the other owners restore the partition."""
        self.state.health.on_failed_read([partition])
        return []

    def wake(self) -> None:
        self.due = min(self.due, self.state.clock.monotonic())

    def sleep(self, until: float = inf) -> list[Effect]:
        """Take no step until then, or until ``wake``. Returns an empty list of effects, so that a
        step can end with ``return self.sleep()``."""
        self.due = until
        return []

    def tick(self, now: float) -> list[Effect]:
        if now < self.due:
            return []
        self.due = now + self.step_seconds
        try:
            return self.step(now) + self._reports
        finally:
            for page in self._pages:
                # Make sure that no later step acts on these rows. A task that has kept the list of
                # rows finds it empty, and a task that has kept the page gets an ``AttributeError``.
                page.rows.clear()
                del page.rows
            self._pages = []
            self._reports = []

    def has_turn(self, now: float) -> bool:
        """Whether the background rate allows a read. If not, the next step is put off until it
        may."""
        rate = self.state.load.background_rate
        if not (is_allowed := rate.turn(now, self.name)):
            self._status["throttled"] += 1
            self.due = now + rate.pause(now)
        return is_allowed

    def scan(
        self, partition: int, rows: Callable[[], Rows], count: int, size_bytes: int = STEP_BYTES
    ) -> BorrowedPage | None:
        """The first page of ``rows()``; ``None`` if the rows are still being fetched from the disk,
        or if they cannot be read, in which case ``on_damage`` has been called."""
        page = self.state.read_budget.page
        return self._borrow(partition, lambda: page(self.name, rows(), count, size_bytes))

    def look_up(self, partition: int, keys: list[bytes], *, heads: bool) -> BorrowedPage | None:
        """Like ``scan``, for the newest records of these keys, or only their ``heads``: the parts
        without the values."""
        reader = self.state.reader
        look_up = self.state.read_budget.look_up
        read = reader.newest_head if heads else reader.newest
        return self._borrow(partition, lambda: look_up(self.name, read, keys, heads=heads))

    def _borrow(self, partition: int, read: Callable[[], RowPage]) -> BorrowedPage | None:
        try:
            self._pages.append(page := BorrowedPage(read()))
        except WouldBlock:
            self._status["cold"] += 1
            return None
        except StorageError as error:
            self._status["damaged"] += 1
            self._reports += self.on_damage(partition, error)
            return None
        self._status["rows"] += len(page.rows)
        return page

    def back_off(self, partition: int) -> int:
        """Postpone a partition, so that the others go on. Returns its consecutive failures."""
        retry = self.failed.setdefault(partition, PartitionRetry(Backoff(*self.retry_seconds)))
        retry.failures += 1
        retry.at = self.state.clock.monotonic() + retry.backoff.take()
        return retry.failures

    def retry_at(self, partition: int) -> float:
        return self.failed[partition].at if partition in self.failed else 0.0
