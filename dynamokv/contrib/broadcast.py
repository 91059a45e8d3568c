"""Sends messages to all servers of a websocket service, through one pub/sub channel of a ring.

The manager for Socket.IO and the layer for Django Channels are built on this module. A *payload* is
one of their messages, encoded as text or bytes.

Rules:
    - A process has one subscription and at most two threads, however many sockets, rooms and event
      loops it has. So the messages of a process arrive in order, whichever rooms they are for. And
      an event loop that lives for just one call does not have to open a connection of its own.
    - A value on the channel is a list of payloads: those that were waiting to be sent.
    - A failed publication is not retried. It may have been delivered all the same, and no payload
      may arrive twice.
    - Every queue is bounded in bytes, either here or by the module that uses it.
    - A gap is never silent: the receiver gets ``MISSED`` where payloads may have been lost.
"""

from __future__ import annotations

import asyncio
import enum
import math
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.plumbing.drivers import settle
from dynamokv.api.plumbing.tracing import is_background, traced
from dynamokv.errors import ClosedError, HandleError, Overloaded, SerializationError
from dynamokv.util.backoff import Backoff
from dynamokv.util.logs import get_logger
from dynamokv.util.threads import MaskedThread

log = get_logger("dynamokv.websockets")

BATCH_LENGTH: Final = 64 * 1024
"""Payloads are published together up to this total length. It is far below the limit of a value, so
only a payload that is published alone can be too large."""

UNSENT_MAX: Final = 10_000
UNSENT_LENGTH_MAX: Final = 64 * limits.MiB
"""The most payloads that may wait to be published, and their greatest total length. These limits
are reached only in an outage."""

IDLE_SECONDS: Final = 1.0
"""How long a thread waits for a message before it checks whether it is still needed."""

BACKOFF_SECONDS: Final = (0.05, 0.5)
"""The first and the longest pause before another attempt to subscribe."""


class Gap(enum.Enum):
    """A marker in a stream of payloads, at a place where payloads may have been lost."""

    MISSED = enum.auto()


MISSED: Final = Gap.MISSED

Payload = str | bytes
type StoreGetter = Callable[[], BlockingStore]


# The methods that get a span while tracing is on.
@traced(others="publish", store=None)
class Publisher:
    """Publishes for the tasks of any event loop, in the order of their calls."""

    def __init__(self, store: StoreGetter, channel: str) -> None:
        self._store = store
        self._channel = channel
        # The payloads that wait, each with the future of its caller, and their total length.
        self._unsent: deque[tuple[Payload, Future[None]]] = deque()
        self._length = 0
        self._changed = threading.Condition()
        self._has_thread = False

    def publish_blocking(self, *payloads: Payload) -> None:
        """Publish in the calling thread. Raises the errors of ``kv.publish``."""
        self._store().publish(self._channel, list(payloads))

    async def publish(self, payload: Payload) -> None:
        """Publish on a background thread, and wait for that. Raises as ``kv.publish`` does."""
        sent: Future[None] = Future()
        with self._changed:
            if len(self._unsent) >= UNSENT_MAX or self._length >= UNSENT_LENGTH_MAX:
                raise Overloaded(
                    f"{len(self._unsent):,} messages of this process, with {self._length:,} bytes, "
                    "are waiting for the ring, so this one was not sent: await each message before "
                    "you send the next"
                )
            if not self._has_thread:
                MaskedThread(target=self._run, name="dynamokv-publish", daemon=True).start()
                self._has_thread = True
            self._unsent.append((payload, sent))
            self._length += len(payload)
            self._changed.notify()
        await asyncio.wrap_future(sent)

    def _run(self) -> None:
        is_background.set(True)
        while (batch := self._next_batch()) is not None:
            try:
                if batch:
                    self.publish_blocking(*batch.values())
            except Exception as error:  # for the callers
                for sent in batch:
                    sent.set_exception(error)
            else:
                for sent in batch:
                    sent.set_result(None)

    def _next_batch(self) -> dict[Future[None], Payload] | None:
        """Take the oldest payloads whose callers still wait. Returns None if no payload came within
        ``IDLE_SECONDS``, and the publishing thread then ends."""
        with self._changed:
            if not self._changed.wait_for(lambda: self._unsent, IDLE_SECONDS):
                self._has_thread = False
                return None
            batch: dict[Future[None], Payload] = {}
            length = 0
            while self._unsent:
                payload, sent = self._unsent[0]
                length += len(payload)
                if batch and length > BATCH_LENGTH:
                    break
                self._unsent.popleft()
                self._length -= len(payload)
                if sent.set_running_or_notify_cancel():
                    batch[sent] = payload
            return batch


class Receiver:
    """Subscribes on a background thread, and again after each fault, until the store is closed.

    Args:
        deliver: gets each payload, and ``MISSED``, on that thread.
        on_idle: is called there after ``IDLE_SECONDS`` without a message.
    """

    def __init__(
        self,
        store: StoreGetter,
        channel: str,
        deliver: Callable[[Any], None],
        on_idle: Callable[[], None] | None,
    ) -> None:
        self._store = store
        self._channel = channel
        self._deliver = deliver
        self._on_idle = on_idle
        self._lock = threading.Lock()
        self._first_attempt: Future[None] | None = None
        self._stopped = threading.Event()
        self._has_subscribed = False
        self._error: Exception | None = None

    @property
    def is_subscribed(self) -> bool:
        """Whether the receiver has subscribed, and has seen no error since."""
        return self._has_subscribed and self._error is None

    def start(self) -> Future[None]:
        """Start the listening thread, unless it runs. The future is done when the first attempt to
        subscribe has succeeded or failed."""
        with self._lock:
            if self._first_attempt is None:
                attempt: Future[None] = Future()
                attempt.set_running_or_notify_cancel()  # so that no waiter can cancel it
                name = "dynamokv-listen"
                MaskedThread(target=self._run, args=[attempt], name=name, daemon=True).start()
                self._first_attempt = attempt
            return self._first_attempt

    async def started(self) -> None:
        """``start``, and wait for the first attempt."""
        if not (attempt := self.start()).done():
            await asyncio.wrap_future(attempt)

    def check(self) -> None:
        """Raise the last error in two cases: no attempt to subscribe has ever succeeded, or the
        store is closed."""
        error = self._error
        if error is not None and (isinstance(error, HandleError) or not self._has_subscribed):
            # Many calls raise this same exception object, and its traceback would grow with each.
            raise error.with_traceback(None)

    def stop(self) -> None:
        """End the subscription permanently, within ``IDLE_SECONDS``."""
        self._stopped.set()

    def _run(self, first_attempt: Future[None]) -> None:
        is_background.set(True)
        backoff = Backoff(*BACKOFF_SECONDS)
        while not self._stopped.is_set():
            try:
                self._listen(first_attempt)
            except Exception as error:  # logged, and the next attempt may succeed
                previous_error = self._error
                self._error = error
                is_final = isinstance(error, HandleError)  # this handle cannot be used any more
                # Every process closes its store when it ends, so that is not logged as an error.
                is_shutdown = isinstance(error, ClosedError) and self._has_subscribed
                if type(error) is not type(previous_error) and not is_shutdown:
                    log.error("cannot receive messages on %r: %s", self._channel, error)
                if is_final:
                    with self._lock:
                        self._first_attempt = None  # the next use may find an open store
                settle(first_attempt, None)
                if is_final:
                    return
                if previous_error is None:  # the first failure since a success
                    backoff.reset()
                else:
                    backoff.take()
                self._stopped.wait(backoff.pause)
        settle(first_attempt, None)

    def _listen(self, first_attempt: Future[None]) -> None:
        with self._store().subscribe(self._channel) as messages:
            was_interrupted = self._error is not None
            self._has_subscribed = True
            self._error = None
            settle(first_attempt, None)
            if was_interrupted:
                self._report_gap()
            while not self._stopped.is_set():
                try:
                    message = messages.get(timeout=IDLE_SECONDS)
                except SerializationError as error:
                    log.error("ignoring a message on %r: %s", self._channel, error)
                    continue
                if message is None:
                    if self._on_idle is not None:
                        self._on_idle()
                elif not self._stopped.is_set():
                    if message.missed:
                        self._report_gap()
                    self._deliver_all(message.value)

    def _report_gap(self) -> None:
        log.warning(
            "messages on %r may have been missed, and changes of groups or rooms too", self._channel
        )
        self._deliver(MISSED)

    def _deliver_all(self, payloads: Any) -> None:
        if not isinstance(payloads, list) or not all(
            isinstance(item, Payload) for item in payloads
        ):
            log.error("ignoring a message of another program on %r", self._channel)
            return
        for payload in payloads:
            self._deliver(payload)


class Mailbox:
    """A bounded queue that any thread fills, and that tasks of any event loop read.

    Attributes:
        size: the total length of its payloads.
    """

    def __init__(self, capacity: int, size_max: float = math.inf) -> None:
        self.size = 0
        self._capacity = capacity
        self._size_max = size_max
        self._items: deque[Payload | Gap] = deque()
        self._waiters: set[asyncio.Future[None]] = set()
        self._lock = threading.Lock()

    @property
    def is_awaited(self) -> bool:
        """Whether a task waits in ``get``."""
        return bool(self._waiters)

    def put(self, item: Payload | Gap) -> bool:
        """Append an item, or ``MISSED`` if the queue is full. Returns True only for the first of a
        run of items that are dropped because the queue is full."""
        with self._lock:
            is_full = len(self._items) >= self._capacity or self.size >= self._size_max
            overflows = is_full and item is not MISSED
            item = MISSED if overflows else item
            if item is MISSED and self._items and self._items[-1] is MISSED:
                return False
            self._items.append(item)
            self.size += _length(item)
            # Tasks wait only for an empty queue, so the first item has woken all of them.
            waiters = list(self._waiters) if len(self._items) == 1 else []
        for waiter in waiters:
            with suppress(RuntimeError):  # its loop is closed
                waiter.get_loop().call_soon_threadsafe(settle, waiter, None)
        return overflows

    def payloads(self) -> list[Payload]:
        """The payloads that wait in the queue."""
        with self._lock:
            return [item for item in self._items if item is not MISSED]

    def shorten(self, size: int) -> list[Payload]:
        """Replace the newest payloads by ``MISSED``, until at most this size is left. Returns the
        payloads that were dropped."""
        dropped: list[Payload] = []
        with self._lock:
            while self.size > size:
                if (item := self._items.pop()) is not MISSED:
                    self.size -= len(item)
                    dropped.append(item)
        if dropped:
            self.put(MISSED)
        return dropped

    async def get(self) -> Any:
        """Remove and return the oldest item. A call that is cancelled removes nothing."""
        while True:
            with self._lock:
                if self._items:
                    self.size -= _length(self._items[0])
                    return self._items.popleft()
                waiter = asyncio.get_running_loop().create_future()
                self._waiters.add(waiter)
            try:
                await waiter
            finally:
                self._waiters.discard(waiter)


def _length(item: Payload | Gap) -> int:
    return 0 if item is MISSED else len(item)
