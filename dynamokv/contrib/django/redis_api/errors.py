"""Errors that the ``except`` clauses of code for django-redis catch.

Such code names the classes of redis-py, as in ``except redis.exceptions.LockError``. So an error of
the store is raised as an instance of both its own class and the matching one of redis-py. That
package is never imported here: code that catches its errors has imported it already.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, wraps
from typing import Any, NoReturn, cast

from dynamokv.contrib.django.locks import LockError, LockNotOwnedError
from dynamokv.errors import ConfigError, DynamoKVError, UsageError


class WrongType(UsageError):
    """The key holds another type than the call needs, such as a set for ``get``. Redis calls this
    ``WRONGTYPE``."""


class NoRedisClient(DynamoKVError, NotImplementedError):
    """The code has asked for the client of redis-py behind the cache, and a ring has none."""


def wrong_type(data: Any, wanted: str) -> WrongType:
    """The error for a call that needs the type ``wanted``, on a key that holds ``data``. A
    collection is stored as a list that begins with the name of its type. The message begins with
    ``WRONGTYPE``, because code for Redis recognises this error by that word."""
    held = data[0] if type(data) is list else "value"
    return WrongType(
        f"WRONGTYPE: the key holds a {held}, and this call needs a {wanted}: use another key, or "
        "delete this one first"
    )


def refuse_client(client: object) -> None:
    """Check the argument ``client``, which names a connection or a pipeline in django-redis."""
    if client is not None:
        no_client()


def no_client() -> NoReturn:
    """Raise ``NoRedisClient``."""
    raise NoRedisClient(
        "this cache is stored in dynamokv, so it has no Redis client, pipelines or scripts. Use "
        "the cache's own methods, which include locks, sets, hashes and sorted sets, or "
        "cache.store for atomic updates and publish. Code that needs Redis itself needs another "
        "entry of CACHES, with django-redis"
    )


def command[F: Callable[..., Any]](method: F) -> F:
    """Lets a method take ``client=None``, and raise errors that are also those of redis-py."""

    @wraps(method)
    def call(*arguments: Any, **options: Any) -> Any:
        try:  # not ``as_redis_errors``, which would cost as much as a local read
            if options:
                refuse_client(options.pop("client", None))
            return method(*arguments, **options)
        except DynamoKVError as error:
            _raise_for_redis(error)
            raise

    return cast(F, call)


@contextmanager
def as_redis_errors() -> Iterator[None]:
    """The errors of the block are also those of redis-py."""
    try:
        yield
    except DynamoKVError as error:
        _raise_for_redis(error)
        raise


def _raise_for_redis(error: DynamoKVError) -> None:
    """Raise a copy of the error that is also an instance of the matching classes of redis-py. If no
    such copy is needed, this returns, and the caller raises the error itself."""
    module = sys.modules.get("redis.exceptions")
    theirs = tuple(getattr(module, name) for name in _redis_names(error)) if module else ()
    if not theirs or isinstance(error, theirs):
        return
    ours: type = type(error)
    both = _combined(ours, theirs)
    copy = both.__new__(both)
    copy.args = error.args
    # The copy has the attributes of redis-py's error and of ours. It is pickled as ``_original``.
    vars(copy).update(vars(theirs[0]()), **vars(error), _original=error)
    raise copy.with_traceback(error.__traceback__) from error.__cause__


def _redis_names(error: DynamoKVError) -> tuple[str, ...]:
    if isinstance(error, (ConfigError, NoRedisClient)):
        return ()  # A fallback for an outage of Redis must not hide these.
    if isinstance(error, LockError):
        return ("LockNotOwnedError",) if isinstance(error, LockNotOwnedError) else ("LockError",)
    if isinstance(error, UsageError):  # redis-py checks some arguments, and the server others
        return "ResponseError", "DataError"
    if isinstance(error, TimeoutError):
        return "ConnectionError", "TimeoutError"
    return ("ConnectionError",)


@cache
def _combined(ours: type[DynamoKVError], theirs: tuple[type, ...]) -> type[DynamoKVError]:
    """A class that derives from our error class and from those of redis-py. Its instances are
    printed and pickled like those of our class."""
    members = {
        "__module__": ours.__module__,
        "__repr__": ours.__repr__,
        "__reduce__": lambda error: error._original.__reduce__(),
    }
    return type(ours.__name__, (ours, *theirs), members)
