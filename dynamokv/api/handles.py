"""The base class of all handles. A handle owns threads and sockets, so it cannot leave its
process.

Context managers: ``with`` and ``async with`` for all handles that have to be closed.

Change rate limits while a member runs: the call that all faces of a member have.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from types import TracebackType
from typing import NoReturn, Self, SupportsIndex

from dynamokv.api.sessions.lazy import LazySession
from dynamokv.api.sessions.session import Session
from dynamokv.errors import UsageError
from dynamokv.runtime.thread import LoopThread
from dynamokv.types import RateLimit


class Handle:
    """A handle, which refuses to be copied or pickled."""

    def __reduce_ex__(self, protocol: SupportsIndex) -> NoReturn:
        """Refuse. ``pickle`` and ``copy`` call this method, and so does ``multiprocessing`` for its
        arguments."""
        raise UsageError(
            f"a {type(self).__name__} cannot be copied, nor sent to another process: its threads "
            "and sockets stay here. In this process, use the same object; for another one, send "
            "its address as text, and open a handle there with dynamokv.connect([address])"
        )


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

    _session: Session | LazySession

    @property
    def _thread(self) -> LoopThread:
        """The thread of the session."""
        assert self._session.thread is not None
        return self._session.thread

    def start(self) -> Self:
        """Open a handle of ``from_url`` now instead of at its first call. Others are open already.

        Raises:
            JoinError, StorageError: as for ``connect`` and ``join``. The next call tries again.
            HandleError: the handle is closed.
        """
        self._session.running()
        return self

    def close(self) -> None:
        """Close, within 2 s. A member stays in the ring, and returns when it is started on its data
        directory. Handles of ``from_url`` share their connection, which the last of them closes."""
        self._session.end()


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


class Limiting(ABC):
    """A member whose rate limits can change."""

    @abstractmethod
    def _limit(
        self, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
    ) -> None:
        """Change the settings of the member, and apply them."""

    def limit_rate(
        self,
        limit: RateLimit | str | float | None,
        *,
        bucket: str | None = None,
        each_client: bool = False,
    ) -> None:
        """Change a rate limit of this member while it runs.

        Args:
            limit: such as ``"100/s"`` or ``"100/s 5MiB/s burst 0.5s"``; None for no limit.
            bucket: limit the calls for this bucket, instead of all.
            each_client: limit each client by itself.
        """
        self._limit(limit, bucket, each_client)
