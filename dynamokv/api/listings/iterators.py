"""The iterators that ``keys``, ``items`` and ``query`` return.

A generator is always true, even if it is empty. So ``if tokens.query("secret", guess)`` would admit
any guess. These iterators behave like generators, except in such a truth test.

Rules:
    - A blocking listing is true if it has, or had, a result. The truth test reads ahead, but
      consumes no result.
    - An asyncio listing cannot await anything in a truth test. So the test raises ``TypeError``.
    - ``isinstance`` takes both for generators. Some libraries need that: FastAPI, for example,
      encodes a generator as a list, but no other iterator.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator, Iterable, Iterator
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from dynamokv.api.listings.paged import Paged
    from dynamokv.api.plumbing.calls import Call
    from dynamokv.api.plumbing.handles import BaseStore
    from dynamokv.api.plumbing.sessions.access import Access


def paged[P: "Paged", T](
    store: BaseStore, found: P, page: Callable[[P, Access], Call[list[T]]]
) -> Iterator[T]:
    """An iterator over a listing of a blocking store. ``found`` keeps the position of the listing,
    and ``page`` makes the call that fetches its next page. ``found.unexpired`` ends a page at the
    first result that has expired when the caller reaches it, and lets the listing resume there."""

    def pages() -> Generator[Iterable[T]]:
        while not found.over:
            yield found.unexpired(store._run(page(found, store._session)))

    return PagedIterator(pages())


def paged_async[P: "Paged", T](
    store: BaseStore, found: P, page: Callable[[P, Access], Call[list[T]]]
) -> AsyncIterator[T]:
    """``paged`` for a store of the asyncio API."""

    async def pages() -> AsyncGenerator[Iterable[T]]:
        while not found.over:
            yield found.unexpired(await store._run(page(found, store._session)))

    return AsyncPagedIterator(pages())


class PagedIterator[T](Generator[T]):
    """The results in ``pages``, one by one. A page without results has to be an empty list."""

    def __init__(self, pages: Generator[Iterable[T]]) -> None:
        self.pages = pages
        self._left: Iterator[T] = iter(())  # of the present page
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
        while True:
            for result in self._left:
                return result
            if not self._turn_page():
                raise StopIteration

    def send(self, value: None, /) -> T:
        """As for a generator."""
        return next(self)

    def throw(self, *error: Any) -> T:
        """As for a generator. ``close`` comes here too."""
        self._left = iter(())
        self.pages.throw(*error)
        raise AssertionError("pages catch no exception")

    def _turn_page(self) -> bool:
        for page in self.pages:
            if page:
                self._left = iter(page)
                self._has_results = True
                return True
        return False


class AsyncPagedIterator[T](AsyncGenerator[T]):
    """The results in ``pages``, one by one. A page without results is an empty list."""

    def __init__(self, pages: AsyncGenerator[Iterable[T]]) -> None:
        self.pages = pages
        self._left: Iterator[T] = iter(())

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return AsyncGeneratorType

    def __bool__(self) -> bool:
        raise TypeError(
            "with asyncio, the result of query(), keys() or items() cannot tell whether it is "
            "empty: test `await anext(results, None) is not None`, or a list of the results"
        )

    async def __anext__(self) -> T:
        while True:
            for result in self._left:
                return result
            self._left = iter(await anext(self.pages))

    async def asend(self, value: None, /) -> T:
        """As for a generator."""
        return await anext(self)

    async def athrow(self, *error: Any) -> T:
        """As for a generator."""
        self._left = iter(())
        await self.pages.athrow(*error)
        raise StopAsyncIteration  # reached only if ``pages`` had ended: it catches no exception

    async def aclose(self) -> None:
        """As for a generator."""
        self._left = iter(())
        await self.pages.aclose()
