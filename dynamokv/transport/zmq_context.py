"""Starts a ZeroMQ context, and binds a socket, without the risk that libzmq aborts the process
because a resource is missing.

libzmq 4.3 calls ``abort`` when it gets no descriptor, thread or memory at the start of a context
(``epoll.cpp``, ``thread.cpp``), and no descriptor at a bind (``ip_resolver.cpp``). In other calls,
it aborts only for lack of memory, and otherwise returns an error or retries. So this module first
acquires what these two calls need, in a way that raises an exception if something is missing.

Rules:
    - Placeholder descriptors are held, and closed right before the call that needs free ones. No
      other Python thread can run in between and take them, because the GIL is kept: ``PyDLL`` does
      not release it, nor does pyzmq in these calls, and no byte code runs between them. Only
      threads that are inside a system call, and threads of C libraries, can still take one.
      So ``SPARE`` further descriptors are freed, for such threads and for a Python without a GIL.
    - For threads and memory, the check only shows that they were available a moment before.
"""

from __future__ import annotations

import operator
import os
from _thread import allocate_lock, start_new_thread
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from mmap import mmap
from queue import Empty, SimpleQueue
from typing import Any, Final

import zmq

from dynamokv.errors import ResourceExhausted
from dynamokv.limits import MiB
from dynamokv.util import resources

_close: Callable[[int], object] = os.close
"""``close`` that keeps the GIL, unless this Python was built without ``ctypes``."""
with suppress(ImportError, OSError, TypeError):  # the last one on Windows
    import ctypes

    _close = ctypes.PyDLL(None).close

SPARE: Final = 8
"""Descriptors that are held beyond the needed ones, for threads that run without the GIL."""

SOCKET_DESCRIPTORS: Final = 5
"""The descriptors that the first socket of a context needs: one for itself, and two for each thread
of the context."""

BIND_DESCRIPTORS: Final = 2
"""The descriptors that a bind needs: one for the listening socket, and a temporary one that reads
the network interfaces."""

THREADS: Final = 2
"""Threads of a context: one does the I/O, the other closes sockets."""

THREAD_SECONDS: Final = 5.0
"""Time for an idle test thread to end on a busy machine."""

MEMORY_BYTES: Final = 16 * MiB
"""The memory that must be available for a context, in addition to the stacks of its threads. A
context takes less than one MiB; the rest is for what the application allocates meanwhile."""


def start_context(sockets_max: int) -> zmq.Context[zmq.Socket[bytes]]:
    """A private context for this many sockets, with its threads.

    Raises:
        ResourceExhausted: there are too few descriptors or threads, or there is too little memory.
    """
    _try_threads_and_memory()
    may_batch = _may_batch()
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    try:
        context.set(zmq.MAX_SOCKETS, sockets_max)
        if may_batch:
            # A batch thread does not preempt the event loop that has woken it up.
            context.set(zmq.THREAD_SCHED_POLICY, os.SCHED_BATCH)
        # libzmq starts a context's threads with its first socket, so one is made and closed here.
        first = _call_with(SOCKET_DESCRIPTORS, partial(zmq.backend.Socket, context, zmq.PAIR))
    except BaseException:
        context.term()
        raise
    first.close(linger=0)
    return context


def bind(socket: zmq.Socket[bytes], endpoint: str) -> None:
    """Make a socket listen. Raises ``ResourceExhausted``, or a ``zmq.ZMQError`` of libzmq."""
    _call_with(BIND_DESCRIPTORS, partial(zmq.backend.Socket.bind, socket, endpoint))


def _call_with(descriptors: int, call: Callable[[], Any]) -> Any:
    """Run the call with this many descriptors free, and some to spare."""
    needed = descriptors + SPARE
    taken = resources.take(needed)
    if len(taken) < needed:
        found = len(taken)
        resources.give_back(taken)
        raise resources.too_few(needed, found)
    # ``map`` closes the placeholders and makes the call, all in C. In a Python loop, another thread
    # could run between two steps, and take the freed descriptors.
    closes: list[Callable[[], Any]] = [partial(_close, descriptor) for descriptor in taken]
    return [*map(operator.call, [*closes, call])][-1]


def _may_batch() -> bool:
    """Whether a new thread may take Linux's policy ``SCHED_BATCH``. A sandbox may refuse that, and
    libzmq would abort. A policy that the application has chosen is left alone."""
    answer: SimpleQueue[bool] = SimpleQueue()

    def probe() -> None:
        try:
            is_usual = os.sched_getscheduler(0) == os.SCHED_OTHER
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_getparam(0))
        except AttributeError, OSError:
            is_usual = False
        answer.put(is_usual)

    try:
        start_new_thread(probe, ())
        return answer.get(timeout=THREAD_SECONDS)
    except RuntimeError, MemoryError, Empty:
        return False


def _try_threads_and_memory() -> None:
    """Start as many threads at once as libzmq will, each with its stack, and allocate the
    memory."""
    started = []
    try:
        for _ in range(THREADS):
            over = allocate_lock()
            over.acquire()
            # A new thread needs the GIL to end, and gets it only when the calling thread waits. So
            # all the new threads exist at the same time. ``threading`` is not used, because it
            # would wait for each thread to start.
            start_new_thread(over.release, ())
            started.append(over)
        # Not from the heap, which would keep the memory.
        mmap(-1, MEMORY_BYTES).close()
    except OSError as error:
        raise ResourceExhausted("out of memory: ZeroMQ cannot be started") from error
    except (RuntimeError, MemoryError) as error:
        raise resources.no_thread("ZeroMQ", error) from error
    finally:
        ended = [over.acquire(timeout=THREAD_SECONDS) for over in started]
    if not all(ended):
        # If Python has no memory for a thread, it drops the thread and only prints an error.
        raise ResourceExhausted("out of memory: a thread for ZeroMQ could not be started")
