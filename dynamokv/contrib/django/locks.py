"""``cache.lock``: the lock of django-redis and redis-py, on an atomic key.

The lock is a key of the cache that holds a random token. Unlike ``kv.lock``, it is not renewed: it
expires after its ``timeout``, as code that was written for Redis expects.

- A release or an extension first reads the key and checks the token. It then writes only if the key
  still has the version that it read. So a holder whose lock has expired cannot change the lock of
  the next one.
- A waiter polls, as with Redis, and a release ends its sleep early.
- Errors of the ring are always raised. If one were ignored, the caller would conclude that someone
  else holds the lock.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Self
from uuid import uuid4

from dynamokv.api.atomic.blocking import AtomicBucket
from dynamokv.api.atomic.calls import AtomicEntry
from dynamokv.api.locks.releases import Releases
from dynamokv.api.plumbing.tracing import traced
from dynamokv.errors import DynamoKVError
from dynamokv.util.durations import saturated
from dynamokv.util.real_time import monotonic


class LockError(DynamoKVError, ValueError):
    """A lock of the cache was not acquired in time, or was used without being acquired."""


class LockNotOwnedError(LockError):
    """A lock of the cache has expired, and may have another holder."""


# The decorator lists the methods that are traced. It gets ``store=None``, because the lock has no
# attribute that holds a store or bucket, only a function that returns one.
@traced(reads="locked owned", others="acquire release do_release extend reacquire", store=None)
class CacheLock:
    """A lock from ``DynamoCache.lock``, which describes the arguments. Not reentrant."""

    def __init__(
        self,
        bucket: Callable[[], AtomicBucket],
        name: str,
        timeout: float | None,
        sleep: float,
        blocking: bool,
        blocking_timeout: float | None,
        thread_local: bool,
    ) -> None:
        self.name = name
        self.timeout = timeout
        self.sleep = sleep
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self.local: Any = threading.local() if thread_local else SimpleNamespace()
        self._bucket = bucket

    @property
    def _token(self) -> bytes | None:
        token = getattr(self.local, "token", None)  # the application may have set it
        return None if token is None else _encoded(token)

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
    ) -> bool:
        """Take the lock, and return whether that succeeded. The arguments override those given to
        ``cache.lock``; ``token`` is used instead of a random token."""
        # ``saturated`` turns an integer that is too large for a float into infinity.
        sleep = saturated(self.sleep if sleep is None else sleep)
        blocking = self.blocking if blocking is None else blocking
        seconds = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        deadline = math.inf if seconds is None else monotonic() + saturated(seconds)
        data = _encoded(uuid4().hex if token is None else token)
        if self._take(data):
            return True
        if blocking and monotonic() + sleep <= deadline:
            # ``Releases`` watches the key, and ends a ``sleep`` early if the key loses its value.
            with Releases(self._bucket(), self.name) as releases:
                while monotonic() + sleep <= deadline:
                    releases.sleep(sleep)
                    if self._take(data):
                        return True
        return False

    def release(self) -> None:
        """Free the lock.

        Raises:
            LockError: it was not acquired. ``LockNotOwnedError``: it has expired.
        """
        token = self._required_token("release")
        try:
            self.do_release(token)
        except LockNotOwnedError:
            self._forget(token)
            raise
        self._forget(token)

    def do_release(self, expected_token: str | bytes) -> None:
        """Free the lock that was acquired with this token, even if another process acquired it.

        Raises:
            LockNotOwnedError: it has expired, or has another token.
        """
        token = _encoded(expected_token)
        while not self._bucket().delete(
            self.name, version=self._read_owned("release", token).version
        ):
            pass  # It has just expired, or another thread has extended it.

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """Add seconds to the time that the lock has left or, with ``replace_ttl``, replace that
        time. Returns True.

        Raises:
            LockError: it was not acquired, or has no timeout. ``LockNotOwnedError``: it has
                expired.
        """
        if not self.timeout:
            raise LockError("cannot extend the lock: it has no timeout")
        while True:
            entry = self._read_owned("extend", self._required_token("extend"))
            ttl = additional_time + (0 if replace_ttl else entry.ttl or 0)
            if self._bucket().compare_and_set(self.name, entry.value, entry.version, ttl=ttl):
                return True

    def reacquire(self) -> bool:
        """Reset the lock's expiry to ``timeout``. Returns and raises as ``extend`` does."""
        return self.extend(self.timeout or 0, replace_ttl=True)

    def locked(self) -> bool:
        """Whether any holder has the lock."""
        return self.name in self._bucket()

    def owned(self) -> bool:
        """Whether this object holds the lock."""
        return self._token is not None and self._bucket().get(self.name) == self._token

    def __enter__(self) -> Self:
        if not self.acquire():
            raise LockError("timed out waiting for the lock, which is still held")
        return self

    def __exit__(self, *error: object) -> None:
        self.release()

    def _take(self, token: bytes) -> bool:
        """One attempt."""
        taken = self._bucket().add(self.name, token, ttl=self.timeout or None)
        if taken:
            self.local.token = token
        return taken

    def _required_token(self, verb: str) -> bytes:
        """This object's token, which it must have."""
        if (token := self._token) is None:
            raise LockError(f"cannot {verb} the lock: it was not acquired")
        return token

    def _read_owned(self, verb: str, token: bytes) -> AtomicEntry[Any]:
        """The key of the lock, which must hold this token."""
        entry = self._bucket().read(self.name)
        if entry.value != token:
            raise LockNotOwnedError(
                f"cannot {verb} the lock: it has expired; give it a longer timeout"
            )
        return entry

    def _forget(self, token: bytes) -> None:
        """Forget this token, but not a newer one: another thread that shares this object may have
        acquired the lock meanwhile."""
        if self._token == token:
            self.local.token = None


def _encoded(token: str | bytes) -> bytes:
    return token.encode() if isinstance(token, str) else token
