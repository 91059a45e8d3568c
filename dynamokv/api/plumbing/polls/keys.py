"""Fan-out within a process: all listeners of one key or channel share a subscription.

A *listener* is the code behind one watch, for example. A *subscription* follows one key or channel
by long polling, and reports to a ``SharedName``, which passes each record on to its listeners.

A new listener must get a state that is no older than its arrival, and the running subscription may
lag. So a new subscription is made for the listener. Once the new one has received its first record,
it replaces the old one. Listeners that arrive meanwhile wait, and then share a third subscription::

    _queued    ->  _starting                      ->  _served
    waiting        ``_next`` has no record yet        ``_present`` reports to them

Everything here runs on the scheduler, the event loop of the member or client.

Rule: the arrival of a listener takes the same work, however many others there are. So the earlier
listeners are told of a new subscription's first record only if it differs from the record that they
got last.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, Self

from dynamokv.api.plumbing.polls.subscriptions import HOLD_SECONDS, PollSubscription, Subscriptions
from dynamokv.api.plumbing.sessions.scheduler import Scheduler
from dynamokv.errors import DynamoKVError
from dynamokv.wire.messages.polls import PollKind


class Listener(Protocol):
    """What follows a key. The methods run on the scheduler, and must not block."""

    def on_state(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """Receive the record of the key, ``b""`` for none. It may equal the previous record. From
        now on, ``subscription.confirmed`` says how recent it is. ``seal`` is the keyed checksum
        that a write needs to use the record's context."""

    def on_silence(self, seconds: float, why: str) -> None:
        """No majority of the key's owners has confirmed its state for this long."""

    def on_error(self, error: DynamoKVError) -> None:
        """The listener was removed: the ring refused it, or the handle was closed."""


class SharedName:
    """One key or channel with its listeners, as the ``Subscriber`` of its subscriptions."""

    def __init__(
        self, name: bytes, subscriptions: Subscriptions, on_unused: Callable[[SharedName], None]
    ) -> None:
        self.name = name
        self._subscriptions = subscriptions
        self._on_unused = on_unused
        self._present: PollSubscription | None = None
        self._next: PollSubscription | None = None
        # The listeners of the present subscription, the next, and the one after.
        self._served: dict[Listener, None] = {}
        self._starting: dict[Listener, None] = {}
        self._queued: dict[Listener, None] = {}
        # A hold time says how long the member may keep a poll waiting. This dict has only the few
        # listeners that do not use the default hold time.
        self._holds: dict[Listener, float] = {}
        self._state: tuple[bytes, bytes] | None = None

    def add(self, listener: Listener, hold: float) -> None:
        """Begin to report to a listener."""
        self._queued[listener] = None
        if hold != HOLD_SECONDS:
            self._holds[listener] = hold
        self._resubscribe()

    def remove(self, listener: Listener) -> None:
        """Report no more to a listener."""
        for listeners in (self._served, self._starting, self._queued, self._holds):
            listeners.pop(listener, None)
        self._resubscribe()

    def on_record(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """Pass a record on. With its first record, a new subscription replaces the old
        subscription."""
        is_news = self._note(record, seal)
        recipients = self._served
        if subscription is self._next:
            # The served listeners refer to the old subscription object. So ``renew`` lets the old
            # object continue in place of the new one. The new object is kept only if there is no
            # old one.
            if self._present is not None:
                self._subscriptions.renew(self._present, subscription)
            self._present = subscription = self._present or subscription
            newcomers = self._starting
            self._starting = {}
            self._next = None
            self._served.update(newcomers)
            recipients = self._served if is_news else newcomers
        for listener in list(recipients):
            if listener in self._served:
                listener.on_state(subscription, record, seal)
        self._resubscribe()

    def on_restart(self, subscription: PollSubscription) -> None:
        """Polling begins anew after a failure. Nothing is lost: the key's state is sent again."""

    def on_silence(self, subscription: PollSubscription) -> None:
        """Tell the listeners that depend on this subscription."""
        listeners = self._served if subscription is self._present else self._starting | self._queued
        for listener in list(listeners):
            listener.on_silence(subscription.silence, self._subscriptions.why_silent)

    def on_error(self, subscription: PollSubscription, error: DynamoKVError) -> None:
        """Remove the listeners of this subscription, and tell them why."""
        if subscription is self._present:
            self._present = None
            failed = self._served
            self._served = {}
        else:
            self._next = None
            failed = self._starting
            self._starting = {}
        self._fail(failed, error)
        self._resubscribe()

    def _note(self, record: bytes, seal: bytes) -> bool:
        """Take note of a record. Returns whether it tells the earlier listeners anything."""
        before = self._state
        self._state = (record, seal)
        return before != self._state

    def _fail(self, listeners: dict[Listener, None], error: DynamoKVError) -> None:
        for listener in listeners:
            self._holds.pop(listener, None)
            listener.on_error(error)

    def _resubscribe(self) -> None:
        """End the subscriptions without listeners, and begin one for those that are queued."""
        if self._present is not None and not self._served:
            self._present.cancel()
            self._present = None
        if self._next is not None and not self._starting:
            self._next.cancel()
            self._next = None
        if self._next is None and self._queued:
            queued = self._queued
            self._queued = {}
            try:
                hold = min(self._holds.values(), default=HOLD_SECONDS)
                self._next = self._subscriptions.add(self.name, self, hold)
                self._starting = queued
            except DynamoKVError as error:
                self._fail(queued, error)
        if self._present is None and self._next is None:
            self._on_unused(self)


class SharedNames:
    """All keys, or all channels, that the listeners of a process follow."""

    _POLL_KIND: PollKind
    _KIND = SharedName

    def __init__(self, scheduler: Scheduler, now: Callable[[], float]) -> None:
        self.subscriptions = Subscriptions(scheduler, self._POLL_KIND, now)
        self._names: dict[bytes, SharedName] = {}

    @classmethod
    def of(cls, scheduler: Scheduler, now: Callable[[], float]) -> Self:
        """The one instance of this class in the process that this scheduler runs."""
        if cls not in scheduler.parts:
            scheduler.parts[cls] = cls(scheduler, now)
        names: Self = scheduler.parts[cls]
        return names

    def __len__(self) -> int:
        return len(self._names)

    def listen(self, name: bytes, listener: Listener, hold: float = HOLD_SECONDS) -> None:
        """Begin to report to a listener. ``hold`` is the most seconds for which the member keeps a
        poll waiting. In a healthy ring, the reported state is confirmed up to a time at most twice
        ``hold`` ago."""
        if name not in self._names:
            self._names[name] = self._KIND(name, self.subscriptions, self._forget)
        self._names[name].add(listener, hold)

    def unlisten(self, name: bytes, listener: Listener) -> None:
        """Report no more to a listener, unless it has been removed."""
        if name in self._names:
            self._names[name].remove(listener)

    def _forget(self, unused: SharedName) -> None:
        # A listener that was told of an error may have begun to listen again.
        if self._names.get(unused.name) is unused:
            del self._names[unused.name]


class WatchedKeys(SharedNames):
    """The watched keys of one process. A listener gets the present state, and each later one."""

    _POLL_KIND = PollKind.KEYS
