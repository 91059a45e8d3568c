"""The two waiters: ``block_thread`` and ``suspend_task`` run the requests of one call.

Only a ``RingConnection`` calls them, with its *runtime*: the running member or client, which lives
on an event loop. Both functions take the same steps:

1. Answer from the *read table*, the records in local memory that read leases keep current.
2. Otherwise submit each request on the runtime's loop, with a future for its reply. That returns a
   *ticket*, the request's number, or 0 if a closed runtime has refused it.
3. Wait for the futures. If the wait ends early, cancel the requests by their tickets (``forget``),
   and raise an error that says whether a write may have been applied.
4. Count the requests as one call, in the latencies and in the log of slow calls.

A busy event loop may take long to come back to its sockets. So once a round of the loop has lasted
past the time ``serve_at``, a task itself handles the network messages and deadlines that are due,
before and after its wait (``runtime/process/long_rounds.py``). A task is refused before step 2 if
too many tasks wait already (``waiting_tasks.py``).
"""

from __future__ import annotations

import contextlib
import time
from asyncio import Future
from collections.abc import Callable, Iterable
from contextvars import Context
from functools import partial
from itertools import compress
from typing import Any, cast

from dynamokv.api.plumbing.replies import error_without_answer
from dynamokv.api.plumbing.sessions.application_loop import ApplicationLoop, LoopStopped
from dynamokv.api.plumbing.sessions.scheduler import Scheduler
from dynamokv.api.plumbing.sessions.waiting_tasks import TOO_MANY_TASKS, WATCHED_FROM, this_thread
from dynamokv.api.plumbing.tracing import traced_call
from dynamokv.errors import ClosedDuringWrite, ClosedError
from dynamokv.protocol.extensions.leases.replies import READS, reply_from
from dynamokv.runtime.calls.observer import SLOW_SECONDS
from dynamokv.runtime.calls.put_order import ORDERED
from dynamokv.runtime.process.direct import DirectRuntime, Unfinished
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.threads.greenlets import is_patched
from dynamokv.runtime.threads.thread import LoopThread, ThreadFuture
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.real_time import monotonic
from dynamokv.wire.messages import Failed
from dynamokv.wire.schema import is_repeated_write, is_write

ANSWER_GRACE_SECONDS = 2.0
"""The loop answers every request by its deadline. A waiting thread allows this much more, and
then reports that the loop is blocked."""

VIEW_SECONDS = 5.0
"""How long a thread waits for ``status``, ``metrics`` and ``ring``. The loop answers at once."""

STUCK = "this process's event loop did not answer: is other code blocking it, or holding the GIL?"


def block_thread(
    runtime: Runtime, messages: list[Any], loop: LoopThread | ApplicationLoop
) -> list[Any]:
    """The replies, for a thread other than the one that runs the runtime's ``loop``."""
    if runtime.table is not None and (local := _local_replies(runtime, messages)) is not None:
        if is_patched():
            time.sleep(0)  # under gevent or eventlet, this lets the other greenlets run
        return local
    if messages and (call := traced_call.get()):
        call.note_wait()  # tells the call's tracing span that it was no local hit
    began = monotonic()
    cpu = time.process_time()
    claimed: list[bytes] | None = None
    try:
        if not isinstance(runtime, DirectRuntime) or len(messages) != 1:
            return _through_loop(runtime, messages, loop, None)
        # A client or a worker sends a single request from this thread, which saves waking the loop.
        # For a retry or another hard case, ``call_directly`` returns ``Unfinished``, and the loop
        # takes the request over.
        # A write first claims its keys in ``put_order``, so that it overtakes no earlier write.
        if type(messages[0]) in ORDERED:
            claimed = runtime.calls.put_order.claim(messages[0])
            if claimed is None:  # it has to wait for earlier writes of its keys
                return _through_loop(runtime, messages, loop, None)
        reply = runtime.call_directly(messages[0])
        if not isinstance(reply, Unfinished):
            return [reply]
        if claimed and not reply.is_sent:  # the loop will order this write itself
            _unclaim(runtime, claimed, loop)
            claimed = None
        return _through_loop(runtime, [reply.request], loop, reply)
    finally:
        if claimed:
            _unclaim(runtime, claimed, loop)
        if messages:
            runtime.latencies.add(messages[0], seconds := monotonic() - began)
            if seconds > SLOW_SECONDS:
                runtime.observer.note_slow(messages, began, time.process_time() - cpu)


def _unclaim(runtime: Runtime, names: list[bytes], loop: LoopThread | ApplicationLoop) -> None:
    """This thread's write of these keys has ended. Start the writes that have waited for it."""
    if runtime.calls.put_order.unclaim(names):
        with contextlib.suppress(ClosedError):
            loop.post(runtime.calls.put_order.advance, names)


def _through_loop(
    runtime: Runtime,
    messages: list[Any],
    loop: LoopThread | ApplicationLoop,
    unfinished: Unfinished | None,
) -> list[Any]:
    """Submit the requests on the loop, and block this thread until they are answered. A signal
    handler may raise anywhere in this function. ``unfinished`` is a request that this thread has
    tried to run itself, and that the loop is to continue."""
    futures = [ThreadFuture() for _ in messages]
    replies = []

    def submit() -> None:
        for message, future in zip(messages, futures, strict=True):
            future.ticket = runtime.calls.submit(message, future)

    try:
        if unfinished is None:
            loop.post(submit)
        else:
            loop.post(cast("DirectRuntime", runtime).resume, unfinished, futures[0])
        for message, future in zip(messages, futures, strict=True):
            replies.append(loop.wait(future, message.budget_ms / 1000 + ANSWER_GRACE_SECONDS))
        return replies
    except BaseException as error:
        with contextlib.suppress(ClosedError):  # a closed runtime has nothing to forget
            if isinstance(runtime, DirectRuntime):
                runtime.note_interrupt(futures)  # or this thread's next call could overtake these
                loop.post(runtime.forget, futures)
            else:
                loop.post(lambda: _forget(runtime, [it.ticket for it in futures]))
        is_sent = unfinished is not None and unfinished.is_sent
        _raise_outcome(error, messages, [is_sent or it.ticket for it in futures])
        raise


async def suspend_task(
    runtime: Runtime, messages: list[Any], bridge: Scheduler | None
) -> list[Any]:
    """The replies, for a task. A task on the runtime's own loop needs no ``bridge``. For a task of
    any other loop, the bridge posts work to the runtime's loop, and makes thread-safe futures."""
    waiting = this_thread.tasks
    if runtime.table is not None and (local := _local_replies(runtime, messages)) is not None:
        await waiting.let_others_run()  # or a task that keeps reading would starve the others
        if monotonic() > runtime.serve_at:
            runtime.serve_in_round()
        return local
    has_backlog = waiting.count >= WATCHED_FROM
    if has_backlog and not waiting.admits():
        await waiting.before_refusal()  # or a task that keeps retrying would starve the others
        # A request that was never submitted has no id, hence the 0.
        return [Failed.because(0, *runtime.state.overloaded(TOO_MANY_TASKS))] * len(messages)
    if (call := traced_call.get()) and messages:
        call.note_wait()
    # One dict holds both futures and tickets. In a load spike, thousands of calls wait, and the
    # garbage collector has to visit every container of each.
    tickets: dict[Future[Any], int] = {}
    if (began := monotonic()) > runtime.serve_at:
        runtime.serve_in_round()
    waiting.count += 1
    try:
        if bridge is None:
            for message in messages:
                future: Future[Any] = Future(loop=runtime.loop)
                # An empty context, so that the runtime's work keeps none of the caller's variables.
                tickets[future] = Context().run(runtime.calls.submit, message, future)
            # No timeout: if this loop runs at all, it answers each request by its deadline.
            replies = [await it for it in tickets] if len(tickets) != 1 else [await future]
            if monotonic() > runtime.serve_at:
                runtime.serve_in_round()
            return replies
        # This branch avoids closures and comprehensions, because the variables that they capture
        # would slow the branch above as well.
        for _ in messages:
            tickets[bridge.new_future()] = 0
        futures = [*tickets]
        replies = []
        submissions = map(runtime.calls.submit, messages, futures)  # lazy: the loop runs them
        bridge.post(partial(tickets.update, zip(futures, submissions, strict=True)))
        for message, future in zip(messages, futures, strict=True):
            seconds = message.budget_ms / 1000 + ANSWER_GRACE_SECONDS
            replies.append(await bridge.wait_async(future, seconds))
        return replies
    except BaseException as error:
        if bridge is not None:
            bridge.post_if_open(partial(_forget, runtime, tickets.values()))
        elif isinstance(error, GeneratorExit):
            raise  # from the garbage collector, whose thread may not be the loop's
        else:
            Context().run(_forget, runtime, tickets.values())
        for future in tickets:
            if not future.cancel() and not future.cancelled():
                future.exception()  # or asyncio would log it as never retrieved
        _raise_outcome(error, messages, [*tickets.values()])
        raise
    finally:
        waiting.count -= 1
        if messages:
            runtime.latencies.add(messages[0], seconds := monotonic() - began)
            if seconds > SLOW_SECONDS:
                runtime.observer.note_slow(messages, began)


def before_sending[T](messages: list[Any], get: Callable[[], T]) -> T:
    """Call ``get`` for requests that are not submitted yet. If it finds the handle closed, the
    error says whether an earlier attempt of these requests may have been applied."""
    try:
        return get()
    except ClosedError as error:
        _raise_outcome(error, messages, [])
        raise


def _local_replies(runtime: Runtime, messages: list[Any]) -> list[Any] | None:
    """The replies from the read table, if it has all of them. Any thread may call. The requests are
    not submitted, so each reply has the id 0."""
    table = runtime.table
    replies = []
    for message in messages:
        if table is None or type(message) not in READS:
            return None
        began = monotonic()
        if (reply := reply_from(table, runtime.state, 0, message)) is None:
            return None
        runtime.latencies.reads.add(monotonic() - began)
        replies.append(reply)
    return replies


def _forget(runtime: Runtime, tickets: Iterable[int]) -> None:
    for ticket in tickets:
        runtime.calls.forget(ticket)


def _raise_outcome(error: BaseException, messages: list[Any], tickets: list[int]) -> None:
    """Raise what a closed handle or a timeout means for these requests. Return if the caller should
    see the error as it is. ``tickets`` has a true value for each request that was started."""
    if isinstance(error, ClosedError):
        # Only requests with a ticket were started, but a stopped loop may start the others later.
        started = messages if isinstance(error, LoopStopped) else compress(messages, tickets)
        # A repeated write may have been applied by an earlier attempt, even if this one was not
        # started. The error says that 1 answer was needed, 0 came, and no replica failed.
        if any(map(is_write, started)) or any(map(is_repeated_write, messages)):
            raise ClosedDuringWrite(1, 0, (), str(error)) from None
    elif type(error) is TimeoutError:
        raise_interrupt(error)  # a signal handler's own TimeoutError stays what it is
        raise error_without_answer(messages, STUCK) from None
