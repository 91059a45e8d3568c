"""Base classes of handles, the objects that an application holds, such as members and buckets.

These classes give a handle its ``repr``, forbid copying it, and support ``with`` and
``async with``.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, Final, NoReturn, Self, SupportsIndex

from dynamokv.api.plumbing.calls import ITEM, Call, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lazy import LazySession
from dynamokv.api.serializers.key_names import shown
from dynamokv.errors import UsageError
from dynamokv.records.key_kinds import split_item
from dynamokv.runtime.threads.thread import LoopThread

_NO_BUCKET: Final = Scope().prefix


class Handle:
    """An object that owns threads and sockets, so it refuses to be copied or pickled."""

    def __repr__(self) -> str:
        try:
            return f"<{type(self).__name__} {self._describe()}>"
        except AttributeError:  # in a traceback of its constructor
            return f"<{type(self).__name__}>"

    def _describe(self) -> str:
        """For ``repr``, so it must not wait, raise, open a connection or show a secret."""
        raise NotImplementedError

    def __reduce_ex__(self, protocol: SupportsIndex) -> NoReturn:
        raise UsageError(
            f"a {type(self).__name__} cannot be copied or pickled, because it owns threads and "
            "sockets. In this process, share the same object. To another process, send a member's "
            "address as text, and call dynamokv.connect([address]) there"
        )


class BaseStore(Handle):
    """A member, client or bucket of either API, as its locks, watches and cached functions see it.

    Subclasses set three attributes:

    - ``_scope``: the bucket's prefix and defaults.
    - ``_session``: the object that carries requests to the ring.
    - ``_run``: the function that drives a call's generator to its result.
    """

    _scope: Scope
    _session: Access
    _run: Callable[[Call[Any]], Any]

    def _describe(self) -> str:
        """The name of the bucket. For an ordered bucket, its partition key comes first."""
        scope = self._scope
        if scope.kind is ITEM:
            return f"{shown(split_item(scope.prefix)[0])!r} in {scope.bucket!r}"
        return repr(scope.bucket)

    def _refuse_nesting(self, method: str, name: object) -> None:
        """Raise ``UsageError`` if this is a named bucket. Buckets do not nest: ``method(name)``
        would return the same thing for every bucket, so ``kv.bucket(tenant).bucket("users")`` would
        mix the tenants."""
        if self._scope.prefix == _NO_BUCKET:
            return
        bucket = self._scope.bucket
        own = f"{bucket}.{name}" if name and isinstance(name, str) else bucket
        raise UsageError(
            f"buckets do not nest, so the bucket {bucket!r} has no {method}(). Call it on the "
            f"member or client, as in kv.{method}({own!r}), and give adapters the member or client "
            f"too. If an earlier release ran this nested call, its data is in "
            f"kv.{method}({name!r}); pass it the options of {bucket!r}"
        )

    async def _open(self) -> None:
        """Called by the first awaited call of a store that is not open."""
        await self._session.connect()

    async def _open_in_turn(self) -> None:
        """``_open`` for a call that may write, and so must not overtake earlier calls. The
        turnstile lets the tasks that have waited for the store to open go on in the order of
        arrival."""
        await self._session.turnstile.wait(None if self._session.opened else self._open)


class Closing(Handle, ABC):
    """A handle that ``with`` closes at the end of its block."""

    @abstractmethod
    def close(self) -> None:
        """Release all resources. A second call does nothing."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class ThreadHandle(Closing):
    """A blocking handle, whose session runs on a thread of its own."""

    _session: RingConnection | LazySession

    @property
    def _thread(self) -> LoopThread:
        assert self._session.thread is not None
        return self._session.thread

    def start(self) -> Self:
        """Connect now instead of at the first call, and return this object. This is only useful
        after ``from_url``, because ``join`` and ``connect`` return connected objects.

        Raises:
            JoinError, StorageError: connecting failed. The next call retries.
            HandleError: the handle is closed.
        """
        self._session.open_now()
        return self

    def close(self) -> None:
        """Close this client or member, within 2 seconds. A closed member stays in the ring, and
        resumes when restarted with the same data directory, unless ``leave_on_exit`` is set. If the
        object came from ``from_url``, its shared connection stays open until all objects that use
        it are closed.

        If the disk is slow, a member's store goes on closing in the background. A new member of
        this process with the same data directory waits for that."""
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

    async def __aexit__(self, *exception: object) -> None:
        await self.aclose()
