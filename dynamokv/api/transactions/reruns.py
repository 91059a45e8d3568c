"""Gives each attempt of a transaction the iterators and files that the first one had.

In ``kv.transact(load, rows)``, a second attempt would find the iterator ``rows`` used up, and
commit half of the work. Other code may share such a *source*, whose state does not say who has used
it. So the function gets a proxy, the *stand-in*, and only the calls of that are undone.

Each source has one ``_Lender``, which makes its stand-ins, sees their calls, and rewinds it:

    class           source                          before the next attempt
    ``_Replay``     an iterator that is passed      the items that it has given are queued again
    ``_LentFile``   a readable file                 seeks back; a pipe is treated as an iterator
    ``_Generator``  a generator in the closure      nothing, but it raises if that has ended

Rules:
    - An iterator that is passed as an argument is replayed. One in the closure is not: the function
      may use it to count its attempts.
    - A file is rewound only if nobody else has moved it since the function's first call. Its other
      readers would get their lines twice.
    - What cannot be undone ends the transaction.
    - ``self``, attributes and items are not searched for sources. A wrong guess about them would
      refuse safe functions, and only when there is a conflict.
"""

from __future__ import annotations

import re
from asyncio import sleep
from collections import deque
from collections.abc import AsyncIterator, Callable, Hashable, Iterator
from contextlib import contextmanager, suppress
from dis import get_instructions
from functools import cached_property, lru_cache, partial
from inspect import iscoroutine
from io import IOBase, TextIOWrapper
from types import (
    AsyncGeneratorType,
    BuiltinMethodType,
    CellType,
    FunctionType,
    GeneratorType,
    MethodType,
    MethodWrapperType,
)
from typing import Any, Final, cast

from dynamokv.api.listings.iterators import AsyncPagedIterator, PagedIterator
from dynamokv.errors import UsageError
from dynamokv.util.logs import get_logger

_GENERATORS: Final = (GeneratorType, AsyncGeneratorType, PagedIterator, AsyncPagedIterator)
_METHODS: Final = (MethodType, BuiltinMethodType, MethodWrapperType, FunctionType, partial)

_PASSED_ON: Final = re.compile("__(len|bool|eq|hash|repr|str|setattr|setitem)__")
_INTERCEPTED: Final = re.compile("__(a?(iter|next|enter|exit)|getitem|contains|call|await)__")
"""The special methods of a stand-in. The first go straight to its target, and the second through
its ``_Lender``."""

_HARMLESS: Final = re.compile("tell|write|flush|getvalue|a?send|isatty|.*able$|__a?enter")
"""The methods that take nothing from a source."""


class Rerunnable:
    """A function with its arguments.

    Attributes:
        fn, arguments: what each attempt calls.
    """

    def __init__(self, fn: Callable[..., Any], arguments: tuple[Any, ...]) -> None:
        self._sources: dict[int, _Lender] = {}
        self._stand_ins_made = 0
        self.fn = self._with_stand_ins(fn)
        self.arguments = [*map(self._with_stand_ins, arguments)]

    def restore(self) -> None:
        """Prepare the next attempt. Raises ``UsageError`` if a source is used up."""
        for source in self._sources.values():
            source._rewind()

    def warn_of_dropped_items(self) -> None:
        """Call this after an attempt. An iterator cannot take back the items that only an earlier
        attempt has used. That is harmless in a search, so it does not end the transaction."""
        for source in self._sources.values():
            if count := sum(error is None for _, error in source._again):
                get_logger("dynamokv.transactions").warning(
                    "after a conflict, a transaction has used %d fewer items of an iterator than "
                    "before, and they are gone from it: if you need them, pass a list",
                    count,
                )

    def _with_stand_ins(self, thing: Any) -> Any:
        """The function or an argument, with stand-ins for the sources that it is or holds. If there
        are none, it is the same object."""
        kind = type(thing)
        made_before = self._stand_ins_made
        if kind in (str, bytes) or hasattr(kind, "__neg__"):
            return thing  # a scalar; or a proxy or mock, whose class has all special methods
        kept = thing
        if kind is FunctionType:
            kept = self._copy(thing)
        elif kind is MethodType:
            kept = MethodType(self._with_stand_ins(thing.__func__), thing.__self__)
        elif kind is partial:
            keywords = {name: self._with_stand_ins(it) for name, it in thing.keywords.items()}
            kept = partial(
                self._with_stand_ins(thing.func), *map(self._with_stand_ins, thing.args), **keywords
            )
        elif (file := _file_in(thing)) is not None:
            if _ask(file, "readable"):
                kept = self._lend(thing, file, _LentFile)
        elif issubclass(kind, (Iterator, AsyncIterator)) and not _is_idle_cursor(thing):
            kept = self._lend(thing, thing, _Replay)
        return kept if self._stand_ins_made > made_before else thing

    def _copy(self, fn: Any) -> Any:
        """A copy of the function, with stand-ins in its closure and defaults. The original's cells
        are not changed, because other code shares them."""
        cells = [*(fn.__closure__ or ())]
        wrapped = getattr(fn, "__wrapped__", None)
        for at, cell in enumerate(cells):
            with suppress(ValueError):  # the cell is empty
                value = cell.cell_contents
                # A decorator's closure holds the function that it wraps, which is searched too.
                kept = self._with_stand_ins(value) if value is wrapped else self._captured(value)
                if kept is not value and not _assigns(fn, fn.__code__.co_freevars[at]):
                    cells[at] = CellType(kept)
        defaults = (*map(self._captured, fn.__defaults__ or ()),)
        keywords = {name: self._captured(it) for name, it in (fn.__kwdefaults__ or {}).items()}
        copy = FunctionType(fn.__code__, fn.__globals__, fn.__name__, defaults, (*cells,))
        copy.__kwdefaults__ = keywords
        copy.__dict__ = fn.__dict__
        return copy

    def _captured(self, thing: Any) -> Any:
        """A variable of the closure, or a default: its stand-in if it is a running generator or a
        read-only file."""
        kind = type(thing)
        if kind in _GENERATORS and not _has_ended(thing):
            return self._lend(thing, thing, _Generator)
        if issubclass(kind, IOBase) and _ask(thing, "seekable") and not _ask(thing, "writable"):
            return self._lend(thing, thing, _LentFile)
        return thing

    def _lend(self, thing: Any, origin: Any, kind: type[_Lender]) -> Any:
        """A stand-in for ``thing``, which reads from the source ``origin``."""
        self._stand_ins_made += 1
        return self._sources.setdefault(id(origin), kind(origin)).lend(thing)


def _assigns(fn: FunctionType, name: str) -> bool:
    """Whether a function assigns this variable of its closure, which must then stay shared."""
    return any(it.opname == "STORE_DEREF" and it.argval == name for it in get_instructions(fn))


def _is_idle_cursor(thing: Any) -> bool:
    """Whether it is a database's cursor without a result: an iterator, but no source yet."""
    return hasattr(thing, "execute") and not getattr(thing, "description", True)


def _has_ended(thing: Any) -> bool:
    """Whether a generator has ended. A listing of dynamokv has its generator in ``pages``."""
    generator = getattr(thing, "pages", thing)
    return not getattr(generator, "gi_frame", getattr(generator, "ag_frame", None))


def _file_in(thing: Any) -> Any:
    """The file that it is, or that it wraps as uploads and named temporary files do; or None."""
    if issubclass(kind := type(thing), IOBase):
        return thing
    if hasattr(kind, "read") or hasattr(kind, "__getattr__"):
        with suppress(Exception):  # it wraps nothing, or its __dict__ is a property
            file = _file_in(vars(thing)["file" if "file" in vars(thing) else "stream"])
            return file if _ask(file, "seekable") else None
    return None


def _ask(file: Any, method: str) -> Any:
    """None if the file is closed, or cannot say."""
    try:
        return getattr(file, method)()
    except (OSError, ValueError):
        return None


@lru_cache
def _stand_in_class(kind: Any) -> type:
    """The class of the stand-ins for objects of this class. Each has one attribute, ``lent``: its
    target, and the ``_Lender`` that calls the methods of that."""

    def get(self: object, name: str) -> Any:
        target, source = object.__getattribute__(self, "lent")
        value = getattr(target, name)
        if not issubclass(type(value), _METHODS) or _PASSED_ON.match(name):
            return source.lend_part(value)
        return partial(source.call, target, name)

    def special(name: str) -> Callable[..., Any]:
        return lambda self, *arguments, **keywords: get(self, name)(*arguments, **keywords)

    names = [it for it in dir(kind) if _PASSED_ON.match(it) or _INTERCEPTED.match(it)]
    methods = {name: special(name) for name in names if getattr(kind, name)}
    stand_in = type(kind.__name__, (), {**methods, "__getattribute__": get, "__getattr__": get})
    return IOBase.register(stand_in) if issubclass(kind, IOBase) else stand_in


class _Lender:
    """An iterator or a file, and the names of the methods that this attempt has called."""

    def __init__(self, origin: Any) -> None:
        self._origin = origin
        self._lent: dict[int, Any] = {}  # the stand-ins, by the id of their targets
        self._calls: dict[str, None] = {}
        self._again: deque[tuple[Any, Exception | None]] = deque()  # what is yet to be replayed

    def lend(self, target: Any) -> Any:
        """The stand-in for it, or for another object by which it can be read."""
        stand_in = _stand_in_class(cast(Hashable, type(target)))()
        object.__setattr__(stand_in, "lent", (target, self))
        return self._lent.setdefault(id(target), stand_in)

    def lend_part(self, value: Any) -> Any:
        """An attribute or a result of the source, as the function gets it: a stand-in if it is a
        file, such as the stream of an upload, or was lent before. Otherwise the value itself."""
        is_part = id(value) in self._lent or _file_in(value) is not None
        return self.lend(value) if is_part else value

    def call(self, target: Any, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        """Call a method for the function."""
        self._calls[name] = None
        return self.lend_part(getattr(target, name)(*arguments, **keywords))

    def _rewind(self) -> None:
        """Prepare the next attempt. This base class can undo nothing. So it raises, unless the
        function has taken nothing, or its first call was a file's ``seek`` or a cursor's
        ``execute``. The next attempt repeats that call, and so begins at the same place."""
        calls = [*self._calls]
        self._calls = {}
        if not all(map(_HARMLESS.match, calls)) and calls[0] not in ("seek", "execute"):
            raise UsageError(
                "the transaction has to run again after a conflict, but its lost attempt has used "
                f"up items of a {type(self._origin).__name__} that cannot begin again, or that "
                "others read too, so nothing was written: read them before transact(), and pass "
                "a list"
            )


class _Generator(_Lender):
    """A generator in the closure. It may be a pool of ids, of which each attempt takes new ones. So
    it counts as used up only once it has ended."""

    def _rewind(self) -> None:
        if _has_ended(self._origin):
            super()._rewind()


class _Replay(_Lender):
    """An iterator, whose items and errors are remembered."""

    def __init__(self, origin: Any) -> None:
        super().__init__(origin)
        self._outcomes: list[tuple[Any, Exception | None]] = []  # all items and errors so far

    def call(self, target: Any, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        """``_Lender.call``. A generator stays open: the next attempt may need more of it."""
        if name in ("__iter__", "__aiter__"):
            return self.lend(target)
        if name in ("close", "aclose") and not hasattr(target, "__enter__"):
            return None if name == "close" else sleep(0)
        if name == "__anext__":
            return self._next_async(target)
        if name != "__next__":
            return super().call(target, name, *arguments, **keywords)
        for item in self._repeated():
            return item
        with self._remembering_errors():
            item = next(target)
        return self._remember(item)

    async def _next_async(self, target: Any) -> Any:
        for item in self._repeated():
            return item
        with self._remembering_errors():
            item = await anext(target)
        return self._remember(item)

    def _remember(self, item: Any) -> Any:
        self._outcomes.append((item, None))
        # An iterator within an item, as a group of ``groupby``, would be empty the next time. It is
        # noted as a call that is not harmless, so that ``_rewind`` raises.
        if any(isinstance(it, Iterator) for it in (item if type(item) is tuple else [item])):
            self._calls["nested"] = None
        return item

    def _repeated(self) -> list[Any]:
        """The next remembered item, if one is left."""
        try:
            item, error = self._again.popleft()
        except IndexError:
            return []
        if error is not None:
            raise error
        return [item]

    @contextmanager
    def _remembering_errors(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._outcomes.append((None, error))
            raise
        except BaseException:
            # A cancellation is thrown into the generator, and ends it. It is noted as a call that
            # is not harmless, so that ``_rewind`` raises.
            self._calls["throw"] = None
            raise

    def _rewind(self) -> None:
        # The function positions the source itself, so its items are read anew, and not replayed.
        if {"seek", "execute"} & self._calls.keys():
            self._outcomes = []
        self._again = deque(self._outcomes)
        _Lender._rewind(self)


class _LentFile(_Replay):
    """A file. A pipe, or a text file in the middle of an iteration, is only an iterator.

    Its position is not asked before the function uses it: ``tell`` is not thread-safe.
    """

    _start = _end = None  # its position before the first call of this attempt, and after the last

    def call(self, target: Any, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        """``_Lender.call``. Text is iterated by ``readline``, since ``next`` disables ``tell``."""
        if not self._can_tell:
            return super().call(target, name, *arguments, **keywords)
        # A named temporary file iterates over its inner file, so that gets the stand-in.
        if name == "__iter__" and type(target).__name__ == "_TemporaryFileWrapper":
            return self.lend(target.file)
        if name == "__next__" and isinstance(target, TextIOWrapper):
            # The next line, or ``StopIteration`` at the end of the file.
            return next(iter(partial(self.call, target, "readline"), ""))
        with self._tracking_position():
            result = _Lender.call(self, target, name, *arguments, **keywords)
        if type(result) is GeneratorType:  # such as the chunks of an upload
            return self.lend(result)
        return self._awaited(result) if iscoroutine(result) else result

    async def _awaited(self, call: Any) -> Any:
        with self._tracking_position():
            return await call

    @cached_property
    def _can_tell(self) -> bool:
        return bool(_ask(self._origin, "seekable")) and _ask(self._origin, "tell") is not None

    @contextmanager
    def _tracking_position(self) -> Iterator[None]:
        if not self._calls:
            self._start = _ask(self._origin, "tell")
        elif _ask(self._origin, "tell") != self._end:  # others have moved it
            self._start = None
        try:
            yield
        finally:
            self._end = _ask(self._origin, "tell")

    def _rewind(self) -> None:
        start = self._start
        end = self._end
        if self._calls and None not in (start, end) and end == _ask(self._origin, "tell"):
            self._calls = {}
            if start != end:
                self._origin.seek(start)
        super()._rewind()
