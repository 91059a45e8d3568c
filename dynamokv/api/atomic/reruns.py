"""Gives each attempt of a transaction the arguments that the first one had.

A function that runs again on a used-up iterator would commit half of its work.

Rules:
    - An iterator is replayed, and a file is rewound. Proxies and mocks are passed as they are,
      although their classes have the methods of iterators.
    - An argument that cannot be restored ends the transaction instead: a container that the lost
      attempt has emptied, or an iterator with other uses, such as a database cursor.
    - The variables of the function, and their items and attributes and those of the arguments, are
      only watched, because other code may share them. A finished generator or ``map`` there ends
      the transaction. Only a variable that is a read-only file is rewound too.
    - Anything else that has shrunk gets a warning. It may be a pool of ids, a log or a queue.
"""

from __future__ import annotations

import gc
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache, partial
from io import IOBase
from itertools import chain, compress, islice
from operator import is_, length_hint
from types import AsyncGeneratorType, FunctionType, GeneratorType, MethodType
from typing import Any, Final, Self

from dynamokv import limits
from dynamokv.api.iterators import AsyncPagedIterator, PagedIterator
from dynamokv.errors import UsageError
from dynamokv.util.logs import warn_once

_SCALARS: Final = frozenset({str, bytes, int, float, bool, type(None)})
_CONTAINERS: Final = (list, dict, set, deque)
_GENERATORS: Final = (GeneratorType, AsyncGeneratorType)
_PAGED: Final = (PagedIterator, AsyncPagedIterator)
_OTHER_USES: Final = ("__len__", "__getitem__", "__call__", "__enter__", "__aenter__")

_remembered: Final[Callable[[Callable[[type], bool]], Callable[[type], bool]]] = lru_cache

_WRAPPERS_MAX: Final = 8
"""So many decorators of a function, or wrappers of a file, are looked through."""

_CURE: Final = "pass a list, such as list(bucket.keys()), and do not remove its items"
_FILE_CURE: Final = "read the file before transact(), and pass its content"


class Rerunnable:
    """A function with its arguments.

    Attributes:
        fn, arguments: what each attempt calls.
    """

    def __init__(self, fn: Callable[..., Any], arguments: tuple[Any, ...]) -> None:
        self._restorers: list[Callable[[], object]] = []
        self._replays: dict[int, _Replay] = {}
        self.fn, *self.arguments = map(self._kept, (fn, *arguments))

    def restore(self) -> None:
        """Prepare the next attempt. Raises ``UsageError`` if an argument is used up."""
        for restore in self._restorers:
            restore()

    def _kept(self, argument: Any) -> Any:
        """What stands for the function, or for an argument."""
        kind = type(argument)
        if kind in _SCALARS:
            return argument
        if kind is partial:
            return self._kept_partial(argument)
        if kind is FunctionType or kind is MethodType:
            if kind is MethodType:
                self._watch_parts(argument.__self__, are_private=True)
            for variable in _variables_of(argument):
                self._keep_variable(variable)
        elif (file := _file_in(argument)) is not None:
            self._keep_position(file)
        elif not _is_iterator(kind):
            if issubclass(kind, _CONTAINERS):
                self._watch(argument, must_last=True)
            self._watch_parts(argument)
            if callable(argument):
                self._watch_parts(argument, are_private=True)
        elif _only_iterates(kind):
            replay = (_SyncReplay if hasattr(kind, "__next__") else _AsyncReplay)(argument)
            argument = self._replays.setdefault(id(argument), replay)
            self._restorers.append(argument._rewind)
        else:
            self._restorers.append(partial(_refuse, argument))
        return argument

    def _kept_partial(self, call: partial[Any]) -> partial[Any]:
        given = [call.func, *call.args, *call.keywords.values()]
        kept, named_from = [*map(self._kept, given)], 1 + len(call.args)
        if all(map(is_, given, kept)):
            return call
        keywords = dict(zip(call.keywords, kept[named_from:], strict=True))
        return partial(kept[0], *kept[1:named_from], **keywords)

    def _keep_variable(self, variable: Any) -> None:
        is_file = issubclass(type(variable), IOBase)
        if is_file and _position_of(variable) is not None and not variable.writable():
            self._keep_position(variable)
        else:
            self._watch(variable)
            self._watch_parts(variable)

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

    def _watch_parts(self, whole: Any, *, are_private: bool = False) -> None:
        parts = _parts_of(whole, are_private=are_private)
        for part in compress(parts, map(_can_run_out, map(type, parts))):
            self._watch(part)

    def _watch(self, thing: Any, *, must_last: bool = False) -> None:
        """Note what is left of it. With ``must_last``, no attempt begins once nothing is."""
        kind = type(thing)
        if not _can_run_out(kind):
            return
        if kind in _PAGED:
            self._watch(thing.pages, must_last=must_last)
        elif issubclass(kind, IOBase):
            if (position := _position_of(thing)) is not None:
                self._restorers.append(partial(_compare_position, thing, position, must_last))
        elif issubclass(kind, _CONTAINERS + _GENERATORS) or hasattr(kind, "__length_hint__"):
            if before := _items_left(thing):
                self._restorers.append(partial(_compare, thing, before, must_last))
        else:  # such as a map, which ends with its source. A chain or a cycle need not.
            held = gc.get_referents(thing)
            for source in chain(held, *(it for it in held if type(it) is tuple)):
                if _is_iterator(type(source)):
                    self._watch(source, must_last=kind.__module__ != "itertools")


def _variables_of(function: Any) -> list[Any]:
    """Its ``self``, its closure and its defaults, and those of the functions that it decorates."""
    variables: list[Any] = []
    if type(function) is MethodType:
        variables, function = [function.__self__], function.__func__
    for _ in range(_WRAPPERS_MAX):
        if type(function) is not FunctionType:
            break
        variables += gc.get_referents(*function.__closure__ or ())  # a cell may be empty
        variables += [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
        function = getattr(function, "__wrapped__", None)
    return variables


def _parts_of(whole: Any, *, are_private: bool) -> list[Any]:
    """Its first items, or its public attributes; or else its private ones. Those count only for
    the function's ``self``, because other objects may run generators of their own."""
    kind, parts = type(whole), list[Any]()
    if issubclass(kind, (list, tuple, dict)):
        items: Iterable[Any] = whole.values() if issubclass(kind, dict) else whole
        return [*islice(items, limits.TRANSACTION_KEYS_MAX)]
    if kind.__dictoffset__:
        for name, part in [*islice(_attributes_of(whole).items(), limits.TRANSACTION_KEYS_MAX)]:
            if f"{name}".startswith("_") == are_private:
                parts.append(part)
    elif hasattr(kind, "__slots__"):
        parts += gc.get_referents(whole)[: limits.TRANSACTION_KEYS_MAX]
    return parts


def _attributes_of(thing: Any) -> Any:
    try:
        return vars(thing)
    except Exception:  # the __dict__ of a proxy may be a property, which needs its target
        return {}


def _file_in(thing: Any) -> Any:
    """The file that it is, or that it wraps as uploads and named temporary files do; or None."""
    for _ in range(_WRAPPERS_MAX):
        kind = type(thing)
        if issubclass(kind, IOBase):
            return thing
        if _is_iterator(kind) or not (hasattr(kind, "read") or hasattr(kind, "__getattr__")):
            break
        attributes = _attributes_of(thing)
        thing = attributes.get("file", attributes.get("stream"))
    return None


@_remembered
def _is_iterator(kind: type) -> bool:
    """Proxies and mocks have all special methods, but no real iterator can be negated."""
    iterates = hasattr(kind, "__next__") or hasattr(kind, "__anext__")
    return iterates and not hasattr(kind, "__neg__")


@_remembered
def _can_run_out(kind: type) -> bool:
    """Whether it is a container, a file, a listing, or an iterator that is written in C."""
    is_native = not kind.__dictoffset__ and not hasattr(kind, "__slots__")
    return issubclass(kind, (*_CONTAINERS, *_PAGED, IOBase)) or (is_native and _is_iterator(kind))


def _only_iterates(kind: type) -> bool:
    """Whether another iterator can stand for one of this class."""
    if kind in _PAGED or kind.__module__ in ("builtins", "itertools"):
        return True
    return not any(
        callable(getattr(kind, name, None))
        for name in dir(kind)
        if name in _OTHER_USES or (not name.startswith("_") and name not in ("close", "aclose"))
    )


def _items_left(thing: Any) -> int:
    """Of a container or its iterator; for a generator, 1 until it has finished."""
    if type(thing) is GeneratorType:
        return int(thing.gi_frame is not None)
    if type(thing) is AsyncGeneratorType:
        return int(thing.ag_frame is not None)
    with suppress(OverflowError):  # an endless range
        return length_hint(thing)
    return 1


def _position_of(file: IOBase) -> int | None:
    """None unless the file can be read, and can tell it."""
    with suppress(OSError, ValueError):
        if file.readable() and file.seekable():
            return file.tell()
    return None


def _compare(thing: Any, before: int, must_last: bool) -> None:
    if not (left := _items_left(thing)) and (must_last or type(thing) in _GENERATORS):
        _refuse(thing)
    if left < before:
        _warn(thing)


def _compare_position(file: IOBase, before: int, must_last: bool) -> None:
    if _position_of(file) != before and not file.closed:
        (_refuse if must_last else _warn)(file)


def _warn(thing: object) -> None:
    warn_once(
        "dynamokv.transactions",
        f"a transaction runs again after a conflict, without what its lost attempt may have "
        f"removed from a {type(thing).__name__}: {_cure_for(thing)}",
    )


def _refuse(thing: object) -> None:
    raise UsageError(
        f"the transaction has to run again after a conflict, but its lost attempt may have used up "
        f"a {type(thing).__name__}, so nothing was written: {_cure_for(thing)}"
    )


def _cure_for(thing: object) -> str:
    return _FILE_CURE if isinstance(thing, IOBase) else _CURE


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
