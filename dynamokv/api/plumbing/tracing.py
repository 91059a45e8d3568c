"""The one point at which a tracer, such as ``contrib/opentelemetry.py``, attaches.

A class declares with ``@traced`` which of its methods are calls of the application. ``attach``
wraps those methods, and ``detach`` restores the originals. So a local read pays nothing while
tracing is off, and tracing reaches the handles that are open already.

While a call runs, the tracer keeps an object for it in ``traced_call``. Code that waits for another
process, or hides an error from the application, tells that object.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from functools import wraps
from typing import Any, Final, Protocol

from dynamokv.util.classes import NamedTuple

type Function = Callable[..., Any]


class TracedCall(Protocol):
    """The tracer's object for one call. A task that the call starts inherits this object, so
    its methods may be called after the call has ended."""

    def note_wait(self) -> None:
        """The call waits for a reply or for another process: local memory has not answered it."""

    def note_error(self, error: BaseException) -> None:
        """The call has met this error, which the application may never see."""


traced_call: Final[ContextVar[TracedCall | None]] = ContextVar("dynamokv_call", default=None)

is_background: Final = ContextVar("dynamokv_background", default=False)
"""True on an adapter's own threads. Their calls are not the application's, and are not traced."""


class TracedClass(NamedTuple):
    """The traced methods of a class. Names are separated by spaces. A method that only calls one of
    these, as ``kv[key]`` calls ``get``, is left out.

    Attributes:
        reads: the methods that local memory may answer.
        others: those that are in none of the other lists.
        listings: those that return an iterator.
        generators: those that return a call for ``drivers.py`` to run.
        store: the name of the attribute that holds an instance's member, client or bucket. It is
            empty if the instance is itself such a store, and None if the instance has no store.
            Reading the attribute must open nothing.
        cache: set if the class is a cache. Traces then show this name and the instance's
            ``key_prefix`` in place of a bucket's name.
    """

    cls: type
    reads: str = ""
    others: str = ""
    listings: str = ""
    generators: str = ""
    store: str | None = ""
    cache: str = ""

    @property
    def methods(self) -> list[str]:
        """All traced methods."""
        return f"{self.reads} {self.others} {self.listings} {self.generators}".split()


type Tracer = Callable[[TracedClass, str, Function], Function]
"""Takes a class, a method's name and the method, and returns its wrapper."""

declared: Final[list[TracedClass]] = []

untraced: Final[dict[Function, Function]] = {}
"""The original method of each wrapper, by which an adapter tells a wrapper from an override."""

_tracers: Final[list[Tracer]] = []
_replaced: Final[list[tuple[type, str, Function, Function | None]]] = []
"""For each wrapped method: its class, its name, the wrapper, and the original method. The original
is None if the class has only inherited the method."""


def traced[C: type](**fields: Any) -> Callable[[C], C]:
    """A decorator that declares a class, with the other fields of ``TracedClass``."""

    def declare(cls: C) -> C:
        declared.append(owner := TracedClass(cls, **fields))
        for tracer in _tracers:  # an adapter may be imported after tracing has begun
            _wrap(owner, tracer)
        return cls

    return declare


def attach(tracer: Tracer) -> None:
    """Wrap all declared methods, also those of classes that are imported later."""
    _tracers.append(tracer)
    for owner in declared:
        _wrap(owner, tracer)


def detach() -> None:
    """End all tracing."""
    _tracers.clear()
    while _replaced:
        cls, name, wrapper, method = _replaced.pop()
        del untraced[wrapper]
        if vars(cls).get(name) is not wrapper:
            continue  # another tool has wrapped it since, and would lose its own wrapper
        if method is None:
            delattr(cls, name)
        else:
            setattr(cls, name, method)


def _wrap(owner: TracedClass, tracer: Tracer) -> None:
    for name in owner.methods:
        method = getattr(owner.cls, name)
        wrapper = wraps(method)(tracer(owner, name, method))
        untraced[wrapper] = untraced.get(method, method)
        _replaced.append((owner.cls, name, wrapper, vars(owner.cls).get(name)))
        setattr(owner.cls, name, wrapper)
