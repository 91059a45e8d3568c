"""The channels and groups of one process, for the Django Channels layer in ``channels.py``.

A *channel* here is Django's: a named mailbox on which a consumer receives. A *group* is a set of
channels. All processes share one pub/sub channel of the ring, on which each process has a listener
thread. That thread gets each published payload, and gets the item ``MISSED`` wherever payloads may
have been lost.

Rules:
    - Every message goes to every listening process, which keeps it only for its own channels.
    - A payload is ``verb name body``. Only receivers decode the body, so each gets its own copy.
    - Joining or leaving a group must take effect in order with the messages. So the process
      publishes a marker, and applies the change when its listener receives that marker, or as soon
      as the marker may have been lost.
    - The Channels library never says that a consumer has ended. The signs are a cancelled
      ``receive``, and the end of the task that made the channel. Neither sign is certain, so the
      channel stays for a while.
    - Waiting messages are bounded in bytes for all channels together. At that bound, the fullest
      channels drop messages, so a stuck consumer does not make other consumers lose messages.
    - A *gap* is a place where payloads may have been lost, and with them changes of groups. So the
      ring also stores the groups of *named* channels, on which any process may receive.
    - After a gap, the groups of a named channel are replaced by the stored ones. But the channel
      stays in a group whose stored copy may have expired. Otherwise a worker that has run for
      longer than ``group_expiry`` would lose its groups at any gap.
    - For a channel that is not named, the ring stores the changes that other processes make to its
      groups. After a gap, these changes are applied again. If the channel's own process has changed
      the same group, the wall clocks decide which change came last.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
import threading
import weakref
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from dynamokv import limits
from dynamokv.contrib.broadcast import IDLE_SECONDS, MISSED, Mailbox, Receiver, StoreGetter, log
from dynamokv.errors import DynamoKVError
from dynamokv.util.real_time import monotonic

SEND: Final = b"send"
GROUP_SEND: Final = b"group_send"
GROUP_ADD: Final = b"group_add"
GROUP_DISCARD: Final = b"group_discard"
MARKER: Final = b"marker"

WAITING_BYTES_MAX: Final = 64 * limits.MiB
"""The most bytes of messages that may wait in all channels of a process together. A message that
waits in several channels counts once."""

KEPT_SHARE: Final = 0.75
"""An overflow drops messages until this share of ``WAITING_BYTES_MAX`` is left. So the waiting
bytes need not be counted again at the very next message."""

type Changes = dict[str, int]
"""Maps a change, such as ``"group_add chat"``, to the time at which it was last made, in
nanoseconds of the wall clock."""


def is_named(channel: str) -> bool:
    """Whether any process may receive on a channel, as ``runworker`` does. All other channels were
    made by ``new_channel``, and belong to one process."""
    return "!" not in channel


class Channel:
    """A channel on which this process receives.

    Attributes:
        groups: the channel's groups. For each, the monotonic time at which the ring's record of the
            membership, if there is one, may expire.
        changed: when this process last changed each group, as in ``Changes``. The layer sets this.
        maker: the task that made the channel by calling the layer's ``new_channel``. A consumer
            runs in that task. ``new_channel`` sets this attribute.
        is_received: ``receive`` has been called.
        is_cancelled: the channel's last use was a ``receive`` that was cancelled.
        used: the time of the channel's last use, on the monotonic clock.
    """

    def __init__(self, name: str, capacity: int) -> None:
        self.name = name
        self.mailbox = Mailbox(capacity)
        self.groups: dict[str, float] = {}
        self.changed: dict[str, int] = {}
        self.maker: weakref.ref[asyncio.Task[Any]] | None = None
        self.is_received = self.is_cancelled = False
        self.used = monotonic()

    async def get(self) -> Any:
        """The next item of its mailbox."""
        if self._has_lost_its_maker():
            # The channel is used after its maker has ended, so it belongs to no consumer.
            self.maker = None
        self.is_received = True
        is_cancelled = True
        try:
            item = await self.mailbox.get()
            is_cancelled = False
            return item
        finally:
            self.used = monotonic()
            self.is_cancelled = is_cancelled

    @property
    def is_abandoned(self) -> bool:
        """Whether it looks as if nothing in this process will receive on the channel."""
        if not self.is_received:
            return is_named(self.name)
        return not self.mailbox.is_awaited and (self.is_cancelled or self._has_lost_its_maker())

    def _has_lost_its_maker(self) -> bool:
        maker = self.maker
        return maker is not None and ((task := maker()) is None or task.done())


class LocalChannels:
    """The channels and groups of this process. Any thread may call the public methods.

    Args:
        capacity: returns how many messages the channel of a name may queue.
        expiry: seconds for which an unused channel stays if it is abandoned.
        group_expiry: seconds for which an unused channel stays if it is not abandoned.
        stored_groups: reads the set of a named channel's groups from the ring, with its ``ttl``.
        stored_changes: takes a list of channels that are not named, and reads the changes that
            other processes have made to their groups.
    """

    def __init__(
        self,
        store: StoreGetter,
        ring_channel: str,
        capacity: Callable[[str], int],
        expiry: float,
        group_expiry: float,
        stored_groups: Callable[[str], Any],
        stored_changes: Callable[[list[str]], dict[str, Changes]],
    ) -> None:
        self.channels: dict[str, Channel] = {}
        self.listener = Receiver(store, ring_channel, self._deliver, self._on_idle)
        self._capacity = capacity
        self._expiry = expiry
        self._group_expiry = group_expiry
        self._stored_groups = stored_groups
        self._stored_changes = stored_changes
        self._groups: dict[str, dict[str, Channel]] = {}
        self._lock = threading.RLock()
        # The changes that wait for their markers, oldest first, each with its channel.
        self._changes: dict[bytes, tuple[str, Callable[[], None]]] = {}
        self._markers = map(f"{secrets.token_hex(8)} {{}}".format, itertools.count())
        # The named channels whose stored groups have yet to be read.
        self._unread: dict[str, None] = {}
        self._may_lack_changes = False  # after a gap, the stored changes have yet to be read
        # An upper bound on the waiting bytes: the last count, plus all bytes that arrived since.
        self._bytes_at_most = 0
        self._next_sweep = self._next_read = 0.0

    def open(self, name: str) -> Channel:
        """The channel of this name, which is created if necessary."""
        with self._lock:
            self._sweep()
            if name not in self.channels:
                self.channels[name] = Channel(name, self._capacity(name))
            channel = self.channels[name]
            channel.used = monotonic()
            channel.is_cancelled = False
            return channel

    def add(self, group: str, name: str, ttl: float | None = None) -> None:
        """Add a channel to a group at once, if the channel belongs to this process. ``ttl`` is the
        remaining lifetime of the channel's groups in the ring. Omit it if they have just been
        written."""
        with self._lock:
            if channel := self.channels.get(name):
                channel.groups[group] = monotonic() + (ttl or self._group_expiry)
                self._groups.setdefault(group, {})[name] = channel

    def discard(self, group: str, name: str) -> None:
        """Remove a channel from a group at once."""
        with self._lock:
            members = self._groups.get(group, {})
            if channel := members.pop(name, None):
                del channel.groups[group]
                if not members:
                    del self._groups[group]

    def change(self, verb: bytes, group: str, name: str) -> None:
        """``add`` or ``discard``, as the verb says."""
        (self.add if verb == GROUP_ADD else self.discard)(group, name)

    def add_to_stored_groups(self, name: str) -> None:
        """Have the listener read a named channel's groups from the ring, and add the channel to
        those groups."""
        with self._lock:
            self._unread[name] = None

    def postpone(self, name: str, change: Callable[[], None]) -> bytes:
        """Postpone a change to a channel's groups. Returns a marker for the caller to publish. The
        change is applied when the listener receives that marker."""
        with self._lock:
            marker = b"%s %s" % (MARKER, next(self._markers).encode())
            self._changes[marker] = name, change
            return marker

    def apply_now(self, marker: bytes) -> None:
        """Apply a postponed change now, because its marker may never arrive. Earlier postponed
        changes of the same channel are applied first."""
        with self._lock:
            if marker in self._changes:
                name, _ = self._changes[marker]
                markers = [
                    pending for pending, (channel, _) in self._changes.items() if channel == name
                ]
                for earlier in markers[: markers.index(marker) + 1]:
                    _, change = self._changes.pop(earlier)
                    change()

    # --- on the listener's thread -----------------------------------------------------------------

    def _deliver(self, payload: Any) -> None:
        with self._lock:
            self._sweep()
            receivers, item = self._after_gap() if payload is MISSED else self._route(payload)
        for channel in receivers:
            if channel.mailbox.put(item):  # true if the mailbox is full, and begins to drop
                _report_overflow(channel)
        if receivers and item is not MISSED:
            self._bytes_at_most += len(item)
        if self._bytes_at_most > WAITING_BYTES_MAX:
            self._make_room()
        self._read_groups()

    def _on_idle(self) -> None:
        with self._lock:
            self._sweep()
        self._read_groups()

    def _after_gap(self) -> tuple[list[Channel], Any]:
        """Payloads may have been lost. So apply the changes that await markers, and note that the
        stored groups and changes must be read again. Returns all channels, and ``MISSED`` as their
        next item."""
        changes = self._changes
        self._changes = {}
        for _, change in changes.values():
            change()
        channels = list(self.channels.values())
        self._unread |= {
            channel.name: None
            for channel in channels
            if channel.is_received and is_named(channel.name)
        }
        self._may_lack_changes = True
        return channels, MISSED

    def _route(self, payload: Any) -> tuple[list[Channel], Any]:
        """Apply a change of a group, or find the channels that get a message, and its body."""
        verb, encoded_name, body = payload.split(b" ", 2)
        name = encoded_name.decode()
        if verb == SEND and name in self.channels:
            return [self.channels[name]], body
        if verb == GROUP_SEND:
            return list(self._groups.get(name, {}).values()), body
        if verb in (GROUP_ADD, GROUP_DISCARD):
            self.change(verb, name, body.decode())
        elif verb == MARKER and payload in self._changes:
            _, change = self._changes.pop(payload)
            change()
        return [], body

    def _read_groups(self) -> None:
        """Read the stored changes and groups that are due. After an error, a later call goes on."""
        try:
            while (self._unread or self._may_lack_changes) and monotonic() >= self._next_read:
                if self._may_lack_changes:
                    self._repeat_changes()
                    self._may_lack_changes = False
                else:
                    with self._lock:
                        name = next(iter(self._unread))
                    self._take_groups(name, self._stored_groups(name))
        except DynamoKVError as error:
            log.warning("cannot read the groups of this process's channels yet: %s", error)
            self._next_read = monotonic() + IDLE_SECONDS

    def _repeat_changes(self) -> None:
        """Apply the stored changes of the channels that are not named, the oldest first. Skip a
        change unless it is later than this process's own last change of that group."""
        channels = self.channels.copy()
        stored = self._stored_changes([it for it in channels if not is_named(it)])
        for name, changes in stored.items():
            for change in sorted(changes, key=changes.__getitem__):
                verb, group = change.split()
                with self._lock:
                    if changes[change] > channels[name].changed.get(group, 0):
                        self.change(verb.encode(), group, name)

    def _take_groups(self, name: str, stored: Any) -> None:
        """Replace a named channel's groups by the stored ones. The channel stays in a group whose
        stored copy may have expired."""
        with self._lock:
            del self._unread[name]
            if channel := self.channels.get(name):
                for group, expires in channel.groups.copy().items():
                    if monotonic() < expires:
                        self.discard(group, name)
            for group in stored.value:
                self.add(group, name, stored.ttl)

    def _make_room(self) -> None:
        """Count the bytes that wait. If they are too many, drop messages from the fullest channels:
        the size that a channel may have is halved again and again, until the total is low
        enough."""
        with self._lock:
            channels = list(self.channels.values())
        waiting = [body for channel in channels for body in channel.mailbox.payloads()]
        holders = Counter(map(id, waiting))  # a group's channels share one object for a message
        total = sum({id(body): len(body) for body in waiting}.values())
        if total <= WAITING_BYTES_MAX * KEPT_SHARE:
            self._bytes_at_most = total
            return
        channels.sort(key=lambda channel: channel.mailbox.size, reverse=True)
        allowed = channels[0].mailbox.size
        losers = set()
        while allowed and total > WAITING_BYTES_MAX * KEPT_SHARE:
            allowed //= 2
            for channel in channels:
                if total > WAITING_BYTES_MAX * KEPT_SHARE:
                    for body in channel.mailbox.shorten(allowed):
                        losers.add(channel)
                        holders[id(body)] -= 1
                        total -= 0 if holders[id(body)] else len(body)
        self._bytes_at_most = total
        for channel in losers:
            _report_overflow(channel)

    def _sweep(self) -> None:
        """Remove expired channels. This visits all of them, so it is done only now and then."""
        now = monotonic()
        if now < self._next_sweep:
            return
        self._next_sweep = now + self._expiry / 4
        for name, channel in list(self.channels.items()):
            expiry = self._expiry if channel.is_abandoned else self._group_expiry
            if now >= channel.used + expiry and not channel.mailbox.is_awaited:
                for group in list(channel.groups):
                    self.discard(group, name)
                del self.channels[name]


def _report_overflow(channel: Channel) -> None:
    report = log.info if channel.is_abandoned else log.warning
    report("the channel %s is full, and drops messages", channel.name)
