"""The session of ``kv.asyncio``: tasks of any event loop use the connection of a blocking handle.

A call runs in the caller's task. Only its requests go to the connection's loop, and their replies
come back through thread-safe futures.

Rules:
    - No method blocks the caller's loop. A connection is opened on its own thread.
    - Nothing belongs to a caller's loop after its call. So a loop may live for one call only.
"""

from __future__ import annotations

import asyncio
from functools import partial
from time import monotonic
from typing import Any, cast

from dynamokv.api.replies import error_without_answer
from dynamokv.api.sessions.access import Access, BlockingAccess, Stoppable
from dynamokv.api.sessions.opener import Opener
from dynamokv.api.sessions.requests import (
    ANSWER_GRACE_SECONDS,
    STUCK,
    before_sending,
    closed_error,
    local_replies,
    note_end,
)
from dynamokv.api.sessions.scheduler import Scheduler
from dynamokv.api.sessions.session import ProcessSession, ViewSession
from dynamokv.errors import ClosedError
from dynamokv.runtime.process.loop import Runtime
from dynamokv.util.interrupts import raise_interrupt


def for_tasks(blocking: Access) -> Access:
    """The access of the asyncio view of a blocking handle."""
    if isinstance(blocking, (BlockingAccess, ViewSession)):
        return AnyLoopSession(blocking)
    return cast("Access", blocking.connection)  # a simulated session serves any loop


class AnyLoopSession(Access):
    """Access to the session of a blocking handle, for tasks."""

    def __init__(self, blocking: Access) -> None:
        self._blocking = blocking

    def _session(self) -> ProcessSession:
        """The session of this process. Once that is open, this does not block."""
        return cast("ProcessSession", self._blocking.connection)

    @property
    def opened(self) -> bool:
        return self._blocking.opened

    @property
    def connection(self) -> object:
        """That of the handle, so that atomic updates of threads and tasks take turns."""
        return self._session() if self.opened else self._blocking

    def running(self) -> Runtime:
        return self._session().running()

    def scheduler(self) -> Scheduler:
        return self._session().scheduler_for_threads()

    def read_here(self, name: bytes) -> bytes | None:
        return self._session().read_here(name)

    def copy_of(self, name: bytes) -> bytes | None:
        return self._session().copy_for_others(name) if self._blocking.opened else None

    def tie(self, feed: Stoppable) -> None:
        self._blocking.tie(feed)

    def for_threads(self) -> Access:
        return self._blocking

    def call_all(self, messages: list[Any]) -> list[Any]:
        return self._blocking.call_all(messages)

    async def connect(self) -> None:
        await self._blocking.connect()

    def open_soon(self) -> Opener:
        return self._blocking.open_soon()

    async def requests(self, messages: list[Any]) -> list[Any]:
        runtime, scheduler = before_sending(messages, lambda: (self.running(), self.scheduler()))
        if (local := local_replies(runtime, messages)) is not None:
            await asyncio.sleep(0)
            return local
        futures = [scheduler.new_future() for _ in messages]
        tickets: list[int] = []
        began = monotonic()
        try:
            scheduler.post(partial(_submit, runtime, messages, futures, tickets))
            return [
                await scheduler.wait_async(future, message.budget_ms / 1000 + ANSWER_GRACE_SECONDS)
                for message, future in zip(messages, futures, strict=True)
            ]
        except BaseException as error:
            for future in futures:
                if not future.cancel() and not future.cancelled():
                    future.exception()  # or asyncio would log it as never retrieved
            scheduler.post_if_open(partial(_forget, runtime, tickets))
            if isinstance(error, ClosedError):
                raise closed_error(error, messages, tickets) from None
            if type(error) is TimeoutError:
                raise_interrupt(error)
                raise error_without_answer(messages, STUCK) from None
            raise
        finally:
            note_end(runtime, messages, began)


def _submit(
    runtime: Runtime, messages: list[Any], futures: list[asyncio.Future[Any]], tickets: list[int]
) -> None:
    tickets.extend(map(runtime.calls.submit, messages, futures))


def _forget(runtime: Runtime, tickets: list[int]) -> None:
    for ticket in tickets:
        runtime.calls.forget(ticket)
