"""The cachelib cache as a ``CACHE_TYPE`` of Flask-Caching.

This is a module of its own because Flask-Caching hides the application's settings, such as
``CACHE_KEY_PREFIX``, from every class whose import path contains the word "cachelib".
"""

from __future__ import annotations

import re
from typing import Any, Final, Self

import dynamokv
from dynamokv.contrib import cachelib
from dynamokv.contrib.extras import extra

with extra("flask-caching"):
    from flask import Flask
    from flask_caching.backends.base import BaseCache

DEFAULT_PREFIX: Final = "flask_cache_"
"""The prefix that Flask-Caching uses if ``CACHE_KEY_PREFIX`` is not set."""


class DynamoKVCache(cachelib.DynamoKVCache, BaseCache):
    """``CACHE_TYPE = "dynamokv.contrib.flask_caching.DynamoKVCache"``. The setting
    ``CACHE_DYNAMOKV_URL`` names the ring, and ``CACHE_OPTIONS`` may hold further settings of
    ``dynamokv.from_url``, or an open ``store`` instead of the URL. ``CACHE_DYNAMOKV_EVICT = False``
    keeps the ring from evicting entries."""

    application: Flask | None = None
    """The application for which ``factory`` has made this cache."""

    @classmethod
    def factory(
        cls, app: Flask, config: dict[str, Any], args: list[Any], kwargs: dict[str, Any]
    ) -> Self:
        """Return the cache of an application.

        Raises:
            ConfigError: no setting names a ring. It is also raised if the cache has no prefix of
                its own, and could therefore mix with another cache. That is assumed if the settings
                still name a Redis database other than 0, or if another application of this process
                has the same prefix.
        """
        options = {"key_prefix": config.get("CACHE_KEY_PREFIX"), **kwargs}
        options.setdefault("evict", config.get("CACHE_DYNAMOKV_EVICT", True))
        if not args and options.setdefault("store", config.get("CACHE_DYNAMOKV_URL")) is None:
            raise dynamokv.ConfigError(
                "the cache has no ring: set CACHE_DYNAMOKV_URL, for example to dynamokv://host:7401"
            )
        prefix = options["key_prefix"] or ""
        lacks_own_prefix = prefix in (DEFAULT_PREFIX, "")
        if lacks_own_prefix and _had_own_database(config):
            raise dynamokv.ConfigError(
                "a ring has no databases, so the one in CACHE_REDIS_DB or CACHE_REDIS_URL does not "
                "keep this cache apart from others: give it its own CACHE_KEY_PREFIX. To keep the "
                f"entries under {prefix!r}, remove that setting of Redis instead"
            )
        cache = cls(*args, **options)
        cache.application = app
        if lacks_own_prefix and (other := _other_application(cache, app)):
            cachelib.CACHES.discard(cache)
            raise dynamokv.ConfigError(
                f"the applications {other!r} and {app.name!r} would serve each other's cached "
                f"pages, because both have the prefix {prefix!r} in one ring: give each its own "
                "CACHE_KEY_PREFIX"
            )
        return cache

    def _is_twin(self, other: object) -> bool:
        """Whether ``other`` is the cache of another instance of the same application. Tests often
        call an application factory again while an earlier instance still lives. Both instances are
        meant to have the same cache, so ``clear`` of the base class may empty it for both."""
        ours, theirs = self.application, _application_of(other)
        if ours is None or theirs is None:
            return False
        return theirs is not ours and theirs.name == ours.name


def _application_of(cache: object) -> Flask | None:
    return cache.application if isinstance(cache, DynamoKVCache) else None


def _other_application(cache: DynamoKVCache, app: Flask) -> str | None:
    """The name of another application that has a cache with this one's ring and prefix."""
    others = map(_application_of, cachelib.CACHES.sharers(cache))
    return next(
        (other.name for other in others if other is not None and other.name != app.name), None
    )


def _had_own_database(config: dict[str, Any]) -> bool:
    """Whether a leftover Redis setting names a database other than the default, 0."""
    named = f"/{config.get('CACHE_REDIS_DB')} {config.get('CACHE_REDIS_URL')}"
    return re.search(r"(/|db=)[1-9]\d*($|[ ?&])", named) is not None
