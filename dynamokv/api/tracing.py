"""The point at which a tracer learns how a call went.

While a call of the application runs, the tracer (``contrib/opentelemetry.py``) keeps an object for
it in ``traced_call``. Code that waits for another process, or hides an error from the application,
tells that object. Without a tracer, this costs one look at a context variable.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final, Protocol


class TracedCall(Protocol):
    """The tracer's object for one call. A task inherits it, so it may be told after its end."""

    def note_wait(self) -> None:
        """The call waits for a reply or for another process: local memory has not answered it."""

    def note_error(self, error: BaseException) -> None:
        """The call has met this error, which the application may never see."""


traced_call: Final[ContextVar[TracedCall | None]] = ContextVar("dynamokv_call", default=None)

is_background: Final = ContextVar("dynamokv_background", default=False)
"""True on an adapter's own threads. Their calls are not the application's, and are not traced."""
