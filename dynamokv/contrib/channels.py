"""A channel layer for Django Channels, on the ring of a cache. See ``docs/websockets.md``.

Rules:
    - As in the pub/sub layer of channels_redis, a channel and its groups live in the process that
      receives on it. Nothing is stored in the ring, so a process that dies leaves nothing behind.
    - Every message goes to every listening process, which keeps it only for its own channels.
    - Channels never says that a consumer has ended: it only cancels ``receive``, as a timeout does.
      So a channel outlives a cancelled ``receive`` by ``expiry`` seconds.
    - A payload is ``verb name body``. Only receivers decode the body, so each gets its own copy.
"""

from __future__ import annotations

import math
import secrets
import threading
import time
from typing import Any, Final

from channels.layers import BaseChannelLayer
from django.core.cache import caches

from dynamokv.api.values import CBOR, decode_value, encode_value
from dynamokv.contrib.broadcast import MISSED, Listener, Mailbox, PerProcess, Publisher, log
from dynamokv.contrib.django import DynamoCache
from dynamokv.errors import ConfigError

__all__ = ["DynamoChannelLayer"]

SEND: Final = b"send"
GROUP_SEND: Final = b"group_send"
GROUP_ADD: Final = b"group_add"
GROUP_DISCARD: Final = b"group_discard"


class DynamoChannelLayer(BaseChannelLayer):  # type: ignore[misc]  # Channels has no annotations
    """A ``BACKEND`` for ``CHANNEL_LAYERS``. It delivers each message at most once, and stores none.
    Any thread and event loop may use it. The arguments are the keys of ``CONFIG``.

    Args:
        cache: the alias in ``CACHES`` of the ``DynamoCache`` whose ring the layer uses.
        prefix: separates sites or layers that share a ring.
        capacity: how many messages a channel queues. Further messages are dropped.
        channel_capacity: the capacities of channels whose names match a glob or a compiled regex.
        expiry: seconds for which a channel keeps its messages and groups after a cancelled
            ``receive``.
        group_expiry: the same for a channel on which ``receive`` is not called for another reason.
        missed_type: if given, a channel gets the message ``{"type": missed_type}`` where it may
            have missed messages.

    Raises:
        ConfigError: a setting is wrong; the message names it.
    """

    extensions: Final = ["groups", "flush"]

    def __init__(
        self,
        cache: str = "default",
        prefix: str = "asgi",
        capacity: int = 1000,
        channel_capacity: dict[Any, int] | None = None,
        expiry: float = 60,
        group_expiry: float = 86400,
        missed_type: str | None = None,
        **unknown: Any,
    ) -> None:
        if unknown:
            raise ConfigError(
                f"CONFIG of a channel layer: remove {', '.join(unknown)}. The settings of the ring "
                "belong in CACHES, and CONFIG['cache'] names that cache"
            )
        _check_positive(capacity=capacity, expiry=expiry, group_expiry=group_expiry)
        for value in (channel_capacity or {}).values():
            _check_positive(channel_capacity=value)
        super().__init__(expiry, capacity, self.compile_capacities(channel_capacity or {}))
        self.group_expiry = group_expiry
        self._missed_type = missed_type
        self._ring_channel = f"channels:{prefix}"
        self._cache = _cache(cache)
        self._publisher = PerProcess(lambda: Publisher(self._store, self._ring_channel))
        self._local = PerProcess(lambda: _LocalChannels(self))

    def _store(self) -> Any:
        return self._cache.store

    async def send(self, channel: str, message: dict[str, Any]) -> None:
        """Send a message to a channel. If no process receives on it, the message is dropped.

        Raises:
            TypeError: the name is invalid, or the message is no dict.
            SerializationError, ValueTooLarge: the message cannot be encoded, or exceeds 1 MiB.
            DynamoKVError: the ring did not confirm the message. It may still be delivered.
        """
        self.require_valid_channel_name(channel)
        await self._publish(SEND, channel, _encoded(message))

    async def receive(self, channel: str) -> dict[str, Any]:
        """Wait for the next message of a channel, also through outages of the ring. A call that is
        cancelled loses no message."""
        self.require_valid_channel_name(channel)
        local = self._local.get()
        own = local.open(channel)
        local.listener.start()
        keep_seconds = self.expiry
        try:
            while (body := await own.mailbox.get()) is MISSED and self._missed_type is None:
                pass
            keep_seconds = self.group_expiry
        finally:
            own.keep_for(keep_seconds)
        message: Any = {"type": self._missed_type} if body is MISSED else decode_value(body, CBOR)
        return message  # type: ignore[no-any-return]

    async def new_channel(self, prefix: str = "specific.") -> str:
        """Return the name of a new channel of this process, which receives from now on. Raises a
        ``DynamoKVError`` if this process has not been able to reach the ring yet."""
        channel = f"{prefix}dynamokv!{secrets.token_hex(16)}"
        self.require_valid_channel_name(channel)
        (await self._listening()).open(channel)
        return channel

    async def group_add(self, group: str, channel: str) -> None:
        """Add a channel to a group. For a channel of another process, this sends a message to that
        process, and raises as ``send`` does."""
        if self._is_remote(group, channel):
            await self._publish(GROUP_ADD, group, channel.encode())
        else:
            local = await self._listening()
            local.open(channel)
            local.add(group, channel)

    async def group_discard(self, group: str, channel: str) -> None:
        """Remove a channel from a group, if it is in it. Otherwise like ``group_add``."""
        if self._is_remote(group, channel):
            await self._publish(GROUP_DISCARD, group, channel.encode())
        else:
            self._local.get().discard(group, channel)

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Send a message to all channels of a group. Raises as ``send`` does."""
        self.require_valid_group_name(group)
        await self._publish(GROUP_SEND, group, _encoded(message))

    async def flush(self) -> None:
        """Forget the channels, groups and messages of this process. The layer stays usable."""
        if (local := self._local.pop()) is not None:
            local.listener.stop()

    def _is_remote(self, group: str, channel: str) -> bool:
        self.require_valid_group_name(group)
        self.require_valid_channel_name(channel)
        return "!" in channel and channel not in self._local.get().channels

    async def _listening(self) -> _LocalChannels:
        local = self._local.get()
        await local.listener.started()
        local.listener.check()
        return local

    async def _publish(self, verb: bytes, name: str, body: bytes) -> None:
        await self._publisher.get().publish(b" ".join((verb, name.encode(), body)))


class _Channel:
    """A channel on which this process receives."""

    def __init__(self, capacity: int) -> None:
        self.mailbox = Mailbox(capacity)
        self.groups: set[str] = set()
        self._expires = math.inf

    def keep_for(self, seconds: float) -> None:
        self._expires = time.monotonic() + seconds

    def has_expired(self, now: float) -> bool:
        return now >= self._expires and not self.mailbox.is_awaited


class _LocalChannels:
    """The channels and groups of this process. Any thread may call the methods."""

    def __init__(self, layer: DynamoChannelLayer) -> None:
        self.channels: dict[str, _Channel] = {}
        self.listener = Listener(layer._store, layer._ring_channel, self._deliver)
        self._layer = layer
        self._groups: dict[str, dict[str, _Channel]] = {}
        self._lock = threading.RLock()
        self._next_sweep = 0.0

    def open(self, name: str) -> _Channel:
        """The channel of this name, which is created if necessary."""
        with self._lock:
            self._sweep()
            if name not in self.channels:
                self.channels[name] = _Channel(self._layer.get_capacity(name))
            channel = self.channels[name]
            channel.keep_for(self._layer.group_expiry)
            return channel

    def add(self, group: str, name: str) -> None:
        with self._lock:
            if channel := self.channels.get(name):
                channel.groups.add(group)
                self._groups.setdefault(group, {})[name] = channel

    def discard(self, group: str, name: str) -> None:
        with self._lock:
            members = self._groups.get(group, {})
            if channel := members.pop(name, None):
                channel.groups.remove(group)
                if not members:
                    del self._groups[group]

    def _deliver(self, payload: Any) -> None:
        with self._lock:
            self._sweep()
            receivers, item = (
                (dict(self.channels), MISSED) if payload is MISSED else self._route(payload)
            )
        for name, channel in receivers.items():
            if channel.mailbox.put(item):
                log.info("the channel %s is full, and drops messages", name)

    def _route(self, payload: bytes) -> tuple[dict[str, _Channel], Any]:
        """Apply a change of a group, or find the channels that get a message, and its body."""
        verb, encoded_name, body = payload.split(b" ", 2)
        name = encoded_name.decode()
        if verb == SEND and name in self.channels:
            return {name: self.channels[name]}, body
        if verb == GROUP_SEND:
            return dict(self._groups.get(name, {})), body
        if verb == GROUP_ADD:
            self.add(name, body.decode())
        elif verb == GROUP_DISCARD:
            self.discard(name, body.decode())
        return {}, body

    def _sweep(self) -> None:
        """Remove expired channels. This visits all of them, so it is done only now and then."""
        now = time.monotonic()
        if now < self._next_sweep:
            return
        self._next_sweep = now + self._layer.expiry / 4
        for name, channel in list(self.channels.items()):
            if channel.has_expired(now):
                for group in list(channel.groups):
                    self.discard(group, name)
                del self.channels[name]


def _cache(alias: str) -> DynamoCache:
    cache = caches[alias] if alias in caches.settings else None
    if not isinstance(cache, DynamoCache):
        raise ConfigError(
            f"the channel layer uses the ring of CACHES[{alias!r}], which is no DynamoCache: add a "
            "cache whose BACKEND is dynamokv.contrib.django.DynamoCache, and name it in "
            "CONFIG['cache']"
        )
    return cache


def _check_positive(**settings: object) -> None:
    for name, value in settings.items():
        if isinstance(value, bool) or not isinstance(value, (int, float)) or not value > 0:
            raise ConfigError(
                f"CONFIG of a channel layer: {name} must be a positive number, not {value!r}"
            )


def _encoded(message: object) -> bytes:
    if not isinstance(message, dict):
        raise TypeError(f"a message must be a dict, not {type(message).__name__}")
    return encode_value(message, CBOR)
