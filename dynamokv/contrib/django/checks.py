"""Refuses two caches, or two channel layers, that have the same ring and the same prefix.

Such caches would share their keys, so ``clear()`` of one would empty both. Such layers would
receive each other's messages. The mistake is easy to make after a move from Redis, where a database
number keeps two caches apart: a ring has no such numbers. A cache's *source* is the object that
opens its member or client.

Rules:
    - One of Django's system checks reports the mistake. The check opens no store, because the ring
      may be down.
    - Web servers run no checks. So the first use of such a cache or layer raises the same error.
    - A project may want two aliases for the same cache. If it silences the check, the use of those
      caches raises no error either.
    - A backend that cannot be loaded is not checked. Its first use reports why it cannot be loaded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import Any, Final

from django.conf import settings
from django.core import checks
from django.core.cache import caches
from django.core.signals import setting_changed
from django.utils.module_loading import import_string

from dynamokv.contrib.sharing import is_same_ring
from dynamokv.errors import ConfigError
from dynamokv.util.interrupts import ignoring

SHARED_CACHES: Final = "dynamokv.W001"
SHARED_LAYERS: Final = "dynamokv.W002"
"""The ids of the checks. They never change, because projects list them to silence a check."""


def check_caches(**_: Any) -> list[checks.CheckMessage]:
    """An error for each group of caches with the same ring and ``KEY_PREFIX``."""
    return [_about_caches(aliases) for aliases in _groups(_caches())]


def check_channel_layers(**_: Any) -> list[checks.CheckMessage]:
    """An error for each group of channel layers with the same ring and ``prefix``."""
    return [_about_layers(aliases) for aliases in _groups(_layers())]


def refuse_shared_cache(source: Any, prefix: str) -> None:
    """Raise ``ConfigError`` if several caches have this source's ring and this ``KEY_PREFIX``."""
    if settings.configured and len(caches.settings) > 1:
        _refuse((source, prefix), _caches(), _about_caches)


refuse_shared_cache_once: Final = lru_cache(refuse_shared_cache)
"""``refuse_shared_cache``, which is not repeated for arguments that have passed once. That saves
time, because Django may make a new cache object for each request."""

setting_changed.connect(lambda **_: refuse_shared_cache_once.cache_clear(), weak=False)


def refuse_shared_layer(source: Any, prefix: str) -> None:
    """Raise ``ConfigError`` if several channel layers have this source's ring and this prefix."""
    if settings.configured:
        _refuse((source, prefix), _layers(), _about_layers)


def _refuse(
    own: tuple[Any, str],
    users: Mapping[str, tuple[Any, str]],
    about: Callable[[list[str]], checks.CheckMessage],
) -> None:
    """Raise the error that ``about`` makes, if several ``users`` match ``own``. ``users`` maps each
    alias to a pair of a source and a prefix, and ``own`` is such a pair."""
    aliases = [alias for alias, other in users.items() if _is_shared(own, other)]
    if len(aliases) > 1 and not (error := about(aliases)).is_silenced():
        raise ConfigError(f"({error.id}) {error.msg} {error.hint}")


def _about_layers(aliases: list[str]) -> checks.CheckMessage:
    return checks.Error(
        f"The channel layers {_listed(aliases)} have the same ring and prefix, so each would "
        "receive the messages of the others.",
        hint="Give each layer its own CONFIG['prefix'].",
        id=SHARED_LAYERS,
    )


def _about_caches(aliases: list[str]) -> checks.CheckMessage:
    hint = "Give each cache its own KEY_PREFIX. A cache starts empty when its prefix changes"
    if "cache" in settings.SESSION_ENGINE and settings.SESSION_CACHE_ALIAS in aliases:
        hint += f", so keep that of {settings.SESSION_CACHE_ALIAS!r}, which holds the sessions"
    return checks.Error(
        f"The caches {_listed(aliases)} have the same ring and KEY_PREFIX, so they would share "
        "their keys, and clear() of one would empty all of them.",
        hint=f"{hint}.",
        id=SHARED_CACHES,
    )


def _caches() -> dict[str, tuple[Any, str]]:
    """Maps the alias of each dynamokv cache to its ``Source`` (the object that opens its store) and
    its ``KEY_PREFIX``."""
    by_alias = {}
    for alias, _ in _ours(caches.settings, "django.cache"):
        with ignoring(Exception):
            by_alias[alias] = caches[alias]._source, str(caches[alias].key_prefix)
    return by_alias


def _layers() -> dict[str, tuple[Any, str]]:
    """By alias, the source of each dynamokv channel layer's cache, and the layer's prefix."""
    by_alias = {}
    ours = _caches()
    for alias, layer in _ours(getattr(settings, "CHANNEL_LAYERS", {}), "channels"):
        config = layer.get("CONFIG") or {}
        if cache := ours.get(config.get("cache", "default")):
            source, _ = cache
            by_alias[alias] = source, config.get("prefix", "asgi")
    return by_alias


def _ours(entries: Mapping[str, Any], module: str) -> Iterator[tuple[str, Any]]:
    """The entries whose ``BACKEND`` is a class from ``dynamokv.contrib.<module>``, or a subclass of
    one. Classes are recognised by the name of their module. That module cannot be imported here,
    because it imports this one."""
    for alias, entry in entries.items():
        modules = set()
        with ignoring(Exception):
            modules = {base.__module__ for base in import_string(entry["BACKEND"]).__mro__}
        if f"dynamokv.contrib.{module}" in modules:
            yield alias, entry


def _groups(users: Mapping[str, tuple[Any, str]]) -> list[list[str]]:
    """The groups of two or more aliases that share a ring and a prefix."""
    groups: list[list[str]] = []
    for own in users.values():
        group = [alias for alias, other in users.items() if _is_shared(own, other)]
        if len(group) > 1 and group not in groups:
            groups.append(group)
    return groups


def _is_shared(one: tuple[Any, str], other: tuple[Any, str]) -> bool:
    source, prefix = one
    other_source, other_prefix = other
    if prefix != other_prefix:
        return False
    if source is other_source:
        return True
    stores = source.known_store(), other_source.known_store()
    return all(store is not None for store in stores) and is_same_ring(*stores)


def _listed(aliases: list[str]) -> str:
    return f"{', '.join(map(repr, aliases[:-1]))} and {aliases[-1]!r}"
