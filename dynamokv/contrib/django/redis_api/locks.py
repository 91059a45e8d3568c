"""``cache.lock`` of a ``DjangoRedisCache``.

Code that was written for django-redis catches redis-py's exceptions, such as
``redis.exceptions.LockError``. So the methods here only add ``@command``, which makes an error of
dynamokv also an instance of the matching class of redis-py.
"""

# ruff: noqa: D102 (CacheLock describes the methods)

from __future__ import annotations

from typing import Any, Self

from dynamokv.contrib.django.locks import CacheLock
from dynamokv.contrib.django.redis_api.errors import command


class RedisLock(CacheLock):
    """A ``CacheLock`` whose errors are also those of redis-py."""

    @command
    def acquire(self, *arguments: Any, **options: Any) -> bool:
        return super().acquire(*arguments, **options)

    @command
    def release(self) -> None:
        super().release()

    @command
    def do_release(self, expected_token: str | bytes) -> None:
        super().do_release(expected_token)

    @command
    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        return super().extend(additional_time, replace_ttl)

    @command
    def locked(self) -> bool:
        return super().locked()

    @command
    def owned(self) -> bool:
        return super().owned()

    @command
    def __enter__(self) -> Self:
        return super().__enter__()
