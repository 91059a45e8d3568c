"""Storages for ``limits``, and so for Flask-Limiter and slowapi: docs/libraries/rate-limits.md.

Importing this module registers the URL schemes ``dynamokv://`` and ``async+dynamokv://``.

Each limit is one atomic key. A fixed window is a counter. The other two strategies, the moving and
the sliding window, are pure functions from a window's stored state to its next state. The atomic
bucket's ``update`` applies them.

Rules:
    - A hit passes only after the ring has confirmed it. If its outcome is unknown, the call raises
      and the hit may be counted: too few requests may pass, but never too many.
    - Each ``update`` is given an explicit timeout. The default timeout does not count the time
      spent waiting for earlier callers, so a flood of hits on one key would queue without bound.
    - A moving or sliding window writes nothing for a hit that it refuses, so a flood of refused
      requests does not slow down the requests that may pass.
    - Each strategy has its own keys, so that processes with different strategies can run together
      during a deployment.
    - The log of a moving window is bounded, because each hit rewrites it.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from functools import partial
from typing import Any, Final, NamedTuple

import dynamokv
from dynamokv.api.plumbing.tracing import traced
from dynamokv.contrib.boot import store_of
from dynamokv.contrib.extras import extra

with extra("limits"):
    from limits import aio, storage
    from limits.errors import ConfigurationError

__all__ = ["AsyncDynamoKVStorage", "DynamoKVStorage"]

BUCKET: Final = "LIMITS"
"""The default ``key_prefix``, which is also that of the library's Redis storage."""

KEY_BYTES_MAX: Final = 1000
"""A longer key is hashed, so that it fits into the ring's limit of 1,024 bytes together with the
name of its strategy."""

EXACT_ENTRIES: Final = 200
"""The log of a moving window records this many exact times. Beyond that, the window is divided into
this many steps, and the time of each further hit is rounded up to a step. Such a hit counts for at
most 0.5 % longer than it should, and the log stays below 6 KB."""

FIXED: Final = b"fixed"
MOVING: Final = b"moving"
SLIDING: Final = b"sliding"

NOT_ELASTIC: Final = "dynamokv has no elastic expiry, which limits 5 has removed: use fixed-window"


class _Storage:
    """What the blocking storage and the one for asyncio share."""

    _bucket: Any

    def __init__(
        self, uri: str, wrap_exceptions: bool = False, key_prefix: str = BUCKET, **options: Any
    ) -> None:
        base: Any = super()
        base.__init__(uri, wrap_exceptions=wrap_exceptions)
        try:
            self._kv = store_of(uri.removeprefix("async+"), **options)
            bucket = self._kv.atomic(key_prefix)
        except dynamokv.UsageError as error:
            raise ConfigurationError(str(error)) from error
        self._bucket = bucket.asyncio if isinstance(self, aio.storage.Storage) else bucket
        timeout = self._kv.config.request_timeout
        # With ``renew``, each write sets the ttl anew, so a window's key outlives its last hit.
        self._update = partial(self._bucket.update, renew=True, timeout=timeout)

    @property
    def base_exceptions(self) -> type[Exception]:
        """The errors that ``wrap_exceptions`` wraps."""
        return dynamokv.DynamoKVError


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(
    reads="get get_expiry get_moving_window get_sliding_window check",
    others="incr acquire_entry acquire_sliding_window_entry clear clear_sliding_window reset",
    store="_bucket",
)
class DynamoKVStorage(
    _Storage, storage.Storage, storage.MovingWindowSupport, storage.SlidingWindowCounterSupport
):
    """The blocking storage, for all three strategies. A member starts in the background, and a
    client connects at its first call. Both connect again in a forked child.

    A fixed window is stored under ``fixed:KEY``, as its count. A moving window is stored under
    ``moving:KEY``, as ``[time in ms, cost]`` for each hit. A sliding window is stored under
    ``sliding:KEY``, as ``[start in ms, previous count, current count]``. A key of over 1,000 bytes
    has ``#`` and its SHA-256 hash in place of ``:KEY``.

    Args:
        uri: a URL for ``dynamokv.from_url``.
        wrap_exceptions: raise ``limits.errors.StorageError`` instead of dynamokv's errors.
        key_prefix: the name of the atomic bucket that holds the limits.
        options: further settings for ``dynamokv.from_url``.

    Raises:
        limits.errors.ConfigurationError: the URL or an option is invalid.
    """

    STORAGE_SCHEME = ["dynamokv"]  # noqa: RUF012 (the base class declares it so)
    _bucket: dynamokv.AtomicBucket[Any]

    def incr(self, key: str, expiry: int, amount: int = 1, elastic_expiry: bool = False) -> int:
        """Add to a fixed window, which begins with its first hit, and return its count."""
        if elastic_expiry:
            raise ConfigurationError(NOT_ELASTIC)
        return self._bucket.incr(_name(FIXED, key), amount, ttl=expiry)

    def get(self, key: str) -> int:
        """Return the count of a fixed window."""
        return int(self._bucket.get(_name(FIXED, key), 0))

    def get_expiry(self, key: str) -> float:
        """Return the time at which a fixed window ends."""
        return _end_of(self._bucket.read(_name(FIXED, key)))

    def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Add a hit to a moving window if it fits, and return whether it did."""
        hit = partial(_hit_moving, limit, expiry, amount)
        try:
            self._update(_name(MOVING, key), hit, ttl=_moving_ttl(expiry))
        except _Full:
            return False
        return True

    def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        """Return the time of the oldest hit in a moving window, and the window's count."""
        return _moving_stats(expiry, self._bucket.get(_name(MOVING, key)))

    def acquire_sliding_window_entry(
        self, key: str, limit: int, expiry: int, amount: int = 1
    ) -> bool:
        """Add a hit to a sliding window if it fits, and return whether it did."""
        hit = partial(_hit_sliding, limit, expiry, amount)
        try:
            self._update(_name(SLIDING, key), hit, ttl=2 * expiry)
        except _Full:
            return False
        return True

    def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Return the count and time to live of the previous period, then of the current one."""
        return _sliding_stats(expiry, self._bucket.get(_name(SLIDING, key)))

    def clear(self, key: str) -> None:
        """Forget the hits of a fixed or moving window."""
        self._bucket.batch_delete(
            [_name(FIXED, key), _name(MOVING, key)], partial=True
        ).raise_for_errors()

    def clear_sliding_window(self, key: str, expiry: int) -> None:
        """Forget the hits of a sliding window."""
        self._bucket.delete(_name(SLIDING, key))

    def reset(self) -> int:
        """Forget all limits under this ``key_prefix``, and return how many there were."""
        return self._bucket.clear()

    def check(self) -> bool:
        """Return whether the ring answers an atomic read."""
        try:
            self._bucket.get("check")
        except dynamokv.DynamoKVError:
            return False
        return True

    def close(self) -> None:
        """Release the connection. Otherwise it is closed when the process exits."""
        self._kv.close()


@traced(
    reads="get get_expiry get_moving_window get_sliding_window check",
    others="incr acquire_entry acquire_sliding_window_entry clear clear_sliding_window reset",
    store="_bucket",
)
class AsyncDynamoKVStorage(
    _Storage,
    aio.storage.Storage,
    aio.storage.MovingWindowSupport,
    aio.storage.SlidingWindowCounterSupport,
):
    """The asyncio storage, for any event loop. It takes the same arguments as ``DynamoKVStorage``,
    and both classes share the stored limits."""

    STORAGE_SCHEME = ["async+dynamokv"]  # noqa: RUF012 (the base class declares it so)
    _bucket: dynamokv.AsyncAtomicBucket[Any]

    async def incr(
        self, key: str, expiry: int, amount: int = 1, elastic_expiry: bool = False
    ) -> int:
        """Add to a fixed window, which begins with its first hit, and return its count."""
        if elastic_expiry:
            raise ConfigurationError(NOT_ELASTIC)
        return await self._bucket.incr(_name(FIXED, key), amount, ttl=expiry)

    async def get(self, key: str) -> int:
        """Return the count of a fixed window."""
        return int(await self._bucket.get(_name(FIXED, key), 0))

    async def get_expiry(self, key: str) -> float:
        """Return the time at which a fixed window ends."""
        return _end_of(await self._bucket.read(_name(FIXED, key)))

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        """Add a hit to a moving window if it fits, and return whether it did."""
        hit = partial(_hit_moving, limit, expiry, amount)
        try:
            await self._update(_name(MOVING, key), hit, ttl=_moving_ttl(expiry))
        except _Full:
            return False
        return True

    async def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        """Return the time of the oldest hit in a moving window, and the window's count."""
        return _moving_stats(expiry, await self._bucket.get(_name(MOVING, key)))

    async def acquire_sliding_window_entry(
        self, key: str, limit: int, expiry: int, amount: int = 1
    ) -> bool:
        """Add a hit to a sliding window if it fits, and return whether it did."""
        hit = partial(_hit_sliding, limit, expiry, amount)
        try:
            await self._update(_name(SLIDING, key), hit, ttl=2 * expiry)
        except _Full:
            return False
        return True

    async def get_sliding_window(self, key: str, expiry: int) -> tuple[int, float, int, float]:
        """Return the count and time to live of the previous period, then of the current one."""
        return _sliding_stats(expiry, await self._bucket.get(_name(SLIDING, key)))

    async def clear(self, key: str) -> None:
        """Forget the hits of a fixed or moving window."""
        deleted = await self._bucket.batch_delete(
            [_name(FIXED, key), _name(MOVING, key)], partial=True
        )
        deleted.raise_for_errors()

    async def clear_sliding_window(self, key: str, expiry: int) -> None:
        """Forget the hits of a sliding window."""
        await self._bucket.delete(_name(SLIDING, key))

    async def reset(self) -> int:
        """Forget all limits under this ``key_prefix``, and return how many there were."""
        return await self._bucket.clear()

    async def check(self) -> bool:
        """Return whether the ring answers an atomic read."""
        try:
            await self._bucket.get("check")
        except dynamokv.DynamoKVError:
            return False
        return True

    async def close(self) -> None:
        """Release the connection. Otherwise it is closed when the process exits."""
        await asyncio.to_thread(self._kv.close)


def _name(strategy: bytes, key: str) -> bytes:
    """The atomic key of a limit. Parts of ``key`` come from web requests, so any text must be
    accepted."""
    encoded = key.encode(errors="surrogatepass")
    if len(encoded) > KEY_BYTES_MAX:
        return strategy + b"#" + hashlib.sha256(encoded).hexdigest().encode()
    return strategy + b":" + encoded


def _now_ms() -> int:
    return int(time.time() * 1000)


class _Full(Exception):
    """The hit does not fit into its window. Raising it ends an ``update`` without a write."""


# --- fixed window: a counter that expires ---------------------------------------------------------


def _end_of(counter: dynamokv.AtomicEntry[Any]) -> float:
    return time.time() + max(counter.ttl or 0, 0)


# --- moving window: a log of [time in milliseconds, cost of the hits at that time] ----------------

_Log = list[list[int]]


def _recent(log: _Log | None, expiry: int, now: int) -> dict[int, int]:
    return {at: cost for at, cost in log or () if at >= now - expiry * 1000}


def _hit_moving(limit: int, expiry: int, amount: int, log: _Log | None) -> _Log:
    now = _now_ms()
    hits = _recent(log, expiry, now)
    if sum(hits.values()) + amount > limit:
        raise _Full
    if len(hits) >= EXACT_ENTRIES:
        step_ms = expiry * 1000 // EXACT_ENTRIES
        now += -now % step_ms  # rounds up
    hits[now] = hits.get(now, 0) + amount
    return [[at, cost] for at, cost in hits.items() if cost > 0]


def _moving_ttl(expiry: int) -> float:
    """The ttl of a log. It has one extra step, because the time of a hit may be rounded up."""
    return expiry + expiry / EXACT_ENTRIES


def _moving_stats(expiry: int, log: _Log | None) -> tuple[float, int]:
    now = _now_ms()
    hits = _recent(log, expiry, now)
    return min(hits, default=now) / 1000, sum(hits.values())


# --- sliding window counter: [start of the current period in milliseconds, two counts] ------------


class _Periods(NamedTuple):
    """The current period of a sliding window, and the count of the period before it."""

    start: int
    previous: int
    current: int

    @classmethod
    def at(cls, now: int, length: int, stored: list[int] | None) -> _Periods:
        """The periods at the time ``now``. The first period begins with the first hit, as in the
        library's Redis storage."""
        periods = cls(*stored) if stored else cls(now, 0, 0)
        if now >= periods.start + 2 * length:
            return cls(now, 0, 0)
        if now >= periods.start + length:
            return cls(periods.start + length, periods.current, 0)
        return periods

    def left(self, now: int, length: int) -> int:
        """Milliseconds until the period ends; at most its length, even if this clock is behind."""
        return min(self.start + length - now, length)


def _hit_sliding(limit: int, expiry: int, amount: int, stored: list[int] | None) -> list[int]:
    now = _now_ms()
    length = expiry * 1000
    periods = _Periods.at(now, length, stored)
    weighted = periods.previous * periods.left(now, length) // length + periods.current
    if weighted + amount > limit:
        raise _Full
    return [periods.start, periods.previous, periods.current + amount]


def _sliding_stats(expiry: int, stored: list[int] | None) -> tuple[int, float, int, float]:
    now = _now_ms()
    length = expiry * 1000
    periods = _Periods.at(now, length, stored)
    if not (periods.previous or periods.current):
        return 0, 0.0, 0, 0.0
    left = periods.left(now, length) / 1000
    return periods.previous, left if periods.previous else 0.0, periods.current, left + expiry
