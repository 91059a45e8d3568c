"""The session of ``kv.asyncio``: tasks of any event loop use the connection of a blocking handle.

A call runs in the caller's task. Only its requests go to the connection's loop, and their replies
come back through thread-safe futures.

Rules:
    - No method blocks the caller's loop. A connection is opened on a thread, one for all the tasks
      that wait for it, and the attempt continues if they are cancelled.
    - Nothing belongs to a caller's loop after its call. So a loop may live for one call only.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar, cast

from dynamokv import resources
from dynamokv.api.calls import Call
from dynamokv.api.replies import error_without_answer
from dynamokv.api.sessions.scheduler import Scheduler
from dynamokv.api.sessions.session import (
    ANSWER_GRACE_SECONDS,
    STUCK,
    Access,
    BlockingAccess,
    Feed,
    Session,
    ViewSession,
    closed_error,
)
from dynamokv.errors import ClosedError
from dynamokv.runtime.loop import Runtime

T = TypeVar("T")

_attempts: dict[Access, Future[None]] = {}
"""The connections that are being opened."""

os.register_at_fork(after_in_child=_attempts.clear)


def for_tasks(blocking: Access) -> Access:
    """The access of the asyncio view of a blocking handle."""
    if isinstance(blocking, (BlockingAccess, ViewSession)):
        return AnyLoopSession(blocking)
    return cast("Access", blocking.connection)  # a simulated session serves any loop


def connect_soon(access: Access) -> Future[None]:
    """Open a connection on a thread, unless one does that already. Returns that attempt."""
    if isinstance(access, AnyLoopSession) or (isinstance(access, Session) and not access.thread):
        access = access.for_threads()
    ours: Future[None] = Future()
    ours.set_running_or_notify_cancel()  # so that no waiter can cancel it
    attempt = _attempts.setdefault(access, ours)
    if attempt is ours:
        # Not one of the library's own threads, because those refuse to wait.
        thread = threading.Thread(target=_open, args=[access], name="dynamokv-connect", daemon=True)
        try:
            resources.start_thread(thread)
        except Exception as error:  # for all that wait
            _attempts.pop(access).set_exception(error)
    return attempt


def _open(access: Access) -> None:
    try:
        access.running()
    except BaseException as error:  # for all that wait
        _attempts.pop(access).set_exception(error)
    else:
        _attempts.pop(access).set_result(None)


async def run_call(session: Access, call: Call[T]) -> T:
    """The result of a call, for a bucket that has no asyncio store to run it."""
    if not session.opened:
        await session.connect()
    reply = None
    with contextlib.closing(call):
        while True:
            try:
                request = call.send(reply)
            except StopIteration as done:
                result: T = done.value
                return result
            ask = session.requests if type(request) is list else session.request
            reply = await ask(request)


class AnyLoopSession(Access):
    """Access to the session of a blocking handle, for tasks."""

    def __init__(self, blocking: Access) -> None:
        self._blocking = blocking

    def _session(self) -> Session:
        """The session of this process. Once that is open, this does not block."""
        return cast("Session", self._blocking.connection)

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

    def tie(self, feed: Feed) -> None:
        self._blocking.tie(feed)

    def for_threads(self) -> Access:
        return self._blocking

    def call_all(self, messages: list[Any]) -> list[Any]:
        return self._blocking.call_all(messages)

    async def connect(self) -> None:
        await asyncio.wrap_future(connect_soon(self._blocking))

    async def requests(self, messages: list[Any]) -> list[Any]:
        try:
            runtime, scheduler = self.running(), self.scheduler()
        except ClosedError as error:
            raise closed_error(error, messages, []) from None
        futures = [scheduler.new_future() for _ in messages]
        tickets: list[int] = []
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
            with contextlib.suppress(ClosedError):
                scheduler.post(partial(_forget, runtime, tickets))
            if isinstance(error, ClosedError):
                raise closed_error(error, messages, tickets) from None
            if type(error) is TimeoutError:
                raise error_without_answer(messages, STUCK) from None
            raise


def _submit(
    runtime: Runtime, messages: list[Any], futures: list[asyncio.Future[Any]], tickets: list[int]
) -> None:
    tickets.extend(map(runtime.calls.submit, messages, futures))


def _forget(runtime: Runtime, tickets: list[int]) -> None:
    for ticket in tickets:
        runtime.calls.forget(ticket)
