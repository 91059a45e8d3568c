"""Refuses a function that may run twice, if it is given something that can be read only once.

``transact`` and ``update`` call their function again after a conflict. In ``kv.transact(load,
rows)``, the second call would find the iterator ``rows`` used up, and commit half of the work.

Rules:
    - An iterator or a readable file among the function's arguments, defaults or closure is refused.
      That happens before the first call, and not only at a retry, because an application's tests
      seldom have conflicts, and would not notice the mistake.
    - If an argument is itself a function, it is searched in the same way. So is the original
      function behind a decorator.
    - Nothing else is searched: no container, attribute, global variable or helper.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import suppress
from functools import partial
from io import IOBase
from types import FunctionType, MethodType
from typing import Any, Final

from dynamokv.errors import UsageError

_FUNCTIONS: Final = (FunctionType, MethodType, partial)


def refuse_single_use(call: str, fn: object, arguments: Iterable[object] = ()) -> None:
    """Raise ``UsageError`` if ``fn(*arguments)`` could use up its input. ``call`` is the name of
    the method that would run it."""
    for place, thing in _passed([fn, *arguments]):
        if _is_single_use(thing):
            raise UsageError(
                f"{call}() runs its function again after a conflict, but {place} is an iterator or "
                f"a readable file ({type(thing).__name__}), which the first run could use up. "
                f"Nothing was written. Read it before {call}(), and give the function a list, "
                "str or bytes"
            )


def _passed(arguments: Iterable[Any]) -> Iterator[tuple[str, object]]:
    """These arguments and the inputs of the functions among them, each with a description."""
    for argument in arguments:
        if type(argument) in _FUNCTIONS:
            yield from _inputs_of(argument)
        else:
            yield "an argument", argument


def _inputs_of(fn: Any) -> Iterator[tuple[str, object]]:
    if type(fn) is MethodType:
        yield from _passed([fn.__func__])
    elif type(fn) is partial:
        yield from _passed([fn.func, *fn.args, *fn.keywords.values()])
    else:
        for default in (*(fn.__defaults__ or ()), *(fn.__kwdefaults__ or {}).values()):
            yield f"a default of {fn.__name__}()", default
        for name, cell in zip(fn.__code__.co_freevars, fn.__closure__ or (), strict=True):
            with suppress(ValueError):  # the variable has no value yet
                yield f"the variable {name!r} of {fn.__name__}()", cell.cell_contents
        if wrapped := getattr(fn, "__wrapped__", None):
            yield from _passed([wrapped])


def _is_single_use(thing: Any) -> bool:
    """Whether an object is an iterator or a readable file. This looks at the object's class where
    it can, because a lazy object would load itself if an attribute were read."""
    kind = type(thing)
    if hasattr(kind, "__neg__"):
        # No iterator can be negated. So this object is a number, a mock, or a proxy like Flask's
        # ``request``. Mocks and proxies define all special methods, and would pass for iterators
        # below.
        return False
    if issubclass(kind, IOBase):
        with suppress(OSError, ValueError):  # it is closed
            return bool(thing.readable())
        return False
    if issubclass(kind, (Iterator, AsyncIterator)):
        return True
    if hasattr(kind, "read") or hasattr(kind, "__getattr__"):
        # Uploads and named temporary files wrap their file.
        with suppress(TypeError):  # it has no attributes of its own
            attributes = vars(thing)
            return _is_single_use(attributes.get("file", attributes.get("stream")))
    return False
