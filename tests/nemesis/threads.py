"""The blocking API, for workloads that are written with ``await``.

The blocking calls of a client or a worker go from their own thread to the member, on a path that
asyncio's calls never take. So each workload makes some of its calls in threads.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial

THREADS = ThreadPoolExecutor(128)
"""More than the calls that the workloads make at once."""

VIEWS = ("atomic", "bucket", "counters", "ordered", "sets")
"""The methods that make another handle, and send nothing."""


async def in_thread(function, *arguments, **options):
    call = partial(function, *arguments, **options)
    return await asyncio.get_running_loop().run_in_executor(THREADS, call)


class InThreads:
    """A blocking handle that looks like one of the asyncio API."""

    def __init__(self, blocking):
        self._blocking = blocking

    def __getattr__(self, name):
        method = getattr(self._blocking, name)
        if name in VIEWS:
            return lambda *arguments, **options: InThreads(method(*arguments, **options))
        if name in ("watch", "subscribe"):
            return partial(_opened, method)
        if name in ("keys", "items"):
            return partial(_iterated, method)
        return partial(in_thread, method)


async def _iterated(method, **options):
    for one in await in_thread(lambda: list(method(**options))):
        yield one


@asynccontextmanager
async def _opened(method, *arguments):
    with await in_thread(method, *arguments) as receiver:
        yield InThreads(receiver)
