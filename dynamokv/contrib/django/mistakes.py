"""Detect configuration mistakes: options of other cache backends, and misplaced options.

The general error messages for settings know nothing of Django. They would answer ``TIMEOUT`` with
"did you mean request_timeout?", and a Redis URL with the advice to connect to Redis's port.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import fields
from math import ceil
from typing import Any, Final

from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.config.parsing import NO_DATABASES, cache_timeout
from dynamokv.errors import ConfigError, UsageError

# The names of settings, by who reads them. Django's belong beside ``OPTIONS``. Those of this cache
# backend, and those of the member or client that it opens, belong inside.
OF_DJANGO: Final = ("BACKEND", "LOCATION", "TIMEOUT", "KEY_PREFIX", "KEY_FUNCTION", "VERSION")
OF_THE_BACKEND: Final = (
    "EVICT",
    "IGNORE_EXCEPTIONS",
    "LARGE_ENTRIES",
    "LIVE_IN_TESTS",
    "SERIALIZER",
)
OF_THE_RING: Final = frozenset(
    {"store", "config", "connect_timeout", "timeout"}
    | {field.name for kind in (ClientConfig, NodeConfig) for field in fields(kind)}
)

REPLACEMENTS: Final = {
    "MAX_ENTRIES": "the members' 'memory_bytes_max' or 'data_bytes_max' bounds the cache",
    "CULL_FREQUENCY": "a member near its bound evicts as many entries as it has to",
    "DB": NO_DATABASES,
    "USERNAME": "a ring has no users, and is protected by 'secret_file'",
    "PASSWORD": "a ring is protected by 'secret_file'",
    "SOCKET_TIMEOUT": "'request_timeout' limits a call",
    "SOCKET_CONNECT_TIMEOUT": "'connect_timeout' limits the wait for the ring",
}
"""Advice for the options of other cache backends."""


def check(location: object, params: Mapping[str, Any]) -> None:
    """Raise ``ConfigError`` for a cache setting that is wrong, or would have no effect."""
    _check_location(location)
    for name in params.get("OPTIONS") or {}:
        if name not in OF_THE_RING and name not in OF_THE_BACKEND and (cure := _cure(str(name))):
            raise ConfigError(f"OPTIONS of a cache: unknown option {name}; {cure}")
    for name in params:
        # "timeout" is allowed here: Django itself reads it, as well as "TIMEOUT".
        if name in OF_THE_BACKEND or (name in OF_THE_RING and name != "timeout"):
            raise ConfigError(f"the setting {name} of a cache is misplaced: move it into OPTIONS")


def default_timeout(params: Mapping[str, Any], of_django: float | None) -> float | None:
    """The cache's ``TIMEOUT`` in seconds. ``of_django`` is Django's own reading of it, which is
    used only for a number or None: Django silently turns ``"1h"`` or a ``timedelta`` into 300."""
    given = params.get("timeout", params.get("TIMEOUT"))
    if given is None or isinstance(given, (int, float)):
        return of_django
    try:
        return ceil(cache_timeout(given))
    except UsageError as error:
        raise ConfigError(f"TIMEOUT of a cache: {error}") from None


def _check_location(location: object) -> None:
    """Refuse a path, or the URL of another cache server, as ``LOCATION``. No message repeats the
    location, because it may hold a password."""
    for part in location if isinstance(location, (list, tuple)) else [location]:
        if re.match(r"(redis|rediss|valkey|valkeys|unix|memcached)://", str(part)):
            raise ConfigError(
                "LOCATION of a cache is the URL of another cache server: remove it, and give "
                "OPTIONS a 'data_dir' and, for several hosts, 'seeds'. In place of a database "
                "number, give each cache its own KEY_PREFIX"
            )
        if str(part).startswith("/"):
            raise ConfigError("LOCATION of a cache is a path: move it to OPTIONS['data_dir']")


def _cure(name: str) -> str | None:
    """Advice for an unknown option, or None to let the library suggest a spelling."""
    if name in OF_DJANGO:
        return "it belongs beside OPTIONS, not inside"
    if name.lower() in OF_THE_RING:
        return f"did you mean {name.lower()}?"
    if near := _nearest(name.upper(), OF_THE_BACKEND):
        return f"did you mean {near}?"
    if name in REPLACEMENTS:
        return f"remove it: {REPLACEMENTS[name]}"
    if name.isupper() and not _nearest(name.lower(), OF_THE_RING):
        return "remove it if it is left from another backend, such as django-redis"
    return None


def _nearest(name: str, known: Iterable[str]) -> str | None:
    import difflib  # for the error only

    return next(iter(difflib.get_close_matches(name, sorted(known), n=1, cutoff=0.92)), None)
