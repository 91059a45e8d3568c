"""Helpful errors for methods that users of Redis or DynamoDB try, such as ``kv.incr``.

Each error names the call of dynamokv that does the job. The methods are not offered as aliases, and
still raise Python's usual ``AttributeError`` or ``TypeError``, because few of these methods would
mean exactly the same here.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final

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

_CONDITION: Final = (
    "a write with a condition needs atomic keys: use kv.atomic(name), or for sorted keys "
    "kv.atomic(name).ordered(partition_key)"
)
NO_INDEXES: Final = "a secondary index needs atomic keys: use kv.atomic(name).create_index(...)"
_FEED: Final = (
    "a feed needs atomic keys, because only their writes commit, and have an order: keep the items "
    "in kv.atomic(name), which has create_feed() and changes(). Here, watch(key) follows one key"
)
_TRANSACT: Final = "kv.transact(function) changes several keys of atomic buckets, all or nothing"

_ADVICE: Final = {
    **dict.fromkeys(("add", "compare_and_set"), _CONDITION),
    **dict.fromkeys(("transaction", "transact_write_items", "multi"), _TRANSACT),
    **dict.fromkeys(("incr", "decr", "incrby", "increment"), _COUNT),
    **dict.fromkeys(("scan", "scan_iter", "range", "first", "zadd", "zrange"), _RANGE),
    **dict.fromkeys(("delete_prefix", "delete_range"), _CLEAR),
    "query": f"{_RANGE}; {NO_INDEXES}",
    **dict.fromkeys(("create_feed", "drop_feed", "feeds", "changes"), _FEED),
    "check_index": NO_INDEXES,
}


def refuse_keywords(method: str, keywords: Collection[str]) -> None:
    """Raise ``TypeError`` if a listing got keywords that it does not have."""
    for keyword in keywords:
        raise TypeError(f"{method}() got an unexpected keyword argument {keyword!r}: {_RANGE}")


class PointsAtCalls:
    """A base class of stores. For a well-known method that they lack, its error says what to
    use."""

    if not TYPE_CHECKING:  # a type checker would take every attribute to exist

        def __getattr__(self, name: str) -> object:
            if name not in _ADVICE:
                return object.__getattribute__(self, name)  # raises Python's own error
            owner = type(self).__name__
            raise AttributeError(f"{owner!r} object has no attribute {name!r}: {_ADVICE[name]}")
