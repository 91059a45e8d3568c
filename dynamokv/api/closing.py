"""Context managers: ``with`` and ``async with`` for all handles that have to be closed."""

from __future__ import annotations

import atexit
import contextlib
from abc import ABC, abstractmethod
from types import TracebackType
from typing import Self

from dynamokv.api.handle import Handle
from dynamokv.api.session import Session
from dynamokv.errors import DynamoKVError
from dynamokv.runtime.thread import LoopThread

_open_handles: set[ThreadHandle] = set()
"""Closed at the end of the interpreter, so that the stores of members record a clean shutdown. The
set also keeps members alive whose handle the application has dropped: a process may run a member
and nothing else."""


class Closing(Handle, ABC):
    """A handle that ``with`` closes at the end of its block."""

    @abstractmethod
    def close(self) -> None:
        """Release all resources. A second call does nothing."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()


class ThreadHandle(Closing):
    """A blocking handle, whose session runs on a thread of its own."""

    _session: Session

    @property
    def _thread(self) -> LoopThread:
        """The thread of the session."""
        assert self._session.thread is not None
        return self._session.thread

    def _start(self, session: Session, thread: str) -> None:
        """Open the session."""
        self._session, session.thread = session, LoopThread(thread)
        try:
            self._open_session()
            _open_handles.add(self)
        except BaseException:
            # If a signal handler interrupted the call at its end, the session may be open.
            self._thread.end(session.close)
            raise

    def _open_session(self) -> None:
        self._thread.run(self._session.open)

    def close(self) -> None:
        """Close, within 2 s. A member stays in the ring, and returns when it is started on its data
        directory."""
        if self._thread.alive:
            self._thread.end(self._session.close)
        if not self._thread.alive:
            # Otherwise it is still closing, and the end of the interpreter waits for that.
            self._session.drop_copy()
            _open_handles.discard(self)


@atexit.register
def _close_open_handles() -> None:
    for handle in list(_open_handles):
        handle._session.note_exit()
        # A handle that fails to close must not keep the others open.
        with contextlib.suppress(DynamoKVError):
            handle.close()


class AsyncClosing(ABC):
    """A handle that ``async with`` opens, and closes at the end of its block."""

    @abstractmethod
    async def start(self) -> Self:
        """Open the handle, if it is not open yet."""

    @abstractmethod
    async def aclose(self) -> None:
        """Release all resources. A second call does nothing."""

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.aclose()
