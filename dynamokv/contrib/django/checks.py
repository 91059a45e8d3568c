"""Django system checks for caches and channel layers that share their keys (``contrib.sharing``).

Rules:
    - A check opens no store, because commands run it while the ring may be down.
    - It reports a warning and no error, because two aliases of one cache may be intended.
    - Web servers run no checks. So a call that deletes many keys logs the same warning.
    - A backend that cannot be loaded is left out. Its first use reports that.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from django.conf import settings
from django.core import checks
from django.core.cache import caches
from django.utils.module_loading import import_string

from dynamokv.contrib.sharing import is_same_ring
from dynamokv.util.interrupts import ignoring
from dynamokv.util.logs import warn_once

SHARED_CACHES: Final = "dynamokv.W001"
SHARED_LAYERS: Final = "dynamokv.W002"


def check_caches(**_: Any) -> list[checks.CheckMessage]:
    """A warning for each group of caches with the same ring and ``KEY_PREFIX``."""
    return [_about_caches(aliases) for aliases in _groups(_caches())]


def check_channel_layers(**_: Any) -> list[checks.CheckMessage]:
    """A warning for each group of channel layers with the same ring and ``prefix``."""
    layers = {}
    ours = _caches()
    for alias, layer in _ours(getattr(settings, "CHANNEL_LAYERS", {}), "channels"):
        config = layer.get("CONFIG") or {}
        if cache := ours.get(config.get("cache", "default")):
            layers[alias] = cache[0], config.get("prefix", "asgi")
    return [
        checks.Warning(
            f"The channel layers {_listed(aliases)} have the same ring and prefix, so each "
            "receives the messages of the others.",
            hint="Give each layer its own CONFIG['prefix'].",
            id=SHARED_LAYERS,
        )
        for aliases in _groups(layers)
    ]


def warn_if_shared(cache: Any) -> None:
    """Log the warning of ``check_caches`` once, if it concerns this cache and is not silenced."""
    if not settings.configured or len(caches.settings) < 2:
        return
    own = cache._source, str(cache.key_prefix)
    aliases = [alias for alias, other in _caches().items() if _is_shared(own, other)]
    if len(aliases) > 1 and not (warning := _about_caches(aliases)).is_silenced():
        warn_once("dynamokv.django", f"({warning.id}) {warning.msg} {warning.hint}")


def _about_caches(aliases: list[str]) -> checks.CheckMessage:
    hint = "Give each cache its own KEY_PREFIX. A cache starts empty when its prefix changes"
    if "cache" in settings.SESSION_ENGINE and settings.SESSION_CACHE_ALIAS in aliases:
        hint += f", so keep that of {settings.SESSION_CACHE_ALIAS!r}, which holds the sessions"
    return checks.Warning(
        f"The caches {_listed(aliases)} have the same ring and KEY_PREFIX, so they share their "
        "keys, and clear() of one empties all of them.",
        hint=f"{hint}.",
        id=SHARED_CACHES,
    )


def _caches() -> dict[str, tuple[Any, str]]:
    """By alias, each dynamokv cache's *source*, from which it gets its store, and its prefix."""
    found = {}
    for alias, _ in _ours(caches.settings, "django.cache"):
        with ignoring(Exception):
            found[alias] = caches[alias]._source, str(caches[alias].key_prefix)
    return found


def _ours(entries: Mapping[str, Any], module: str) -> Iterator[tuple[str, Any]]:
    """The entries whose ``BACKEND`` is a class of this adapter's module, or a subclass. Classes are
    compared by that name, because those modules import this one."""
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
