"""The iterators that ``keys``, ``items`` and ``query`` return.

A generator is always true, so ``if tokens.query("secret", guess)`` would admit any guess. These
iterators behave like generators in all but that test.

Rules:
    - A blocking listing is true if it has, or had, a result. The test reads ahead, and takes
      nothing away.
    - An asyncio listing cannot wait in a test. It warns, and stays true, because programs such as
      ``if found := bucket.keys(): async for ...`` are right.
    - Both pass for generators with ``isinstance``. FastAPI, for one, encodes only those as lists.
"""

from __future__ import annotations

import warnings
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator, Iterator
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from dynamokv.api.listings.listing import Paged
    from dynamokv.api.plumbing.calls import Call
    from dynamokv.api.plumbing.handles import BaseStore
    from dynamokv.api.plumbing.sessions.access import Access

T = TypeVar("T")
P = TypeVar("P", bound="Paged")


def paged(store: BaseStore, found: P, page: Callable[[P, Access], Call[list[T]]]) -> Iterator[T]:
    """An iterator over a listing of a blocking store. ``found`` keeps the position of the listing,
    and ``page`` makes the call that fetches its next page."""

    def pages() -> Generator[list[T], None, None]:
        while not found.over:
            yield store._run(page(found, store._session))

    return PagedIterator(pages())


def paged_async(
    store: BaseStore, found: P, page: Callable[[P, Access], Call[list[T]]]
) -> AsyncIterator[T]:
    """``paged`` for a store of the asyncio API."""

    async def pages() -> AsyncGenerator[list[T], None]:
        while not found.over:
            yield await store._run(page(found, store._session))

    return AsyncPagedIterator(pages())


class PagedIterator(Generator[T, None, None]):
    """The results in ``pages``, one by one. A page may be empty."""

    def __init__(self, pages: Generator[list[T], None, None]) -> None:
        self.pages = pages
        self._left: list[T] = []  # of the present page, in reverse
        self._has_results = False

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return GeneratorType

    def __getattr__(self, name: str) -> Any:
        """``inspect`` asks a generator for ``gi_code``, ``gi_running`` and the like."""
        if not name.startswith("gi_"):
            raise AttributeError(name)
        return getattr(self.pages, name)

    def __bool__(self) -> bool:
        return self._has_results or self._turn_page()

    def __next__(self) -> T:
        if self._left or self._turn_page():
            return self._left.pop()
        raise StopIteration

    def send(self, value: None, /) -> T:
        """As for a generator."""
        return next(self)

    def throw(self, *error: Any) -> T:
        """As for a generator. ``close`` comes here too."""
        self._left = []
        self.pages.throw(*error)
        raise AssertionError("pages catch no exception")

    def _turn_page(self) -> bool:
        for page in self.pages:
            if page:
                self._left = page[::-1]
                self._has_results = True
                return True
        return False


class AsyncPagedIterator(AsyncGenerator[T, None]):
    """The results in ``pages``, one by one. A page may be empty."""

    def __init__(self, pages: AsyncGenerator[list[T], None]) -> None:
        self.pages = pages
        self._left: list[T] = []

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return AsyncGeneratorType

    def __bool__(self) -> bool:
        warnings.warn(
            "with asyncio, the result of query(), keys() or items() is true even if it is empty: "
            "test `await anext(results, None)`, or a list of the results",
            stacklevel=2,
        )
        return True

    async def __anext__(self) -> T:
        while not self._left:
            self._left = (await anext(self.pages))[::-1]
        return self._left.pop()

    async def asend(self, value: None, /) -> T:
        """As for a generator."""
        return await anext(self)

    async def athrow(self, *error: Any) -> T:
        """As for a generator."""
        self._left = []
        await self.pages.athrow(*error)
        raise StopAsyncIteration  # pages catch no exception, so they had ended before

    async def aclose(self) -> None:
        """As for a generator."""
        self._left = []
        await self.pages.aclose()
