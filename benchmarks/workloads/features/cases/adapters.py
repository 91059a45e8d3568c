"""Django's cache, with a value of so many bytes or with so many keys, and rate limits."""

from __future__ import annotations

import importlib
from typing import Any, Final

from benchmarks.workloads.features.scene import BLOCKING, CLIENT, Play, Scene, cases, keys


def django_cache(scene: Scene) -> Play:
    """The feature ends with the name of the cache's method."""
    from django.conf import settings

    if not settings.configured:
        settings.configure()
    from django.core.cache.backends.redis import RedisCache

    from dynamokv.contrib.django import DynamoCache

    method = scene.case.feature.removeprefix("django-")
    options = {"KEY_PREFIX": scene.case.name, "TIMEOUT": 3600}
    if scene.redis:
        cache = RedisCache(f"redis://{scene.nodes[0]}", options)
    else:
        cache = DynamoCache("", options | {"OPTIONS": {"store": scene.kv}})
    arguments: tuple[Any, ...]
    if method.endswith("_many"):
        arguments = (dict.fromkeys(keys(scene.size), scene.shapes.item),)
        cache.set_many(*arguments)
    else:
        arguments = ("k", scene.shapes.blob(scene.size))
        cache.set(*arguments)
    call = getattr(cache, method)
    if scene.kv or method.startswith("get"):
        return Play(lambda _: call(*arguments))
    writer = cache._cache.get_client(write=True)  # WAIT needs the connection that has written.
    return Play(lambda _: (call(*arguments), writer.wait(1, 0)))


def rate_limit(scene: Scene) -> Play:
    """The feature ends with the name of the strategy."""
    import limits

    importlib.import_module("dynamokv.contrib.limits")  # It registers its scheme.
    url = f"{'redis' if scene.redis else 'dynamokv'}://{','.join(scene.nodes)}"
    storage: Any = limits.storage.storage_from_string(url)
    strategy = limits.strategies.STRATEGIES[scene.case.feature.removeprefix("limits-")](storage)
    limit, name = limits.parse("999999/hour"), scene.case.name
    if scene.redis:
        return Play(lambda _: (strategy.hit(limit, name), storage.storage.wait(1, 0)))
    return Play(lambda _: strategy.hit(limit, name))


CASES: Final = (
    *cases("django-get_many", [10, 1000], django_cache, interfaces=BLOCKING, rereads=True),
    *cases("django-set_many", [10, 1000], django_cache, interfaces=BLOCKING),
    *cases("django-get", [100, 100_000], django_cache, interfaces=BLOCKING, rereads=True),
    *cases("django-set", [100, 100_000], django_cache, interfaces=BLOCKING),
    *cases("limits-fixed-window limits-moving-window", [], rate_limit, interfaces=CLIENT),
)
