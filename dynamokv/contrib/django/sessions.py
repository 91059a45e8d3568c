"""What Django's session engines need from a cache while the ring is unreachable.

A session is recognised by the prefix of its key: that of one of Django's two engines, or the
``cache_key_prefix`` of the project's own ``SESSION_ENGINE``.

- The engine ``cache`` treats any error of ``get`` as "no such session", and the middleware then
  deletes the cookie: a permanent logout. So ``get`` returns an ``UnreadSession``, which raises the
  error later, where the engine does not catch it.
- The engine ``cached_db`` has each session in the database too, and the cache has only a copy. So
  errors of reading and writing that copy are always ignored.
- A failed ``delete`` is never ignored. The session would outlive its logout.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, MutableMapping
from typing import Any, Final, NoReturn

from django.conf import settings
from django.contrib.sessions.backends import cached_db

from dynamokv.errors import DynamoKVError

SESSION: Final = "django.contrib.sessions.cache"
COPY: Final = "django.contrib.sessions.cached_db"


def is_session(key: object) -> bool:
    """Whether the key holds a session of the engine ``cache`` or ``cached_db``, or of a
    subclass."""
    return isinstance(key, str) and (key.startswith(SESSION) or _own_engine_of(key) is not None)


def is_copy(key: object) -> bool:
    """Whether the key belongs to ``cached_db``, or to a subclass of it. A session id has no
    underscore, so no key of the engine ``cache`` begins like ``COPY``."""
    if not isinstance(key, str):
        return False
    if key.startswith(COPY):
        return True
    engine = _own_engine_of(key)
    return engine is not None and issubclass(engine, cached_db.SessionStore)


def _own_engine_of(key: str) -> type | None:
    """The ``SessionStore`` class of the project's session engine, if the key has that class's
    prefix. An engine that is not imported yet has no sessions, and importing it here could load
    models before Django is ready for them."""
    module = sys.modules.get(settings.SESSION_ENGINE) if settings.configured else None
    engine = getattr(module, "SessionStore", None)
    prefix = getattr(engine, "cache_key_prefix", None)
    return engine if isinstance(prefix, str) and key.startswith(prefix) else None


class UnreadSession(MutableMapping[str, Any]):
    """The data of a session that could not be read. Every use raises the error of that read."""

    def __init__(self, error: DynamoKVError) -> None:
        self._error = error

    def fail(self) -> NoReturn:
        """Raise the error."""
        raise self._error

    def __getitem__(self, key: str) -> Any:
        self.fail()

    def __setitem__(self, key: str, value: Any) -> None:
        self.fail()

    def __delitem__(self, key: str) -> None:
        self.fail()

    def __iter__(self) -> Iterator[str]:
        self.fail()

    def __len__(self) -> int:
        raise self._error
