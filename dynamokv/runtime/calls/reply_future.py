"""The future by which a caller waits for its reply.

A caller submits such a future with each request, and the event loop's thread completes the future.
A request that the ring has refused still has a result, the message ``Failed``. An exception means
that no reply will come, because the handle was closed.
"""

from __future__ import annotations

from typing import Protocol

from dynamokv.wire.messages import Message


class ReplyFuture(Protocol):
    """An asyncio future, or any object with these methods, such as one that wakes a thread."""

    def done(self) -> bool:
        """Whether it has a result already, or was cancelled."""

    def set_result(self, result: Message, /) -> None: ...

    def set_exception(self, exception: Exception, /) -> None:
        """Fail the call."""
