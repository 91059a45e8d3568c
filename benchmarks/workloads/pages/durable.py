"""Django's backend for Redis, changed so that the writes of a page wait for two replicas."""

from __future__ import annotations

from typing import Any

from django.core.cache.backends.redis import RedisCache
from redis import Redis

from benchmarks.harness.servers import replicated


class _Client(Redis):  # type: ignore[misc]
    def execute_command(self, *args: Any, **options: Any) -> Any:
        if args[0] in ("SET", "INCRBY"):
            return replicated(self, *args, **options)
        return super().execute_command(*args, **options)


def backend(location: str, parameters: dict[str, Any]) -> Any:
    cache: Any = RedisCache(location, parameters)
    cache._cache._client = _Client  # Django has no option for it.
    return cache
