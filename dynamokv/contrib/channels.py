"""A channel layer for Django Channels, on the ring of a cache: ``docs/libraries/websockets.md``.

Django Channels addresses each message to a *channel*, or to a group of channels. A *named* channel
has a fixed name, and any worker may receive on it. All other channels were made by ``new_channel``,
and belong to one process. Whatever its address, each message travels over the same pub/sub channel
of the ring, to which all processes listen.

Rules:
    - As in the pub/sub layer of channels_redis, a channel and its groups live in the process that
      receives on it (``local_channels``). So a process that dies leaves nothing behind.
    - A process may miss what is published, so two things are also stored in the ring. One is the
      groups of a named channel, whose worker may start later. The other is each change that a
      process makes to the groups of another process's channel. A change is stored before it is
      published, so a process that misses the message finds the change in the ring.
    - A process changes the groups of its own channels even while the ring cannot be reached.
"""

from __future__ import annotations

import asyncio
import secrets
import time
import weakref
from collections.abc import Callable
from functools import partial
from heapq import nlargest
from operator import itemgetter
from typing import Any, Final

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.tracing import traced
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value
from dynamokv.contrib.broadcast import MISSED, Publisher
from dynamokv.contrib.extras import extra
from dynamokv.contrib.local_channels import (
    GROUP_ADD,
    GROUP_DISCARD,
    GROUP_SEND,
    SEND,
    Changes,
    LocalChannels,
    is_named,
)
from dynamokv.errors import (
    ConfigError,
    DynamoKVError,
    HandleError,
    SerializationError,
    ValueTooLarge,
    repr_of,
)
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.util.forks import PerProcess
from dynamokv.util.interrupts import ignoring

with extra("channels"):
    from channels.layers import BaseChannelLayer
    from django.core.cache import caches

    from dynamokv.contrib.django import DynamoCache
    from dynamokv.contrib.django.checks import refuse_shared_layer

__all__ = ["DynamoChannelLayer"]

GROUPS_BUCKET: Final = "channels:groups"
"""The bucket with the set of groups of each named channel. A key consists of the layer's prefix, a
space, and the name of the channel."""

CHANGES_BUCKET: Final = "channels:changes"
"""For each channel from ``new_channel``, the changes that other processes have made to its groups.
The keys have the same form as in ``GROUPS_BUCKET``."""

CHANGES_MAX: Final = 1000
"""When a change to a channel's groups is stored, at most this many earlier changes are kept."""


# The methods that get a span while tracing is on.
@traced(others="send group_send group_add group_discard flush", store=None)
class DynamoChannelLayer(BaseChannelLayer):  # type: ignore[misc]  # Channels has no annotations
    """A ``BACKEND`` for ``CHANNEL_LAYERS``. It delivers each message at most once, and stores none.
    Any thread and event loop may use it. The arguments are the keys of ``CONFIG``.

    The groups of named channels are stored in the set bucket ``channels:groups``, so they also
    apply to a ``runworker`` that starts later. If a process changes the groups of a consumer in
    another process, the change is stored in the bucket ``channels:changes``. So the other process
    learns of the change even if it was paused and has missed the message.

    Args:
        cache: the alias in ``CACHES`` of the ``DynamoCache`` whose ring the layer uses.
        prefix: separates sites or layers that share a ring.
        capacity: how many messages a channel queues. Further messages are dropped.
        channel_capacity: the capacities of channels whose names match a glob or a compiled regex.
        expiry: seconds for which a channel keeps its messages and groups after its consumer has
            ended, or a ``receive`` was cancelled.
        group_expiry: seconds for which a channel keeps its messages and groups if ``receive`` is
            not called on it for any other reason. Stored groups and changes also expire after this
            time.
        missed_type: if given, a channel gets the message ``{"type": missed_type}`` where it may
            have missed messages.

    Raises:
        ConfigError: a setting is wrong, or another layer in ``CHANNEL_LAYERS`` has the same ring
            and prefix.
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
        self._prefix = prefix
        self._ring_channel = f"channels:{prefix}"
        self._cache = _cache(cache)
        refuse_shared_layer(self._cache._source, prefix)
        self._publisher = PerProcess(lambda: Publisher(self._store, self._ring_channel))
        self._local = PerProcess(self._new_local)

    def _new_local(self) -> LocalChannels:
        return LocalChannels(
            self._store,
            self._ring_channel,
            capacity=self.get_capacity,
            expiry=self.expiry,
            group_expiry=self.group_expiry,
            stored_groups=lambda channel: self._groups().read(self._key(channel)),
            stored_changes=self._read_changes,
        )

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
        await self._publish(SEND, channel, await self._encoded(message))

    async def receive(self, channel: str) -> dict[str, Any]:
        """Wait for the next message of a channel, also through outages of the ring. A call that is
        cancelled loses no message."""
        self.require_valid_channel_name(channel)
        local = self._local.get()
        local_channel = local.open(channel)
        local.listener.start()
        # At the first ``receive`` on a named channel, the channel joins the groups that the ring
        # has stored for it.
        if is_named(channel) and not local_channel.is_received:
            await local.listener.started()
            local_channel = local.open(channel)
            # Set first, so that the joining is not repeated if this call is cancelled.
            local_channel.is_received = True
            await self._in_turn(local, channel, partial(local.add_to_stored_groups, channel))
        while (body := await local_channel.get()) is MISSED and self._missed_type is None:
            pass
        message: Any = {"type": self._missed_type} if body is MISSED else decode_value(body, CBOR)
        return message  # type: ignore[no-any-return]

    async def new_channel(self, prefix: str = "specific.") -> str:
        """Return the name of a new channel of this process, which receives from now on. Raises a
        ``DynamoKVError`` if this process has not been able to reach the ring yet."""
        channel = f"{prefix}dynamokv!{secrets.token_hex(16)}"
        self.require_valid_channel_name(channel)
        local_channel = (await self._listening()).open(channel)
        task = asyncio.current_task()
        # Channels never says that a consumer has ended. So remember the task that has made the
        # channel: when that task ends, the consumer has probably ended.
        local_channel.maker = None if task is None else weakref.ref(task)
        return channel

    async def group_add(self, group: str, channel: str) -> None:
        """Add a channel to a group, for the messages that are sent from now on. For a named channel
        or one of another process, this raises as ``send`` does."""
        self._check_names(group, channel)
        # This process may be the next to receive on a named channel.
        if is_named(channel) or channel in self._local.get().channels:
            (await self._listening()).open(channel)
        await self._change(GROUP_ADD, group, channel)

    async def group_discard(self, group: str, channel: str) -> None:
        """Remove a channel from a group, if it is in the group. Raises as ``group_add`` does."""
        self._check_names(group, channel)
        await self._change(GROUP_DISCARD, group, channel)

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Send a message to all channels of a group. Raises as ``send`` does."""
        self.require_valid_group_name(group)
        await self._publish(GROUP_SEND, group, await self._encoded(message))

    async def flush(self) -> None:
        """Forget the channels, groups and messages of this process, and the stored groups of the
        named channels that it has used. The layer stays usable."""
        if (local := self._local.pop()) is not None:
            local.listener.stop()
            with ignoring(HandleError):
                for channel in filter(is_named, local.channels.copy()):
                    await asyncio.to_thread(self._delete_groups, channel)

    def _check_names(self, group: str, channel: str) -> None:
        self.require_valid_group_name(group)
        self.require_valid_channel_name(channel)

    async def _change(self, verb: bytes, group: str, channel: str) -> None:
        local = self._local.get()
        if not is_named(channel) and (local_channel := local.channels.get(channel)):
            # Note the time, so that an older change that is found in the ring cannot undo this one.
            local_channel.changed[group] = time.time_ns()
            await self._in_turn(local, channel, partial(local.change, verb, group, channel))
        else:
            await asyncio.to_thread(self._store_change, verb, group, channel)
            await self._publish(verb, group, channel.encode())

    def _store_change(self, verb: bytes, group: str, channel: str) -> None:
        """Store a change of groups in the ring. A named channel has a set of its groups there. Any
        other has ``Changes``, which map a text such as ``"group_add chat"`` to its time."""

        def stamped(changes: Changes) -> Changes:
            # Date this change after all stored ones, even if their writer's clock is ahead.
            at = max(time.time_ns(), max(changes.values(), default=0) + 1)
            latest = nlargest(CHANGES_MAX, changes.items(), key=itemgetter(1))
            return dict(latest) | {f"{verb.decode()} {group}": at}

        if is_named(channel):
            change = self._groups().add if verb == GROUP_ADD else self._groups().discard
            change(self._key(channel), group)
        else:
            self._changes().update(self._key(channel), stamped, default={})

    def _read_changes(self, channels: list[str]) -> dict[str, Changes]:
        stored = self._changes().batch_get(map(self._key, channels), {}, partial=True)
        stored.raise_for_errors()
        return {channel: stored[self._key(channel)] for channel in channels}

    async def _listening(self) -> LocalChannels:
        """The channels of this process, once its listener has tried to subscribe. Raises the
        listener's last error if it has never succeeded, or the store is closed."""
        local = self._local.get()
        await local.listener.started()
        local.listener.check()
        return local

    async def _in_turn(
        self, local: LocalChannels, channel: str, change: Callable[[], None]
    ) -> None:
        """Apply a change of groups after the messages that have been sent, and before all later
        ones. If the ring cannot be reached, that order cannot be established, and the change is
        applied at once."""
        # The marker is a payload that this process publishes among the messages. Its own listener
        # applies the change when the marker comes back.
        marker = local.postpone(channel, change)
        is_sent = False
        try:
            with ignoring(DynamoKVError):
                if local.listener.is_subscribed:
                    await self._publisher.get().publish(marker)
                    is_sent = True
        finally:
            if not is_sent:
                local.apply_now(marker)

    def _groups(self) -> Any:
        return self._store().sets(GROUPS_BUCKET, ttl=self.group_expiry)

    def _changes(self) -> Any:
        return self._store().bucket(CHANGES_BUCKET, resolver="merge", ttl=self.group_expiry)

    def _key(self, channel: str) -> str:
        return f"{self._prefix} {channel}"

    def _delete_groups(self, channel: str) -> None:
        self._groups().delete(self._key(channel))

    async def _encoded(self, message: object) -> bytes:
        if not isinstance(message, dict):
            raise TypeError(f"a message must be a dict, not {type(message).__name__}")
        try:
            return encode_value(message, CBOR)
        except SerializationError, ValueTooLarge:
            # The message may be refused only for a detail, such as the time zone of a datetime.
            # While a ring's upgrade is unfinished, such details are dropped instead, and the
            # message is accepted. To ask whether the ring is upgrading, we must wait for the store
            # to open, so we ask only after the encoding has failed.
            without_details = encode_value(message, CBOR, is_upgrading=lambda: True)
            if await asyncio.to_thread(self._is_upgrading):
                return without_details
            raise

    def _is_upgrading(self) -> bool:
        """Whether the ring is still at the lowest feature level, and may have old members."""
        return Internals(self._store()).topology().level <= BASE_LEVEL

    async def _publish(self, verb: bytes, name: str, body: bytes) -> None:
        await self._publisher.get().publish(b" ".join((verb, name.encode(), body)))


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
                f"CONFIG of a channel layer: {name} must be a positive number, not {repr_of(value)}"
            )


DynamoKVChannelLayer = DynamoChannelLayer
"""Another name of ``DynamoChannelLayer``."""
