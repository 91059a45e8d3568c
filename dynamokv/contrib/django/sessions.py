"""What Django's session engines need from a cache while the ring is unreachable.

The engines are recognised by the prefixes of their keys, so projects keep Django's own.

- The engine ``cache`` treats any error of ``get`` as "no such session", and the middleware then
  deletes the cookie: a permanent logout. So ``get`` returns an ``UnreadSession``, which raises the
  error later, where the engine does not catch it.
- The engine ``cached_db`` has each session in the database too. So errors of reading and writing
  the copy are always ignored.
- A failed ``delete`` is never ignored. The session would outlive its logout.
"""

from __future__ import annotations

from collections.abc import Iterator, MutableMapping
from typing import Any, Final, NoReturn

from dynamokv.errors import DynamoKVError

SESSION: Final = "django.contrib.sessions.cache"
COPY: Final = "django.contrib.sessions.cached_db"


def is_session(key: object) -> bool:
    """Whether the key belongs to either engine."""
    return isinstance(key, str) and key.startswith(SESSION)


def is_copy(key: object) -> bool:
    """Whether the key belongs to ``cached_db``. A session id has no underscore, so no key of the
    other engine begins like this."""
    return isinstance(key, str) and key.startswith(COPY)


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
