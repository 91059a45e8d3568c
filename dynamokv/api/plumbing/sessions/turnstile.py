"""A FIFO turnstile: tasks that wait for their handle to open go on in the order of their arrival.

Without the turnstile, the first writes of a key could be sent out of order. When the handle has
connected, the waiting tasks wake in any order, and a new task may find the handle open before they
have run.

Rules:
    - While any task is in the turnstile, a new call enters it too, even if the handle is open.
    - Each task itself awaits the *opening*, the call that connects the handle. So it keeps its own
      timeout and error.
    - Each event loop has its own line, because a loop may stop at any time.
    - All tasks that may go on are woken at once. If each round of the loop woke only one task, the
      line of a busy server would keep growing.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from itertools import takewhile

type _Line = OrderedDict[asyncio.Future[None], bool]
"""One entry for each task: the future that wakes it, and whether it has finished awaiting the
opening."""


class Turnstile(dict[asyncio.AbstractEventLoop, _Line]):
    """The lines of one connection. It is a ``dict``, so that ``if turnstile:`` tells without a
    function call whether any task waits."""

    async def wait(self, opening: Callable[[], Awaitable[object]] | None) -> None:
        """Await the opening, if there is one, and then the earlier tasks."""
        loop = asyncio.get_running_loop()
        line = self.setdefault(loop, OrderedDict())
        turn = loop.create_future()
        line[turn] = False
        try:
            if opening is not None:
                await opening()
            if next(iter(line)) is not turn:
                line[turn] = True
                await turn
        finally:
            del line[turn]
            if not line:
                del self[loop]
            # Unless the first task is woken already, wake the tasks in order, and stop at the first
            # that still awaits the opening.
            elif not (next(iter(line)).done() or loop.is_closed()):
                for following in takewhile(line.__getitem__, line):
                    if not following.done():
                        following.set_result(None)
