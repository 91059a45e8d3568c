"""The parameters of a cached function, and the ways to spell a call of it.

``f(1)``, ``f(1, 2)`` and ``f(x=1)`` are three *spellings* of one call of ``f(x, y=2)``. A decorator
that takes ``*args`` sees the spelling, and may add, drop or reorder arguments. Under such a
decorator the signature is only a guess, and each spelling may have a different result.
"""

from __future__ import annotations

import inspect
from annotationlib import Format
from collections.abc import Callable, Iterable, Iterator
from inspect import Parameter
from itertools import combinations
from types import FunctionType
from typing import Any

from dynamokv.api.cached.definitions import defaults_of, unmemoized
from dynamokv.api.cached.forms import NoStableForm, canonical
from dynamokv.util.interrupts import raise_interrupt


def signature_of(
    function: Callable[..., object], *, follow_wrapped: bool = True
) -> inspect.Signature:
    """A function's signature, with its annotations as text. Evaluating them could fail, because
    they may use names that are not defined yet, or that are imported only for type checkers."""
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=Format.STRING
    )


class Parameters:
    """The parameters of one function. Raises ``ValueError`` if it has no signature.

    Attributes:
        signature: the function's signature. Where a decorator has its own default for a parameter,
            the signature has that default.
        are_guessed: a decorator takes other parameters than the signature shows.
    """

    def __init__(self, function: Callable[..., object]) -> None:
        shown = _shown_signature(function)
        # ``unmemoized`` looks through ``functools.cache`` and ``lru_cache``.
        own = _own_signature(unmemoized(function))
        self.are_guessed = own is None or _layout(own) != _layout(shown)
        self.signature = shown if own is None or self.are_guessed else own
        self._positional = self._of_kind(Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
        self._keywords = self._of_kind(Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)

    def __str__(self) -> str:
        """The parameters as a lambda would declare them, for the ``key=`` that an error message
        suggests. Defaults are left out, because ``key=`` is called with all of them filled in."""
        parameters = self.signature.parameters.values()
        bare = [it.replace(default=it.empty, annotation=it.empty) for it in parameters]
        return str(inspect.Signature(bare))[1:-1]

    def spelling(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        """How a call that fits the signature is spelled, as text for its cache key. Without
        ``are_guessed``, all spellings have the same result, so the text is empty. It is also empty
        for the shortest spelling, which passes no default, and no keyword where a position would
        do."""
        if not self.are_guessed:
            return ""
        by_position = dict(zip(self._positional, args, strict=False))
        by_keyword = {name: kwargs[name] for name in kwargs.keys() & self._keywords}
        # A keyword is needless if it names the parameter that one more position would fill.
        next_positional = next(iter(self._positional[len(by_position) :]), None)
        has_needless_keyword = next_positional in by_keyword
        is_shortest = not has_needless_keyword and not any(
            _is_default(self.signature.parameters[name], value)
            for name, value in (by_position | by_keyword).items()
        )
        return "" if is_shortest else _spelling(len(by_position), by_keyword)

    def spellings(self) -> Iterator[str]:
        """Yield every text that ``spelling`` can return, except for the empty text."""
        parameters = self.signature.parameters
        # For each number of positional arguments, the remaining required parameters must be
        # keywords, and any subset of the remaining optional ones may be.
        for count in range(len(self._positional) + 1) if self.are_guessed else ():
            left = set(self._keywords).difference(self._positional[:count])
            required = {name for name in left if parameters[name].default is Parameter.empty}
            for size in range(len(left - required) + 1):
                for optional in combinations(left - required, size):
                    yield _spelling(count, required.union(optional))

    def _of_kind(self, *kinds: object) -> list[str]:
        return [name for name, it in self.signature.parameters.items() if it.kind in kinds]


def _spelling(positions: int, keywords: Iterable[str]) -> str:
    return ascii((positions, sorted(keywords)))


def _is_default(parameter: Parameter, value: object) -> bool:
    default = parameter.default
    if default is parameter.empty:
        return False
    try:
        # ``canonical`` is the text that stands for a value in a cache key. ``whole=False`` leaves
        # out the values of cached properties.
        return value is default or canonical(value, whole=False) == canonical(default, whole=False)
    except NoStableForm:
        return False


def _shown_signature(function: Callable[..., object]) -> inspect.Signature:
    """The signature under all decorators. If a decorator has its own default for an optional
    parameter, that default replaces the function's."""
    signature = signature_of(function)
    parameters = dict(signature.parameters)
    optional = {name for name, it in parameters.items() if it.default is not it.empty}
    while inspect.isfunction(function) and hasattr(function, "__wrapped__"):
        for name, default in defaults_of(function).items():
            if name in optional:
                optional.remove(name)
                parameters[name] = parameters[name].replace(default=default)
        function = function.__wrapped__
    return signature.replace(parameters=list(parameters.values()))


def _own_signature(function: Callable[..., object]) -> inspect.Signature | None:
    """The signature of the outermost decorator. The result is None if the decorator is a proxy or
    sets ``__signature__``, because the signature that it shows may then be wrong."""
    is_proxy = isinstance(function, FunctionType) and type(function) is not FunctionType
    if is_proxy or (hasattr(function, "__signature__") and not isinstance(function, type)):
        return None
    try:
        return signature_of(function, follow_wrapped=False)
    except ValueError as error:  # a decorator that is written in C
        # Raises only if the error is an interrupt, or wraps one.
        raise_interrupt(error)
        return None


def _layout(signature: inspect.Signature) -> list[tuple[str, object]]:
    return [(name, it.kind) for name, it in signature.parameters.items()]
