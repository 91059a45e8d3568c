"""Direct calls: a blocking call that its own thread sends and waits for, without the event loop.

The way through the loop wakes two more threads in each direction, and each of them needs the GIL.
A direct call handles only the plain case. It hands everything else back to the loop, so that the
rules for retries and errors stay in the protocol core.

Clients and workers (processes that call the shared member of their host) implement this class. A
blocking handle first calls ``call_directly``. If that returns an ``Unfinished``, the handle posts
``resume`` to the loop, and waits for a future. If a signal interrupts that wait, it calls
``note_interrupt``, and posts ``forget``.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.threads.thread import ThreadFuture


@dataclass(slots=True, eq=False, repr=False)
class Unfinished:
    """A request that the loop has to finish.

    Attributes:
        request: the request, with the time that is left as its budget (its timeout).
        is_sent: a member may have applied it. If the handle is closed before its answer, a write
            is reported as indeterminate.
    """

    request: Any
    is_sent: bool = False


class DirectRuntime(Runtime):
    """A runtime whose single blocking calls try the direct way first."""

    def call_directly(self, request: Any) -> Any:
        """Run a request on the calling thread. Returns its reply, or an ``Unfinished``.

        Any thread may call. A signal handler may interrupt it anywhere, and raise or call again,
        so it takes no lock. It returns within the request's budget, and soon after ``close``.
        """
        raise NotImplementedError

    def resume(self, unfinished: Unfinished, future: ThreadFuture) -> None:
        """Continue a request on the loop. ``future`` gets its reply, and the *ticket*: the number
        by which ``forget`` finds the call. This method submits an unsent request. A subclass
        overrides it for requests that were sent already."""
        future.ticket = self.calls.submit(unfinished.request, future)

    def note_interrupt(self, futures: list[ThreadFuture]) -> None:
        """A thread stops waiting for these calls of the loop, and ``forget`` will follow. Called on
        that thread, before it can make its next call."""

    def forget(self, futures: list[ThreadFuture]) -> None:
        """Drop calls that their thread no longer waits for, on the loop."""
        for future in futures:
            self.calls.forget(future.ticket)
