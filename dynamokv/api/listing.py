"""Calls that list keys, for both APIs; a test compares their signatures. Stores and buckets have
them.

There is no ``__len__``: no member knows the exact number of keys, and an empty store would be
false.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, TypeVar

from dynamokv.api import pages
from dynamokv.api.calls import Call, Key, Scope
from dynamokv.api.pages import Pages
from dynamokv.api.session import Access

T = TypeVar("T")


class AsyncListing(ABC):
    """The calls for ``async for`` and ``await``."""

    _scope: Scope
    _session: Access

    def keys(self, prefix: Key = "", *, after: Key | None = None) -> AsyncIterator[Key]:
        """All keys that begin with ``prefix``, in pages, at background priority. A key that is
        there from the start to the end is shown once; one that is written or deleted meanwhile may
        be shown.

        The order looks random, but never changes. So ``after``, the last key that was shown,
        continues a listing: later, elsewhere, or after an error.

        Keys are shown as text, and as bytes if they are none, or if ``prefix`` is bytes.

        Raises:
            ReadFailed, Unavailable: not enough replicas of the next page answered.
        """
        return self._paged(Pages(self._scope, prefix, after), Pages.keys)

    def items(
        self, prefix: Key = "", *, after: Key | None = None
    ) -> AsyncIterator[tuple[Key, Any]]:
        """``keys``, each with its value as ``get`` returns it. Raises what ``get`` raises."""
        return self._paged(Pages(self._scope, prefix, after), Pages.items)

    async def buckets(self, *, atomic: bool = False) -> list[Key]:
        """The names of all buckets that have keys. It may read many pages, as ``keys`` does.

        Args:
            atomic: list the names for ``atomic()`` instead of those for ``bucket()``.
        """
        return await self._run(pages.buckets(self._session, self._scope, bool(atomic)))

    async def estimated_count(self) -> int:
        """The number of keys: exact up to some thousands, and beyond that within a few percent."""
        return await self._run(pages.estimated_count(self._session, self._scope))

    def __aiter__(self) -> AsyncIterator[Key]:
        """``keys()``."""
        return self.keys()

    async def _paged(
        self, found: Pages, page: Callable[[Pages, Access], Call[list[T]]]
    ) -> AsyncIterator[T]:
        while not found.over:
            for one in await self._run(page(found, self._session)):
                yield one

    @abstractmethod
    async def _run(self, call: Call[T]) -> T:
        """Run a call to its end."""


class BlockingListing(ABC):
    """The calls, each of which waits for its result."""

    _scope: Scope
    _session: Access

    def keys(self, prefix: Key = "", *, after: Key | None = None) -> Iterator[Key]:
        """All keys that begin with ``prefix``, in pages, at background priority. A key that is
        there from the start to the end is shown once; one that is written or deleted meanwhile may
        be shown.

        The order looks random, but never changes. So ``after``, the last key that was shown,
        continues a listing: later, elsewhere, or after an error.

        Keys are shown as text, and as bytes if they are none, or if ``prefix`` is bytes.

        Raises:
            ReadFailed, Unavailable: not enough replicas of the next page answered.
        """
        return self._paged(Pages(self._scope, prefix, after), Pages.keys)

    def items(self, prefix: Key = "", *, after: Key | None = None) -> Iterator[tuple[Key, Any]]:
        """``keys``, each with its value as ``get`` returns it. Raises what ``get`` raises."""
        return self._paged(Pages(self._scope, prefix, after), Pages.items)

    def buckets(self, *, atomic: bool = False) -> list[Key]:
        """The names of all buckets that have keys. It may read many pages, as ``keys`` does.

        Args:
            atomic: list the names for ``atomic()`` instead of those for ``bucket()``.
        """
        return self._run(pages.buckets(self._session, self._scope, bool(atomic)))

    def estimated_count(self) -> int:
        """The number of keys: exact up to some thousands, and beyond that within a few percent."""
        return self._run(pages.estimated_count(self._session, self._scope))

    def __iter__(self) -> Iterator[Key]:
        """``keys()``."""
        return self.keys()

    def _paged(self, found: Pages, page: Callable[[Pages, Access], Call[list[T]]]) -> Iterator[T]:
        while not found.over:
            yield from self._run(page(found, self._session))

    @abstractmethod
    def _run(self, call: Call[T]) -> T:
        """Run a call to its end."""
