"""The session of ``kv.blocking``: threads use the runtime of an asyncio handle, on its loop.

It opens nothing of its own, so it ends with that handle.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

from dynamokv.api.application_loop import ApplicationLoop
from dynamokv.api.scheduler import Scheduler
from dynamokv.api.session import Session, ViewAccess, call_all_on, closed_error
from dynamokv.errors import ClosedError, UsageError
from dynamokv.runtime.loop import Runtime
from dynamokv.threads import check_may_wait

T = TypeVar("T")

NO_LOOP: Final = (
    "this client has no event loop yet: 'await kv.start()' when the application starts, as in its "
    "lifespan. Without asyncio, use dynamokv.connect() or dynamokv.from_url()"
)


class ViewSession(ViewAccess):
    """Access to the session of an asyncio handle, for threads other than that of its loop."""

    def __init__(self, session: Session) -> None:
        self._session = session

    @property
    def opened(self) -> bool:
        """Whether the handle is open."""
        return self._session.opened

    @property
    def connection(self) -> object:
        """That of the handle, so that atomic updates of threads and tasks take turns."""
        return self._session

    def running(self) -> Runtime:
        """The runtime. Raises ``UsageError`` on its loop, and a ``HandleError`` if the handle is
        closed or the loop has stopped."""
        self._loop()
        return self._session.running()

    def scheduler(self) -> Scheduler:
        """What runs the leases of the process. Raises as ``running`` does."""
        self._loop()
        return self._session.scheduler_for_threads()

    def call_all(self, messages: list[Any]) -> list[Any]:
        """Run requests concurrently, and wait for all of them."""
        try:
            loop, runtime = self._loop(), self._session.running()
        except ClosedError as error:
            raise closed_error(error, messages, []) from None
        check_may_wait()
        return call_all_on(loop, runtime, messages)

    def await_on_loop(
        self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None
    ) -> T:
        """Run a coroutine function of the handle, and wait for its result."""
        return self._loop().run(function, seconds)

    def _loop(self) -> ApplicationLoop:
        """The loop, once it is known that this thread can wait for it. A client connects first."""
        session = self._session
        if session.is_closed or session.is_of_parent:
            session.running()  # raises the reason
        loop = session.loop
        if loop is None:
            raise UsageError(NO_LOOP) if session.opens_at_first_call else ClosedError(session.hint)
        loop.check()
        if session.opens_at_first_call and not session.opened:
            loop.run(session.open, None)
        return loop
