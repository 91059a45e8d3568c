"""The future by which a caller waits for its reply."""

from __future__ import annotations

from typing import Protocol

from dynamokv.wire.messages import Message


class ReplyFuture(Protocol):
    """The future that gets a reply: an asyncio future, or the ``ThreadFuture`` of a blocking
    call."""

    def done(self) -> bool:
        """Whether it has a result already, or was cancelled."""

    def set_result(self, result: Message, /) -> None: ...

    def set_exception(self, exception: Exception, /) -> None:
        """Fail the call."""
