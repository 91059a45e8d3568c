"""Client managers for python-socketio, which pass events between servers through a ring.

::

    manager = AsyncDynamoManager("dynamokv://10.0.0.1:7401,10.0.0.2:7401")
    sio = socketio.AsyncServer(client_manager=manager)

Rules:
    - The managers behave like ``RedisManager`` and ``AsyncRedisManager``: messages are JSON, and an
      event that cannot be published during an outage is logged. Mistakes of the caller raise.
    - Each process has its own host id. Servers ignore messages with their own id, so workers that
      inherited one id through a fork would ignore each other.
    - A process accepts its first client only after it has tried to subscribe to the channel, so
      that the client misses no event.
"""

from __future__ import annotations

import json as standard_json
import queue
import uuid
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.asynchronous import AsyncStore
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.serializers.value_size import check_size
from dynamokv.contrib import boot
from dynamokv.contrib.broadcast import MISSED, Mailbox, Publisher, Receiver, StoreGetter, log
from dynamokv.contrib.extras import extra
from dynamokv.errors import ConfigError, DynamoKVError, HandleError, UsageError
from dynamokv.util.forks import PerProcess

with extra("socketio"):
    from socketio.async_pubsub_manager import AsyncPubSubManager
    from socketio.pubsub_manager import PubSubManager

__all__ = ["AsyncDynamoManager", "DynamoManager"]

type Store = BlockingStore | AsyncStore

INBOX_MAX: Final = 10_000
INBOX_LENGTH_MAX: Final = 32 * limits.MiB
"""The most messages from other servers that may wait for an asyncio server, and their greatest
total length. A server handles that much in a few seconds."""

HANDED_OVER_MAX: Final = 16
"""The most messages in the inbox of a blocking server. Further messages wait in the subscription,
which has limits for their number and their bytes."""

_REGISTERS: Final = "pre_connect" if hasattr(PubSubManager, "pre_connect") else "connect"
"""The method by which a server registers a client. Older python-socketio has only ``connect``."""


class _Host:
    """The state that each process needs for itself, and must not inherit through a fork. ``inbox``
    holds the messages of the other servers."""

    def __init__(self, store: StoreGetter, channel: str, inbox: Any) -> None:
        self.id = uuid.uuid4().hex
        self.inbox = inbox
        self.publisher = Publisher(store, channel)
        self.listener = Receiver(store, channel, self._deliver, on_idle=None)
        self.is_initialized = False

    def _deliver(self, item: object) -> None:
        # The ``put`` of an asyncio inbox returns True when it begins to drop messages. A blocking
        # inbox waits instead, and returns None. Messages then pile up in the subscription, until
        # the subscription drops them.
        if self.inbox.put(item):
            log.warning("this server is too far behind, and drops new messages")


class _Manager:
    """What the blocking manager and the one for asyncio share."""

    name = "dynamokv"
    _new_inbox: Callable[[], Any]

    def __init__(
        self,
        store: str | Store | Callable[[], Store],
        channel: str = "socketio",
        write_only: bool = False,
        logger: Any = None,
        json: Any = None,
        *,
        missed_event: str | None = None,
    ) -> None:
        if not isinstance(channel, str) or not channel:
            raise ConfigError(f"channel must be a name, such as 'socketio', not {channel!r}")
        base: Any = super()
        base.__init__(channel=channel, write_only=write_only, logger=logger)
        self.json = json or standard_json  # older releases take no such argument
        self._missed_event = missed_event
        self._own = boot.store_of(store) if isinstance(store, str) else None
        boot.start(store)  # in a server, this starts a shared member in the background
        get = _getter(store if self._own is None else self._own)
        self._host = PerProcess(lambda: _Host(get, channel, self._new_inbox()))

    @property
    def host_id(self) -> str:
        """The id of this process among the servers."""
        return self._host.get().id

    @host_id.setter
    def host_id(self, _: str) -> None:
        """Ignore the id that the base class sets, because a forked child would inherit it."""

    def initialize(self) -> None:
        """Start the task that handles messages, once in each process. The server calls this."""
        host = self._host.get()
        if not host.is_initialized:
            host.is_initialized = True
            base: Any = super()
            base.initialize()

    def close(self) -> None:
        """Stop listening, and close the store if it was given as a URL. A process that exits need
        not call this."""
        self._host.get().listener.stop()
        if self._own is not None:
            self._own.close()

    @contextmanager
    def _logging_outages(self: Any) -> Iterator[None]:
        try:
            yield
        except UsageError, HandleError:
            raise
        except DynamoKVError as error:
            self._get_logger().error("Cannot publish to dynamokv: %s", error)

    def _encoded(self: Any, data: dict[str, Any]) -> Any:
        check_size(data, limits.VALUE_BYTES_MAX)
        return self.json.dumps(data)

    def _messages(self: Any, item: Any) -> list[Any]:
        """The messages to pass to the base class for one item of the inbox. The item ``MISSED``
        means that messages may have been lost. It is turned into one ``missed_event`` for each
        namespace."""
        if item is not MISSED:
            return [item]
        event = {"method": "emit", "event": self._missed_event, "data": []}
        namespaces = list(self.get_namespaces()) if self._missed_event else []
        return [event | {"namespace": namespace} for namespace in namespaces]


class DynamoManager(_Manager, PubSubManager):  # type: ignore[misc]  # it has no annotations
    """The ``client_manager`` of a ``socketio.Server``, in place of ``socketio.RedisManager``.

    Args:
        store: a URL as for ``dynamokv.from_url``; or an open member or client, blocking or for
            asyncio; or a function that returns one, if it is opened later.
        channel: the name of the channel, which is the same in all servers of a service.
        write_only: True in a process that only emits, such as a Celery worker.
        logger, json: as for ``RedisManager``.
        missed_event: an event that this server emits to its clients when it may have missed events
            of other servers. With None, the possible loss is only logged.

    Raises:
        ConfigError: the URL, the store or the channel is invalid.
    """

    def _new_inbox(self) -> queue.Queue[Any]:
        return queue.Queue(HANDED_OVER_MAX)

    def initialize(self) -> None:
        """Start the task that handles messages. Raises ``RuntimeError`` under gevent or eventlet
        without monkey-patching, where waiting for a message would block all clients."""
        mode = self.server.async_mode
        if mode != "threading" and not _is_patched(mode):
            raise RuntimeError(f"monkey-patch for {mode} before you import dynamokv")
        super().initialize()

    def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        """Register a client, after this process has tried to subscribe. The server calls this."""
        if not self.write_only:
            self.initialize()
            self._host.get().listener.start().result()
        return getattr(super(), _REGISTERS)(eio_sid, namespace)

    if _REGISTERS == "connect":
        connect = pre_connect

    def _publish(self, data: dict[str, Any]) -> None:
        with self._logging_outages():
            self._host.get().publisher.publish_blocking(self._encoded(data))

    def _listen(self) -> Iterator[Any]:
        host = self._host.get()
        host.listener.start()
        while True:
            yield from self._messages(host.inbox.get())


class AsyncDynamoManager(_Manager, AsyncPubSubManager):  # type: ignore[misc]  # no annotations
    """The ``client_manager`` of a ``socketio.AsyncServer``, in place of
    ``socketio.AsyncRedisManager``. The arguments are those of ``DynamoManager``."""

    def _new_inbox(self) -> Mailbox:
        return Mailbox(INBOX_MAX, INBOX_LENGTH_MAX)

    async def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        """Register a client, after this process has tried to subscribe. The server calls this."""
        if not self.write_only:
            self.initialize()
            await self._host.get().listener.started()
        return await getattr(super(), _REGISTERS)(eio_sid, namespace)

    if _REGISTERS == "connect":
        connect = pre_connect

    async def _publish(self, data: dict[str, Any]) -> None:
        with self._logging_outages():
            await self._host.get().publisher.publish(self._encoded(data))

    async def _listen(self) -> AsyncIterator[Any]:
        host = self._host.get()
        host.listener.start()
        while True:
            for message in self._messages(await host.inbox.get()):
                yield message


def _getter(store: object) -> StoreGetter:
    if callable(store):
        return lambda: _blocking(store())
    blocking = _blocking(store)
    return lambda: blocking


def _blocking(store: object) -> BlockingStore:
    if isinstance(store, AsyncStore):
        return store.blocking
    if isinstance(store, BlockingStore):
        return store
    raise ConfigError(
        "store must be a dynamokv:// URL, an open member or client, or a function that returns "
        f"one, not {type(store).__name__}"
    )


def _is_patched(async_mode: str) -> bool:
    """Whether threads are greenlets of gevent or eventlet."""
    if async_mode == "eventlet":
        return bool(import_module("eventlet.patcher").is_monkey_patched("thread"))
    return bool(import_module("gevent.monkey").is_module_patched("threading"))


DynamoKVManager = DynamoManager
"""Another name of ``DynamoManager``."""

AsyncDynamoKVManager = AsyncDynamoManager
"""Another name of ``AsyncDynamoManager``."""
