"""Gives each attempt of a transaction the arguments that the first one had.

A function that runs again on a used-up iterator would commit half of its work.

Rules:
    - An iterator is replayed, and a file is rewound.
    - An argument that cannot be restored ends the transaction instead: a container that the lost
      attempt has emptied, or an iterator with other uses, such as a database cursor. So does a
      finished generator in the function's closure, or directly within an argument.
    - A container that has only shrunk gets a warning. It may be a pool of ids.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from io import IOBase
from itertools import islice
from types import AsyncGeneratorType, FunctionType, GeneratorType
from typing import Any, Final, Self

from dynamokv import limits
from dynamokv.errors import UsageError
from dynamokv.util.logs import warn_once

_CONTAINERS: Final = (list, dict, set, deque)
_GENERATORS: Final = (GeneratorType, AsyncGeneratorType)

_CURE: Final = "pass a list, such as list(bucket.keys()), and do not remove its items"


class Rerunnable:
    """A function with its arguments.

    Attributes:
        fn, arguments, keywords: what each attempt calls. Those of a ``partial`` are kept too.
    """

    def __init__(self, fn: Callable[..., Any], arguments: tuple[Any, ...]) -> None:
        self._restorers: list[Callable[[], object]] = []
        self._replays: dict[int, _Replay] = {}
        if type(fn) is partial:
            keywords = zip(fn.keywords, map(self._kept, fn.keywords.values()), strict=True)
            self.fn: Callable[..., Any] = partial(fn.func, *map(self._kept, fn.args))
            self.keywords, fn = dict(keywords), fn.func
        else:
            self.fn, self.keywords = fn, {}
        self.arguments = [*map(self._kept, arguments)]
        if type(fn) is FunctionType:
            for cell in fn.__closure__ or ():
                with suppress(ValueError):  # the variable has no value yet
                    if type(cell.cell_contents) in _GENERATORS:
                        self._watch(cell.cell_contents)

    def restore(self) -> None:
        """Prepare the next attempt. Raises ``UsageError`` if an argument is used up."""
        for restore in self._restorers:
            restore()

    def _kept(self, argument: Any) -> Any:
        """What the function gets for an argument."""
        kind = type(argument)
        if issubclass(kind, IOBase):
            self._keep_position(argument)
        elif not hasattr(kind, "__next__") and not hasattr(kind, "__anext__"):
            if issubclass(kind, _CONTAINERS):
                self._watch(argument)
            for part in _parts_of(argument):
                if type(part) in _GENERATORS:
                    self._watch(part)
        elif _only_iterates(kind):
            replay = (_SyncReplay if hasattr(kind, "__next__") else _AsyncReplay)(argument)
            argument = self._replays.setdefault(id(argument), replay)
            self._restorers.append(argument._rewind)
        else:
            self._restorers.append(partial(_refuse, argument))
        return argument

    def _keep_position(self, file: IOBase) -> None:
        def rewind(position: int) -> None:
            if file.closed:
                _refuse(file)
            file.seek(position)

        try:
            if not file.closed and file.readable():
                self._restorers.append(partial(rewind, file.tell()))
        except OSError:  # a pipe, or a text file in the middle of an iteration
            self._restorers.append(partial(_refuse, file))

    def _watch(self, thing: Any) -> None:
        if before := _items_left(thing):
            self._restorers.append(partial(_compare, thing, before))


def _parts_of(argument: Any) -> Iterable[Any]:
    """Its first items, or its attributes."""
    kind = type(argument)
    if not issubclass(kind, (list, tuple, dict)):
        argument = vars(argument) if kind.__dictoffset__ else ()
    parts = argument.values() if isinstance(argument, dict) else argument
    return [*islice(parts, limits.TRANSACTION_KEYS_MAX)]


def _only_iterates(kind: type) -> bool:
    """Whether another iterator can stand for one of this class."""
    return kind.__module__ in ("builtins", "itertools") or not any(
        callable(getattr(kind, name, None))
        for name in dir(kind)
        if not name.startswith("_") and name not in ("close", "aclose")
    )


def _items_left(thing: Any) -> int:
    """Of a container; for a generator, 1 until it has finished."""
    if type(thing) is GeneratorType:
        return int(thing.gi_frame is not None)
    return int(thing.ag_frame is not None) if type(thing) is AsyncGeneratorType else len(thing)


def _compare(thing: Any, before: int) -> None:
    if not (left := _items_left(thing)):
        _refuse(thing)
    if left < before:
        warn_once(
            "dynamokv.transactions",
            f"a transaction runs again after a conflict, without the items that its lost attempt "
            f"has removed from a {type(thing).__name__}: {_CURE}",
        )


def _refuse(thing: object) -> None:
    raise UsageError(
        f"the transaction has to run again after a conflict, but its lost attempt may have used up "
        f"a {type(thing).__name__}, so nothing was written: {_CURE}"
    )


class _Replay:
    """Stands for an iterator, and remembers its items and its errors."""

    def __init__(self, source: Any) -> None:
        self._source = source
        self._outcomes: list[tuple[Any, BaseException | None]] = []
        self._again: deque[tuple[Any, BaseException | None]] = deque()

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self).get("_source"), name)

    def _rewind(self) -> None:
        self._again = deque(self._outcomes)

    def _repeated(self) -> list[Any]:
        """The next remembered item, if one is left."""
        try:
            item, error = self._again.popleft()
        except IndexError:
            return []
        if error is None:
            return [item]
        if not isinstance(error, Exception):  # a cancellation has ended the source
            _refuse(self._source)
        raise error


class _SyncReplay(_Replay):
    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        for item in self._repeated():
            return item
        try:
            item = next(self._source)
        except BaseException as error:
            self._outcomes += [] if isinstance(error, StopIteration) else [(None, error)]
            raise
        self._outcomes.append((item, None))
        return item

    def close(self) -> None:
        """Leave the source open, because the next attempt may need more of it."""


class _AsyncReplay(_Replay):
    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        for item in self._repeated():
            return item
        try:
            item = await anext(self._source)
        except BaseException as error:
            self._outcomes += [] if isinstance(error, StopAsyncIteration) else [(None, error)]
            raise
        self._outcomes.append((item, None))
        return item

    async def aclose(self) -> None:
        """Leave the source open, because the next attempt may need more of it."""
