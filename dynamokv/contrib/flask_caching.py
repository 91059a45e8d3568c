"""The cachelib cache as a ``CACHE_TYPE`` of Flask-Caching.

This is a module of its own because Flask-Caching hides the application's settings, such as
``CACHE_KEY_PREFIX``, from every class whose import path contains the word "cachelib".
"""

from __future__ import annotations

import re
from typing import Any, Self

import dynamokv
from dynamokv.contrib import cachelib
from dynamokv.contrib.extras import extra
from dynamokv.util.logs import warn_once

with extra("flask-caching"):
    from flask import Flask
    from flask_caching.backends.base import BaseCache


class DynamoKVCache(cachelib.DynamoKVCache, BaseCache):
    """``CACHE_TYPE = "dynamokv.contrib.flask_caching.DynamoKVCache"``. The setting
    ``CACHE_DYNAMOKV_URL`` names the ring, and ``CACHE_OPTIONS`` may hold further settings of
    ``dynamokv.from_url``, or an open ``store`` instead of the URL. ``CACHE_DYNAMOKV_EVICT = False``
    keeps the ring from evicting entries."""

    @classmethod
    def factory(
        cls, app: Flask, config: dict[str, Any], args: list[Any], kwargs: dict[str, Any]
    ) -> Self:
        """Return the cache of an application. Raises ``ConfigError`` if no setting names a ring."""
        options = {"key_prefix": config.get("CACHE_KEY_PREFIX"), **kwargs}
        options.setdefault("evict", config.get("CACHE_DYNAMOKV_EVICT", True))
        if not args and options.setdefault("store", config.get("CACHE_DYNAMOKV_URL")) is None:
            raise dynamokv.ConfigError(
                "the cache has no ring: set CACHE_DYNAMOKV_URL, for example to dynamokv://host:7401"
            )
        if options["key_prefix"] == "flask_cache_" and _had_own_database(config):
            warn_once(
                "dynamokv.contrib",
                "the Redis database in CACHE_REDIS_DB or CACHE_REDIS_URL has no effect: give this "
                "cache its own CACHE_KEY_PREFIX, or it shares its entries with others in the ring",
            )
        return cls(*args, **options)


def _had_own_database(config: dict[str, Any]) -> bool:
    """Whether a setting that is left from Redis names another database than the default."""
    named = f"/{config.get('CACHE_REDIS_DB')} {config.get('CACHE_REDIS_URL')}"
    return re.search(r"(/|db=)[1-9]\d*($|[ ?&])", named) is not None
