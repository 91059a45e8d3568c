"""The local copy of one key of a bucket with ``max_stale``, and the reasons not to use it yet.

A watch keeps the copy up to date, but lags. A process must still see its own writes, and never an
older value than it has read. So each write leaves a *doubt*, and a copy with doubts is not used::

    put("k", 2)         adds a doubt; the copy still has 1
    get("k")            asks a quorum, and finds 2. The doubt now says "needs at least this record"
    the watch brings 2  the copy includes that record, so the doubt ends, and gets are local again

Rules:
    - Only the key's watch sets the state. A read or a write of this process only adds a doubt.
    - The doubt of a write is replaced by the doubt of a quorum read that began after the write. The
      doubt of a read ends when the state includes what the read has returned.
    - Any thread and any signal handler may add or end a doubt, without a lock: each step is one
      operation on a dict, and a new doubt is added before the doubts that it replaces are removed.
    - A caller never gets a mutable object that the copy keeps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from typing import Any, Final

from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.plumbing.polls.subscriptions import PollSubscription
from dynamokv.api.serializers.values import CBOR, decode_value
from dynamokv.api.siblings.resolvers import latest
from dynamokv.protocol.extensions.polls.watch.agreement import includes
from dynamokv.records import record as records

_UNKNOWN: Final = object()
_ABSENT: Final = object()


class CopyState:
    """A key's record (its encoded siblings), and its seal (the checksum of its context). This
    object keeps the newest value ready to return, because decoding costs more than all the rest of
    a hit."""

    __slots__ = ("_copier", "_expires_ms", "_has_siblings", "_value", "record", "seal")

    def __init__(self, record: bytes, seal: bytes) -> None:
        self.record = record
        self.seal = seal
        self._value: Any = _UNKNOWN
        self._copier: Callable[[], Any] | None = None
        self._expires_ms = 0
        self._has_siblings = bool(record) and len(records.dots_of(record)) > 1

    def value(self, scope: Scope, default: Any, key: Key) -> Any:
        """What ``get`` returns for this record. If that needs the application's own serializer or
        resolver, the result is not cached, and that code runs at each call."""
        if scope.serializer is CBOR and (not self._has_siblings or scope.resolver is latest):
            if self._has_siblings:
                scope.lookups.with_siblings += 1
            value = self._value
            if value is _UNKNOWN:
                value = self._prepare(scope)
            if value is _ABSENT or (self._expires_ms and scope.clock.wall_ms() >= self._expires_ms):
                return default
            return value if self._copier is None else self._copier()
        return calls.value_of(scope, self.record, default, self.seal, key)

    def _prepare(self, scope: Scope) -> Any:
        """Decode the newest value, unless it is deleted or has expired."""
        versions = records.newest_first(self.record) if self.record else []
        if not versions or versions[0].tombstone:
            self._value = _ABSENT
            return _ABSENT
        if not versions[0].alive(scope.clock.wall_ms()):
            return _ABSENT
        value = decode_value(versions[0].value, CBOR)
        self._expires_ms = versions[0].expires_ms
        self._copier = _copier_of(value)
        self._value = value  # last, because other threads read it first
        return value


class Copy:
    """The local copy of one key.

    Attributes:
        state: what the watch has reported last; None before that, and after the copy has ended.
        subscription: says up to when the state is confirmed.
        doubts: the reasons not to use the copy yet, each under a unique object as its dict key. For
            a read, the dict's value is the record that was read, without its values. For a write,
            it is None.
        hold: the seconds between two confirmations of its watch; infinite until the watch begins.
        used: when a ``get`` has last asked for it, on the monotonic clock.
    """

    __slots__ = ("doubts", "hold", "name", "state", "subscription", "used")

    def __init__(self, name: bytes, now: float) -> None:
        self.name = name
        self.state: CopyState | None = None
        self.subscription: PollSubscription | None = None
        # A new copy waits for its first quorum read, as after a write.
        self.doubts: dict[object, bytes | None] = {object(): None}
        self.hold = inf
        self.used = now

    def doubt(self) -> None:
        """The copy is not to be used before another quorum read."""
        self._replace_doubts(self.doubts.copy(), None)

    def note_quorum_read(self, earlier: Iterable[object], record: bytes) -> None:
        """A quorum read has returned this record. The new doubt replaces ``earlier``, the doubts
        that existed before the read began."""
        self._replace_doubts(earlier, _stripped(record))

    def note_other_read(self, record: bytes) -> None:
        """A read other than the copy's own quorum read has returned this record. Add a doubt unless
        the copy includes the record already."""
        if not self._includes(_stripped(record)):
            self.doubt()

    def settle(self) -> bool:
        """End the doubts that the state has caught up with. Returns whether none is left."""
        for doubt, record in self.doubts.copy().items():
            if record is not None and self._includes(record):
                self.doubts.pop(doubt, None)
        return not self.doubts

    def _includes(self, stripped: bytes) -> bool:
        state = self.state
        if state is None:
            return False
        if not stripped:
            # The read found no record. That may be newer than the copy's record, because the key
            # may have been deleted and its tombstone collected. So the copy must be empty too.
            return not state.record
        return includes(_stripped(state.record), stripped)

    def _replace_doubts(self, earlier: Iterable[object], record: bytes | None) -> None:
        self.doubts[object()] = record
        for doubt in earlier:
            self.doubts.pop(doubt, None)


def _copier_of(value: Any) -> Callable[[], Any] | None:
    """A function that returns deep copies of a decoded value; None if the value is immutable. It
    visits only the mutable parts, so it is many times as fast as decoding or ``deepcopy``."""
    kind = type(value)
    if kind not in (dict, list, tuple):
        return value.copy if kind is set else None
    items = value.items() if kind is dict else enumerate(value)
    nested = [(at, copier) for at, item in items if (copier := _copier_of(item))]
    if not nested:
        return None if kind is tuple else value.copy
    shallow = (list(value) if kind is tuple else value).copy

    def deep() -> Any:
        made = shallow()
        for at, copier in nested:
            made[at] = copier()
        return tuple(made) if kind is tuple else made

    return deep


def _stripped(record: bytes) -> bytes:
    return record and records.without_values(record)
