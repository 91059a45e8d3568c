"""The base classes of listings, whose results come in pages.

A caller may take minutes for one page, and a key on that page may expire meanwhile. So an
``ExpiringPages`` notes when each result expires. If the caller reaches a result that has expired,
the listing goes back to that key, and reads on from there.

Rules:
    - An expired result is read again, and not just dropped. There are three reasons. Its key may
      have been renewed. If it is a set, only some of its elements may have expired. And a range
      with a ``limit`` has to return another result in its place.
    - The first result after going back is handed out unchecked, because it has just been read. The
      ring's clock decides when an atomic key expires. So without this rule, a process whose clock
      is ahead would read the same key again and again.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from typing import Any

from dynamokv.api.batches.batches import ValueOf
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.records import record as records


class Paged:
    """One listing, as the iterators of ``iterators.py`` see it.

    Attributes:
        over: there are no more pages.
    """

    over = False

    def unexpired[T](self, page: list[T]) -> Iterable[T]:
        """The results of the last page that the caller may get: here, all of them."""
        return page


class ExpiringPages(Paged, ABC):
    """A listing that hands out no result after the time that ``expiries`` has for it.

    Attributes:
        expiries: for the keys of the last page, the wall-clock time in milliseconds at which their
            results change. A result that never changes has 0, or is left out. The call that reads a
            page fills this dict.
    """

    def __init__(self, scope: Scope) -> None:
        self.over = False
        self.expiries: dict[Key, int] = {}
        self._scope = scope
        self._went_back = False

    def unexpired[T](self, page: list[T]) -> Iterable[T]:
        """The results of the last page, up to the first that has expired when it is reached."""
        if not page:
            return page
        trusts_first = self._went_back
        self._went_back = False
        return self._checked(page, trusts_first) if any(self.expiries.values()) else page

    def noting_expiries(self, value_of: ValueOf = calls.value_of) -> ValueOf:
        """Wrap ``value_of``, the function that decodes each record of a batch read, so that it also
        fills ``expiries``. Call this for each new page."""
        expiries = self.expiries = {}
        wall_ms = self._scope.clock.wall_ms()

        def noting(scope: Scope, record: bytes, default: Any, seal: bytes, key: Key) -> Any:
            # ``lasting_value`` is None unless the record has one version, which never expires.
            if record and records.lasting_value(record) is None:
                expiries[key] = next_expiry_ms(record, wall_ms)
            return value_of(scope, record, default, seal, key)

        return noting

    def _checked[T](self, page: list[T], trusts_first: bool) -> Iterator[T]:
        wall_ms = self._scope.clock.wall_ms
        for at, result in enumerate(page):
            key = self._key_of(result)
            is_trusted = trusts_first and at == 0
            if not is_trusted and 0 < self.expiries.get(key, 0) <= wall_ms():
                self._go_back(key, len(page) - at)
                self._went_back = True
                self.over = False
                return
            yield result

    def _key_of(self, result: Any) -> Key:
        """The key of a result, which is a key, or a pair of a key and its value."""
        key: Key = result[0] if type(result) is tuple else result
        return key

    @abstractmethod
    def _go_back(self, key: Key, count: int) -> None:
        """Let the next page begin with this key. ``count`` results have not been handed out."""


def next_expiry_ms(record: bytes, wall_ms: int) -> int:
    """The earliest expiry after ``wall_ms`` among the values of a stored record; 0 if there is
    none."""
    if not record:
        return 0
    _, heads = records.version_heads(record)
    # A version with any flag is a tombstone, and has no value.
    expiries = [expires_ms for _, _, flags, expires_ms, _ in heads if not flags]
    return min([it for it in expiries if it > wall_ms], default=0)
