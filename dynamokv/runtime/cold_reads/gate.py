"""Lets a message wait in the member's line (``waiting/line.py``) until its rows are in memory,
while the member serves others. This module does no I/O, so the simulator runs it too."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from dynamokv.ports import WouldBlock
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import END_OF_DATA, hint_row, split_hint_row
from dynamokv.runtime.executor import Executor
from dynamokv.runtime.waiting import needs
from dynamokv.runtime.waiting.line import WaitingLine, WaitingMessage
from dynamokv.runtime.working_set.fetches import DiskFetch
from dynamokv.runtime.working_set.rows import DiskWorkingSet

EXPIRY_SECONDS: Final = 1.0
"""Time between two expiries of the working set."""


class _ForRow(e.WaitCondition):
    """The wait for the fetch of a row."""

    def __init__(self, state: NodeState, *, is_fetching: bool) -> None:
        self._state = state
        self.is_fetching = is_fetching

    def may_go(self) -> bool:
        return not (self.is_fetching and needs.core_reads(self._state))


class ColdReadGate:
    """The ``ColdRows`` of one member's line. It attaches itself to that, and to the executor."""

    def __init__(
        self, state: NodeState, executor: Executor, line: WaitingLine, rows: DiskWorkingSet
    ) -> None:
        self._state = state
        self._line = line
        self._rows = rows
        self._expires_at = 0.0
        line.disk = self
        executor.rows = rows
        executor.checked = needs.CHECKED
        executor.retried = needs.RETRIED
        executor.watched = {*executor.watched, e.Tick}
        rows.pinned = self._pinned
        rows.on_wait = partial(state.counters.update, ["blocking_reads"])

    def is_cold(self, name: bytes, writes: bool) -> bool:
        """Whether a call for this name would wait for the disk. If so, its fetch begins."""
        key, owners = self._state.ring.locate(name)
        is_read_here = self._state.node_id in owners and needs.core_reads(self._state)
        return is_read_here and self._rows.is_cold(key, head=writes)

    def _pinned(self) -> Iterator[bytes]:
        """Those of running operations come first, because their steps cannot be repeated."""
        state = self._state
        for operation in state.requests.operations.values():
            yield from needs.with_hints(state, needs.keys_of(state, operation.request))
        for waiter in self._line.waiters.values():
            if waiter.is_cold:
                yield from needs.with_hints(state, waiter.keys) + waiter.missed
        yield from state.reader.staged

    def on_tick(self) -> None:
        if (now := self._state.clock.monotonic()) >= self._expires_at:
            self._expires_at = now + EXPIRY_SECONDS
            self._rows.expire()

    def require(self, message: Any) -> None:
        if needs.core_reads(self._state):
            self._rows.require(needs.keys_of(self._state, message, owned=True))

    def fetch(self, waiter: WaitingMessage, miss: WouldBlock) -> e.WaitCondition:
        return self._await(waiter, *miss.args)

    def _await(
        self, waiter: WaitingMessage, fetch: DiskFetch | None, row: bytes = b"", head: bool = False
    ) -> e.WaitCondition:
        """Wait for the fetch of a row. Without one, the line's next sweep tries again."""
        waiter.missed.append(row)
        wait = _ForRow(self._state, is_fetching=fetch is not None)
        if fetch is not None:
            fetch.waiters.append(partial(self._on_fetched, waiter.number, wait))
        # The other rows of a batch are probably cold too. Writes need few of their values.
        if len(keys := waiter.keys) > 1 and row >= END_OF_DATA:
            self._rows.prefetch([hint_row(split_hint_row(row)[0], key) for key in keys])
        elif len(keys) > 1 and (head or not waiter.writes):
            self._rows.prefetch(keys, heads=head)
        return wait

    def _on_fetched(self, number: int, wait: _ForRow) -> None:
        if waiter := self._line.waiters.get(number):
            # Otherwise a batch of gets would be repeated for each of its rows.
            if not waiter.writes and (fetch := self._rows.last_fetch(waiter.keys)):
                fetch.waiters.append(partial(self._on_fetched, number, wait))
                return
            wait.is_fetching = False
            self._line.wake(waiter)
