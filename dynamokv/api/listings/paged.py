"""The base of all listings: results come in pages, and none is handed out after its expiry.

A caller may take minutes for one page. If it reaches a result that has expired since the page was
read, the listing goes back to that key, and reads on from there.

Rules:
    - The result is read again, and not just dropped. Its key may have been renewed, only a part of
      a set may have expired, and a range still owes the caller its ``limit``.
    - The first result after going back is handed out unchecked, because it has just been read.
      Otherwise a clock that is ahead of the ring's, which decides the expiry of an atomic key,
      would read that key in a loop.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, TypeVar

from dynamokv.api.batches.batches import ValueOf
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.records import record as records

T = TypeVar("T")


class Paged:
    """One listing, and how far it is.

    Attributes:
        over: there are no more pages.
        expiries: for the keys of the last page, the wall-clock time in milliseconds at which their
            results change. It is 0, or left out, for never. The call that reads a page fills it.
    """

    def __init__(self, scope: Scope) -> None:
        self.over = False
        self.expiries: dict[Key, int] = {}
        self._scope = scope
        self._went_back = False

    def unexpired(self, page: list[T]) -> Iterable[T]:
        """The results of the last page, up to the first that has expired when it is reached."""
        if not page:
            return page
        is_fresh = self._went_back
        self._went_back = False
        return self._checked(page, is_fresh) if any(self.expiries.values()) else page

    def noting_expiries(self, value_of: ValueOf = calls.value_of) -> ValueOf:
        """``value_of`` for the batch that reads a new page. It also fills ``expiries``."""
        expiries = self.expiries = {}
        wall_ms = self._scope.clock.wall_ms()

        def noting(scope: Scope, record: bytes, default: Any, seal: bytes, key: Key) -> Any:
            if record and records.lasting_value(record) is None:
                expiries[key] = next_expiry_ms(record, wall_ms)
            return value_of(scope, record, default, seal, key)

        return noting

    def _checked(self, page: list[T], is_fresh: bool) -> Iterator[T]:
        wall_ms = self._scope.clock.wall_ms
        for at, result in enumerate(page):
            key = self._key_of(result)
            if (at or not is_fresh) and 0 < self.expiries.get(key, 0) <= wall_ms():
                self._go_back(key, len(page) - at)
                self._went_back = True
                self.over = False
                return
            yield result

    def _key_of(self, result: Any) -> Key:
        """The key of a result, which is a key, or a pair of a key and its value."""
        key: Key = result[0] if type(result) is tuple else result
        return key

    def _go_back(self, key: Key, count: int) -> None:
        """Let the next page begin with this key. ``count`` results have not been handed out.
        Each listing that fills ``expiries`` defines this."""
        raise NotImplementedError


def next_expiry_ms(record: bytes, wall_ms: int) -> int:
    """When the first of the values that a record has at ``wall_ms`` expires; 0 for never."""
    if not record:
        return 0
    _, heads = records.version_heads(record)
    return min([it for _, _, flags, it, _ in heads if not flags and it > wall_ms], default=0)
