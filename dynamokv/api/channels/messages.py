"""What ``kv.subscribe(channel)`` returns, in the blocking and the asyncio API.

The two classes differ only in how they wait. Their shared work is written as generators, which
yield what they wait for. ``run`` drives such a generator on a thread, and ``run_async`` in a task.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Self, overload

from dynamokv.api.channels.inbox import Inbox
from dynamokv.api.plumbing.calls import Call, Key, nothing
from dynamokv.api.plumbing.drivers import run, run_async, seconds_to_wait
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.polls.base import AsyncReceiver, BaseReceiver, BlockingReceiver
from dynamokv.api.serializers.values import decode_value
from dynamokv.errors import DynamoKVError
from dynamokv.util.durations import Duration
from dynamokv.wire.messages.channels import decode_message


@dataclass(frozen=True, slots=True)
class Message[V = Any]:
    """A published value, as a subscriber receives it.

    Attributes:
        value: what was published.
        channel: its channel, as it was passed to ``subscribe`` or ``add``.
        missed: True if messages before this one may have been lost.

    If a message is lost between two others of the same publisher, ``missed`` is set at the latest
    on the second of those two. Other losses may be reported only after a few seconds.
    """

    value: V
    channel: Key
    missed: bool = False


class BaseSubscription[V = Any](BaseReceiver):
    """What both kinds of subscription share.

    Its ``Inbox`` receives and queues the messages in the background, on the store's *scheduler*.
    The base class keeps the inbox in ``_intake``, and closes it when the subscription is closed.
    ``_wait`` begins some work of the inbox, and waits for its result.
    """

    _NOUN = "subscription"
    _intake: Inbox | None

    def __init__(self, store: BaseStore, channels: Iterable[Key]) -> None:
        self._store = store
        # The channels that an asyncio subscription has yet to subscribe to.
        self._unstarted = self._named(channels)

    @property
    def channels(self) -> list[Key]:
        """The channels that this object is subscribed to."""
        inbox = self._intake
        return list((self._unstarted | (inbox.channels if inbox else {})).values())

    def remove(self, *channels: Key) -> None:
        """Unsubscribe from these channels, and discard their messages that were not taken yet. It
        does not wait, so it needs no ``await``. Unknown channels are ignored."""
        names = self._named(channels)
        self._unstarted = {it: key for it, key in self._unstarted.items() if it not in names}
        if self._intake is not None and not self._closed:
            # An inherited scheduler is the copy in a forked child, and does not run.
            inbox = self._running() if self._intake.scheduler.is_inherited else self._intake
            inbox.remove(names)

    def _describe(self) -> str:
        return f"{self.channels!r} of {self._store!r}{', closed' * self._closed}"

    def _named(self, channels: Iterable[Key]) -> dict[bytes, Key]:
        return {self._store._scope.name(channel): channel for channel in channels}

    def _running(self) -> Inbox:
        """The inbox in the present process. After a fork it is a new one, with the channels of the
        parent's inbox."""
        self._check_open()
        scheduler = self._store._session.scheduler()
        inbox = self._intake
        if inbox is None or inbox.scheduler is not scheduler:
            inherited = inbox.channels if inbox else {}
            self._set_intake(inbox := Inbox(scheduler, self._store._scope, inherited))
        return inbox

    def _deadline(self, timeout: Duration | None) -> Callable[[], float | None]:
        """A function that returns the seconds that are left of a timeout."""
        seconds = seconds_to_wait(timeout)
        now = self._store._scope.clock.monotonic
        began = now()
        return lambda: None if seconds is None else max(0.0, began + seconds - now())

    def _add(self, inbox: Inbox, named: dict[bytes, Key]) -> Call[None]:
        yield from self._wait(inbox.scheduler, partial(inbox.add, self._unstarted | named))
        self._unstarted = {}

    def _next(self, inbox: Inbox, left: Callable[[], float | None]) -> Call[Message[V] | None]:
        """Take the next message, and wait for one if necessary. None at the timeout."""
        while (taken := inbox.take()) is None:
            # The wait ends with True once a message has come, and with False at the timeout.
            if not (yield from self._wait(inbox.scheduler, partial(inbox.wait, left()))):
                return None
        channel, record, missed = taken
        scope = self._store._scope
        try:
            *_, encoded = decode_message(record)
            value = decode_value(encoded, scope.serializer)
            return Message(value, channel, missed)
        except DynamoKVError:
            inbox.note_dropped(scope.name(channel))  # The next message is marked as ``missed``.
            raise
        except BaseException:  # raised by a signal handler
            inbox.put_back(scope.name(channel), record, missed)
            raise


class Subscription[V = Any](BaseSubscription[V], BlockingReceiver[Message[V]]):
    """The messages of some channels, as returned by ``kv.subscribe(channel)``. Iterate over it, or
    call ``get``. After an error, the subscription continues with the next call."""

    def __init__(self, store: BaseStore, channels: Iterable[Key]) -> None:
        super().__init__(store, ())
        self.add(*channels)

    def add(self, *channels: Key) -> None:
        """Subscribe to more channels. Returns when the ring has confirmed the subscriptions. The
        errors are those of ``get``; after an error, none of the new channels is subscribed to."""
        named = self._named(channels)
        inbox = self._running()
        run(self._store._session, self._add(inbox, named))

    @overload
    def get(self, timeout: None = None) -> Message[V]: ...

    @overload
    def get(self, timeout: Duration | None) -> Message[V] | None: ...

    def get(self, timeout: Duration | None = None) -> Message[V] | None:
        """Wait for the next message, and return it.

        Args:
            timeout: seconds to wait; None waits without limit.

        Returns:
            The ``Message``, or None if none has come within the timeout.

        Raises:
            Unavailable: the owners of a channel have not answered for the store's timeout.
            Overloaded: a rate limit, or the limit of subscriptions, was reached.
            SerializationError: the next message cannot be decoded. It is skipped.
            HandleError: the subscription or its store is closed.
        """
        left = self._deadline(timeout)
        inbox = self._running()
        return run(self._store._session, self._next(inbox, left))


class AsyncSubscription[V = Any](BaseSubscription[V], AsyncReceiver[Message[V]]):
    """The messages of some channels, as returned by ``kv.subscribe(channel)`` in the asyncio API.
    It begins once ``async with`` has been entered, or ``add`` has returned. Otherwise it is like
    ``Subscription``. A call that is cancelled loses no message."""

    async def add(self, *channels: Key) -> None:
        """Subscribe to more channels, as ``Subscription.add`` does."""
        named = self._named(channels)
        await self._store._run(nothing())  # An empty call opens the store, if it is not open yet.
        await run_async(self._store._session, self._add(self._running(), named))

    @overload
    async def get(self, timeout: None = None) -> Message[V]: ...

    @overload
    async def get(self, timeout: Duration | None) -> Message[V] | None: ...

    async def get(self, timeout: Duration | None = None) -> Message[V] | None:
        """Wait for the next message, and return it, or None if none has come within ``timeout``
        seconds. The errors are those of ``Subscription.get``."""
        left = self._deadline(timeout)
        if self._unstarted:
            await self.add()
        await self._store._run(nothing())  # An empty call opens the store, if it is not open yet.
        return await run_async(self._store._session, self._next(self._running(), left))

    async def __aenter__(self) -> Self:
        await self.add()
        return self
