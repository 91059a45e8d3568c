"""What watches and subscriptions share: closing, waiting and iteration.

A watch reports the changes of a key, and a subscription the messages of a channel. Both are called
*receivers* here. The application holds the receiver, while its *intake* collects the news on the
scheduler, the event loop of the member or client.
"""

from __future__ import annotations

import copy
import weakref
from collections.abc import Callable
from typing import Any, Protocol, Self

from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.drivers import Future, Until
from dynamokv.api.plumbing.handles import BaseStore, Handle
from dynamokv.api.plumbing.sessions.scheduler import Action, Scheduler
from dynamokv.errors import ClosedError, DynamoKVError


class Intake(Protocol):
    """The part of a receiver that runs on the scheduler: a ``Watcher`` or an ``Inbox``."""

    scheduler: Scheduler

    def close(self) -> None:
        """Stop collecting news. Any thread may call."""


class BaseReceiver(Handle):
    """A watch or a subscription. Its work on the scheduler ends when it is garbage collected.

    It uses a finalizer that ``close`` removes, and has no ``__del__``. Python would drop an
    exception that a signal handler raises within ``__del__``. With the finalizer, no code runs when
    a closed receiver is collected.

    A subclass sets ``_NOUN``, its name in error messages, and ``_store``, the handle or bucket that
    it was made from. It passes its ``Intake`` to ``_set_intake``."""

    _NOUN: str
    _store: BaseStore
    _closed = False
    _intake: Intake | None = None
    _finalizer: weakref.finalize[..., Any] | None = None

    def close(self) -> None:
        """End this watch or subscription, and with it any loop over it. Any thread may call this.
        It also ends when it is garbage collected, or when its store is closed."""
        self._closed = True
        self._stop()

    def _stop(self) -> None:
        if self._intake is not None:
            _close_unless_inherited(self._intake)
        self._detach()

    def _set_intake(self, intake: Intake) -> None:
        """Take a new intake, and close it when this object is collected."""
        self._intake = intake
        self._detach()
        self._finalizer = weakref.finalize(self, _close_unless_inherited, intake)
        self._finalizer.atexit = False

    def _detach(self) -> None:
        if self._finalizer is not None:
            self._finalizer.detach()

    def _check_open(self) -> None:
        """Raises ``ClosedError`` if this receiver or its store is closed."""
        if self._closed:
            self.close()  # another thread may have closed it while it was being started
            raise ClosedError(f"this {self._NOUN} was closed")
        # ``tie`` raises if the store is closed, and otherwise registers this receiver, so that it
        # is stopped when the store closes.
        self._store._session.tie(self)

    def _wait(self, scheduler: Scheduler, begin: Callable[[Future], Action]) -> Call[Any]:
        """Wait for some work on the scheduler, and return its result. ``begin`` starts the work,
        which sets the given future, and returns a function that cancels it."""
        give_up: Action | None = None

        def begin_unless_closed(future: Future) -> None:
            nonlocal give_up
            give_up = begin(future)
            self._check_open()  # afterwards, or a concurrent ``close`` could miss this wait

        try:
            # The driver of this generator makes a future, passes it to ``begin_unless_closed``,
            # waits for it, and sends its result back.
            result = yield Until(scheduler, begin_unless_closed)
            if isinstance(result, DynamoKVError):
                raise copy.copy(result)  # several callers may get the same error
            return result
        except BaseException:
            if give_up is not None:
                give_up()
            raise


def _close_unless_inherited(intake: Intake) -> None:
    """Close an intake, except in a forked child, where the parent's scheduler does not run."""
    if not intake.scheduler.is_inherited:
        intake.close()


class BlockingReceiver[T](BaseReceiver):
    """A receiver for ``for`` and ``with``."""

    def get(self) -> T:
        """The next item."""
        raise NotImplementedError

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            return self.get()
        except ClosedError:
            # End the loop quietly after ``close``. Do so also while the interpreter exits, or a
            # daemon thread would print the error.
            if self._closed or (self._intake and self._intake.scheduler.exiting):
                raise StopIteration from None
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class AsyncReceiver[T](BaseReceiver):
    """A receiver for ``async for`` and ``async with``."""

    async def get(self) -> T:
        """The next item."""
        raise NotImplementedError

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        try:
            return await self.get()
        except ClosedError:
            if self._closed:
                raise StopAsyncIteration from None
            raise

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()
