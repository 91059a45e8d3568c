"""Lets a message wait until its rows are in memory, while the member serves other messages.

A *cold* row is one that is only on the disk. The protocol core reads its store synchronously, so
one such row would stop the whole event loop. Instead, the core's *step*, which is its handling of
one message, is abandoned and repeated later. Three parts work together, and this module connects
them:

1. The *working set* caches the rows in use. At a cold row it starts a *fetch* on another thread,
   and raises ``WouldBlock``, which ends the core's step.
2. The member's waiting *line* keeps the message of that step. It calls this module's ``fetch`` to
   get the condition on which the message waits.
3. When the fetch ends, the gate wakes the message, and the line repeats its step.

A record's *head* is its versions without their values. This module does no I/O, so the simulator
runs it too.
"""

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
"""How often the working set drops fetched rows that nobody has come back for."""


class _ForRow(e.WaitCondition):
    """The condition on which a message waits for the fetch of a row. The wait also ends if the core
    no longer uses its store."""

    def __init__(self, state: NodeState, *, is_fetching: bool) -> None:
        self._state = state
        self.is_fetching = is_fetching

    def may_go(self) -> bool:
        # A core that is closing, refuses to serve or has a stalled disk reads no row: it refuses or
        # forwards the message at once.
        return not (self.is_fetching and needs.core_uses_store(self._state))


class ColdReadGate:
    """The gate of one member. It attaches itself to the line, the executor and the working set."""

    def __init__(
        self, state: NodeState, executor: Executor, line: WaitingLine, rows: DiskWorkingSet
    ) -> None:
        self._state = state
        self._line = line
        self._rows = rows
        self._expires_at = 0.0
        line.disk = self
        executor.rows = rows
        # The rows of these types of messages are read before their step, by ``require``.
        executor.checked = needs.CHECKED
        # The steps of these types just run, and are repeated after a cold row.
        executor.retried = needs.RETRIED
        executor.watched = {*executor.watched, e.Tick}  # so that the line calls ``on_tick``
        rows.pinned = self._pinned
        rows.on_wait = partial(state.counters.update, ["blocking_reads"])

    def is_cold(self, name: bytes, writes: bool) -> bool:
        """Whether a call for this name would wait for the disk. If so, its fetch begins. A call
        that ``writes`` needs only the record's head."""
        key, owners = self._state.ring.locate(name)
        is_read_here = self._state.node_id in owners and needs.core_uses_store(self._state)
        return is_read_here and self._rows.is_cold(key, head=writes)

    def _pinned(self) -> Iterator[bytes]:
        """The rows that the working set has to keep: those of running operations, of waiting
        messages, and of unfinished writes. Operations come first, because their steps cannot be
        repeated."""
        state = self._state
        for operation in state.requests.operations.values():
            yield from needs.with_hints(state, needs.keys_of(state, operation.request))
        for waiter in self._line.waiters.values():
            if waiter.is_cold:
                yield from needs.with_hints(state, waiter.keys) + waiter.missed
        yield from state.reader.staged

    def on_tick(self) -> None:
        """Now and then, let the working set drop the fetched rows that nobody has come back for."""
        if (now := self._state.clock.monotonic()) >= self._expires_at:
            self._expires_at = now + EXPIRY_SECONDS
            self._rows.expire()

    def require(self, message: Any) -> None:
        """Raise ``WouldBlock`` unless the rows that the core will read for this message are in
        memory."""
        if needs.core_uses_store(self._state):
            self._rows.require(needs.keys_of(self._state, message, owned=True))

    def fetch(self, waiter: WaitingMessage, miss: WouldBlock) -> e.WaitCondition:
        """The condition on which a message waits after this miss."""
        return self._wait_for_row(waiter, *miss.args)

    def _wait_for_row(
        self, waiter: WaitingMessage, fetch: DiskFetch | None, row: bytes = b"", head: bool = False
    ) -> e.WaitCondition:
        """Takes the arguments of a ``WouldBlock``. ``fetch`` is None if too many are under way: the
        line then tries the message again after a while. ``row`` is the key of the row that was
        missed, and ``head`` says that only its head was wanted."""
        waiter.missed.append(row)
        wait = _ForRow(self._state, is_fetching=fetch is not None)
        if fetch is not None:
            fetch.waiters.append(partial(self._on_fetched, waiter.number, wait))
        # The other rows of a batch are probably cold too, so fetch them now. But a batch of writes
        # needs few of the old values, so for writes only heads and hints are fetched ahead.
        keys = waiter.keys
        if len(keys) > 1 and row >= END_OF_DATA:  # a hint, which is kept for another member
            target = split_hint_row(row)[0]
            self._rows.prefetch([hint_row(target, key) for key in keys])
        elif len(keys) > 1 and (head or not waiter.writes):
            self._rows.prefetch(keys, heads=head)
        return wait

    def _on_fetched(self, number: int, wait: _ForRow) -> None:
        if waiter := self._line.waiters.get(number):
            # A read also waits for the fetches of its other rows. Otherwise a batch of gets would
            # be repeated once for each cold row.
            if not waiter.writes and (fetch := self._rows.last_fetch(waiter.keys)):
                fetch.waiters.append(partial(self._on_fetched, number, wait))
                return
            wait.is_fetching = False
            self._line.wake(waiter)
