"""Requests of other threads than the event loop's, and replies from the table of copies."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from itertools import compress
from typing import Any, TypeVar, cast

from dynamokv.api.replies import error_without_answer
from dynamokv.api.sessions.application_loop import ApplicationLoop, LoopStopped
from dynamokv.errors import ClosedDuringWrite, ClosedError
from dynamokv.protocol.extensions.leases.replies import READS, reply_from
from dynamokv.runtime.calls.observer import SLOW_SECONDS
from dynamokv.runtime.process.direct import DirectRuntime, Unfinished
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.threads.greenlets import is_patched
from dynamokv.runtime.threads.thread import LoopThread, ThreadFuture
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire.schema import is_repeated_write, is_write

T = TypeVar("T")

ANSWER_GRACE_SECONDS = 2.0
"""The loop answers every request by its deadline. A waiting thread allows this much more, and
then reports that the loop is blocked."""

VIEW_SECONDS = 5.0
"""The same for status, metrics and ring, which the loop answers at once."""

STUCK = "this process's event loop did not answer: is other code blocking it, or holding the GIL?"


def local_reply(runtime: Runtime, message: Any) -> Any:
    """The reply to a read from the table of copies, or None. Any thread may call."""
    table = runtime.table
    if table is None or type(message) not in READS:
        return None
    began = time.monotonic()
    if (reply := reply_from(table, runtime.state, 0, message)) is not None:
        runtime.latencies.reads.add(time.monotonic() - began)
    return reply


def local_replies(runtime: Runtime, messages: list[Any]) -> list[Any] | None:
    """The replies from the table of copies, if it has all of them."""
    replies = []
    for message in messages:
        if (reply := local_reply(runtime, message)) is None:
            return None
        replies.append(reply)
    return replies


def call_all_on(
    loop: LoopThread | ApplicationLoop, runtime: Runtime, messages: list[Any]
) -> list[Any]:
    """Run requests for a thread other than the loop's, and wait for all of them. A single request
    takes the runtime's direct way, if there is one, as far as that leads."""
    if runtime.table is not None and (local := local_replies(runtime, messages)) is not None:
        if is_patched():
            time.sleep(0)  # lets the other greenlets run
        return local
    began, cpu = time.monotonic(), time.process_time()
    try:
        return _ask_all(loop, runtime, messages)
    finally:
        note_end(runtime, messages, began, cpu)


def note_end(runtime: Runtime, messages: list[Any], began: float, cpu: float | None = None) -> None:
    """A caller has stopped waiting for these requests. Together they count as one call, in the
    latencies and in the slow log. ``cpu``: the CPU time of the process when a thread began to wait.
    Any thread may call."""
    seconds = time.monotonic() - began
    if messages:
        runtime.latencies.add(messages[0], seconds)
    if seconds > SLOW_SECONDS:
        cpu_seconds = 0.0 if cpu is None else time.process_time() - cpu
        runtime.observer.note_slow(messages, began, cpu_seconds)


def _ask_all(
    loop: LoopThread | ApplicationLoop, runtime: Runtime, messages: list[Any]
) -> list[Any]:
    unfinished = None
    if isinstance(runtime, DirectRuntime) and len(messages) == 1:
        reply = runtime.call_directly(messages[0])
        if not isinstance(reply, Unfinished):
            return [reply]
        unfinished, messages = reply, [reply.request]
    thread_futures = [ThreadFuture() for _ in messages]
    try:
        if unfinished is None:
            loop.post(_submit_all, runtime, messages, thread_futures)
        else:
            loop.post(cast("DirectRuntime", runtime).resume, unfinished, thread_futures[0])
        return [
            loop.wait(thread_future, message.budget_ms / 1000 + ANSWER_GRACE_SECONDS)
            for message, thread_future in zip(messages, thread_futures, strict=True)
        ]
    except BaseException as error:
        # If the session was closed meanwhile, there is nothing to forget.
        with contextlib.suppress(ClosedError):
            if isinstance(runtime, DirectRuntime):
                runtime.note_interrupt(thread_futures)
                loop.post(runtime.forget, thread_futures)
            else:
                loop.post(_forget_all, runtime, thread_futures)
        if isinstance(error, ClosedError):
            is_sent = unfinished is not None and unfinished.is_sent
            started = [is_sent or it.ticket for it in thread_futures]
            raise closed_error(error, messages, started) from None
        if type(error) is TimeoutError:
            raise_interrupt(error)
            raise error_without_answer(messages, STUCK) from None
        raise


def before_sending(messages: list[Any], get: Callable[[], T]) -> T:
    """What requests need of their session. A ``ClosedError`` says whether they may have effect."""
    try:
        return get()
    except ClosedError as error:
        raise closed_error(error, messages, []) from None


def closed_error(error: ClosedError, messages: list[Any], tickets: list[int]) -> ClosedError:
    """The error for requests whose handle was closed. Only those with a ticket were started,
    but a stopped loop may start the others later."""
    started = messages if isinstance(error, LoopStopped) else compress(messages, tickets)
    if any(map(is_write, started)) or any(map(is_repeated_write, messages)):
        return ClosedDuringWrite(1, 0, (), str(error))
    return error


def _submit_all(runtime: Runtime, messages: list[Any], thread_futures: list[ThreadFuture]) -> None:
    for message, thread_future in zip(messages, thread_futures, strict=True):
        thread_future.ticket = runtime.calls.submit(message, thread_future)


def _forget_all(runtime: Runtime, thread_futures: list[ThreadFuture]) -> None:
    for thread_future in thread_futures:
        runtime.calls.forget(thread_future.ticket)
