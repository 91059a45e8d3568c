"""Pointers for calls that users of other stores try. They stay errors, of the types that Python
would raise, because few of them would mean exactly the same."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final, NoReturn

_COUNT: Final = (
    "count with kv.counters(name).incr(key), which stays writable in a split, or with "
    "kv.atomic(name).incr(key), which returns the new value"
)
_RANGE: Final = (
    "keys(prefix) and items(prefix) list a bucket, unsorted; for sorted pages, store the keys in "
    "bucket.ordered(partition_key), whose keys() and items() take start, stop, after, limit, "
    "reverse, consistency and timeout"
)
_CLEAR: Final = "kv.bucket(name).clear(prefix) deletes the keys that begin with a prefix"


def refuse_keywords(method: str, keywords: Collection[str]) -> None:
    """Raise ``TypeError`` if a listing got keywords that it does not have."""
    for keyword in keywords:
        raise TypeError(f"{method}() got an unexpected keyword argument {keyword!r}: {_RANGE}")


class _Pointer:
    """An attribute that does not exist. With ``__getattr__``, all real ones would be slower."""

    def __init__(self, advice: str) -> None:
        self._advice = advice

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> NoReturn:
        raise AttributeError(
            f"{owner.__name__!r} object has no attribute {self._name!r}: {self._advice}"
        )


class PointsAtCalls:
    """Base class of stores, with the methods that they lack."""

    if not TYPE_CHECKING:
        incr, decr, incrby, increment = (_Pointer(_COUNT) for _ in range(4))
        scan, scan_iter, query, zadd, zrange = (_Pointer(_RANGE) for _ in range(5))
        delete_prefix, delete_range = (_Pointer(_CLEAR) for _ in range(2))

    def __dir__(self) -> list[str]:
        pointers = {name for name, it in vars(PointsAtCalls).items() if type(it) is _Pointer}
        return [name for name in super().__dir__() if name not in pointers or hasattr(self, name)]
