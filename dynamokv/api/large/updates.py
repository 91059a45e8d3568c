"""Read-modify-write of an entry that may be large.

A value over 1 MiB is stored in parts, and its key holds a *head* that names them. This is the
compare-and-set loop of ``api/atomic/updates.py``, except that reads follow a head to its parts, and
writes split what is too large. The head is written last, on the condition that the key still has
the version that was read. So a large entry changes as atomically as a small one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv import limits
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.updates import Attempts
from dynamokv.api.large import heads
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.plumbing.calls import Call, Key
from dynamokv.api.serializers.values import encode_value
from dynamokv.errors import ValueTooLarge
from dynamokv.wire.messages.atomic import VALUE, Action, AtomicDone

NO_VALUE: Final = object()
"""Stands for the value of a missing key. As a new value, it deletes the key."""

UNCHANGED: Final = object()
"""Returned as the new value by the function that ``change_entry`` calls, to write nothing."""


def change_entry[T](
    bucket: LargeBucket,
    key: Key,
    change: Callable[[Any], tuple[Any, T]],
    *,
    ttl: float | None = None,
    keeps_expiry: bool = True,
) -> T:
    """Replace a value atomically. The ring never evicts the new value.

    Args:
        change: takes the value, and returns the new one and the result of this call. It runs again
            if another write came first.
        ttl: the time to live of the new value; None for no expiry.
        keeps_expiry: an existing value keeps its expiry, so ``ttl`` applies only to a new key.
    """
    scope = bucket._scope

    def changed(content: bytes) -> tuple[bytes | None, T]:
        """The key's new content, and the result. Empty content deletes; None writes nothing."""
        value, result = change(calls.decode(scope, content) if content else NO_VALUE)
        if value is UNCHANGED or (value is NO_VALUE and not content):
            return None, result
        return (b"" if value is NO_VALUE else _content(bucket, value)), result

    call = _LargeAttempts(bucket, key).run(changed, bucket._ttl_ms(ttl), keeps_expiry)
    result: T = bucket._run(call)
    return result


def _content(bucket: LargeBucket, value: Any) -> bytes:
    """The content for a value. It may exceed the size limit of a key, if the bucket allows values
    to be split into parts."""
    try:
        return calls.encode(bucket._scope, value)
    except ValueTooLarge:
        if not bucket._may_split:
            raise
    serializer, is_upgrading = bucket._scope.serializer, bucket._scope.catalogs.is_upgrading
    return VALUE + encode_value(value, serializer, heads.BYTES_MAX, is_upgrading=is_upgrading)


class _LargeAttempts(Attempts):
    """Attempts that see whole values in place of heads. The base class repeats a read and a
    conditional write until the write succeeds. It sends both through ``_ask``."""

    def __init__(self, bucket: LargeBucket, key: Key) -> None:
        super().__init__(bucket._session, bucket._scope, key, None)
        self._large = bucket._large

    def _ask(self, action: Action, *options: Any) -> Call[AtomicDone]:
        # The options of a write are those of ``_write_in_parts``, so the first is its content.
        if action is not Action.READ and len(options[0]) > len(VALUE) + limits.VALUE_BYTES_MAX:
            return (yield from self._write_in_parts(*options))
        done = yield from super()._ask(action, *options)
        if action is Action.READ:
            return (yield from self._large.whole(self._key, done))
        if done.applied:
            # If this key was seen with a large value, delete the parts that it no longer uses.
            yield from self._large.sweep_seen([self._key])
        return done

    def _write_in_parts(
        self, content: bytes, version: int, ttl_ms: int, keeps_expiry: bool
    ) -> Call[AtomicDone]:
        """Store the parts, and then the head if the key still has this version."""
        found = yield from super()._ask(Action.READ)
        if found.version != version:
            return found._replace(applied=False)
        # The parts must last as long as the head. So if the head keeps the expiry of an existing
        # value, they get the time that is left. ``found.applied`` says that the key has a value,
        # and 0 means no expiry.
        seconds = ttl_ms / 1000
        kept_ms = found.expires_ms if keeps_expiry and found.applied else None
        if kept_ms is not None:
            left_ms = kept_ms and max(1, kept_ms - self._scope.clock.wall_ms())
            seconds = left_ms / 1000
        commit = partial(
            self._large.commit, self._key, version=version, ttl_ms=ttl_ms, kept_expiry_ms=kept_ms
        )
        data = content[len(VALUE) :]
        # A release that knows no parts reads the head as the value None (``heads.NONE``).
        # With ``is_lasting``, parts without an expiry stay even if nobody reads them.
        write = self._large.write(self._key, data, seconds, commit, heads.NONE, is_lasting=True)
        return (yield from write)
