"""Cache keys: a digest of a function's name and of the canonical forms of its arguments.

A *form* is a text that stands for a value, and is the same in every process. A key is::

    shop.price:<digest of name and arguments><digest of spelling and details>
    └──────────────── the *stem* ───────────┘└──────── usually absent ──────┘

Calls that are probably the same share a stem, and are invalidated together. Their results are still
stored under separate keys if the calls differ in one of these:

    *spelling*  ``f(1)`` or ``f(x=1)``, under a decorator that could tell the two apart
    *details*   the cached properties of arguments; the values that a factory has bound in a class
                or a decorator; defaults that a decorator may bring into effect

A *factory* is a function that makes the class or the decorator. If ``tax(7)`` and ``tax(19)`` each
return a class ``Tax`` that uses their argument, then 7 and 19 are its *bindings*. The bindings keep
the keys of the two classes apart, although both classes have the same name.

Rules:
    - A key is the same in all processes and releases.
    - If a key cannot hold all that tells two functions or two arguments apart, the call is refused,
      and the error names ``name=`` or ``key=``.
    - ``name=`` and ``key=`` are trusted, and not checked.
    - A detail seldom changes the result. So if a key cannot hold one, the call is not refused, but
      runs without the cache.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b
from itertools import islice
from typing import Any, Final

from dynamokv.api.cached import bindings
from dynamokv.api.cached.claims import log
from dynamokv.api.cached.definitions import Classes, Definition, defaults_of, names_in
from dynamokv.api.cached.forms import NoStableForm, canonical, has_cached_properties
from dynamokv.api.cached.parameters import Parameters
from dynamokv.errors import UsageError
from dynamokv.util.interrupts import raise_interrupt

DIGEST_BYTES: Final = 16
"""The digest is a cryptographic one, because the application's users may choose the arguments, and
must not be able to make two keys collide."""

NAME_SHOWN_MAX: Final = 200
"""Each key begins with the function's name, cut to this many characters, so that a person who lists
the keys can recognise them."""

SPELLINGS_MAX: Final = 64
"""``invalidate`` deletes the key of each possible spelling. If a function has more spellings than
this, a listing finds the keys that exist instead."""


class NoKey(Exception):
    """The call must run without the cache."""


class Keys:
    """The keys of one function. Raises ``UsageError`` if the function cannot have any.

    Args:
        namespace: tells the buckets apart.
        key, name: as for ``kv.cached``.

    Attributes:
        prefix: the text with which all keys of the function begin. One or two digests in
            hexadecimal follow it.
    """

    def __init__(
        self,
        function: Callable[..., object],
        namespace: bytes,
        key: Callable[..., object] | None,
        name: str | None,
    ) -> None:
        self._definition: Definition | None = None
        if name is None:
            self._definition = definition = Definition(function, namespace)
            self.name = definition.name
            self._classes = definition.classes
            code = definition.code
        else:
            self.name = name
            self._classes = Classes()
            code = ""
        self.prefix = f"{self.name[:NAME_SHOWN_MAX]}:"
        self._identity = ascii((namespace, self.name)) + code
        self._key = key
        self._has_warned = False
        try:
            self._parameters = Parameters(function)
        except ValueError as error:
            raise_interrupt(error)  # raises only if the error came from a signal handler
            raise UsageError(f"{self.name} has no signature: wrap it in a function") from None
        self._decorators = ""  # the form of the values that its decorators hold
        self._names: set[str] = set()  # the globals and attributes that its code names
        self._defaults: dict[str, object] = {}  # the defaults that count as details
        if self._definition:
            inner = self._definition.inner
            self._decorators = bindings.of_decorators(function, inner)
            self._names = names_in(inner.__code__)
            # A factory may give each nested function other defaults. Usually the defaults are in
            # the stem, among the arguments. But if a decorator takes other parameters than the
            # signature shows (``are_guessed``), it may drop an argument, so that the default
            # applies after all. The defaults then count as details.
            if self._definition.is_nested and self._parameters.are_guessed and key is None:
                self._defaults = defaults_of(inner)

    def of(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        """The key of a call. Raises ``TypeError`` if the arguments do not fit the function, and
        ``NoKey`` if a key cannot hold the details."""
        values, spelling = self._read(args, kwargs)
        stem, has_details = self._stem(values, fits=spelling is not None)
        # The text for the second digest. Without ``key=``, "?" is the spelling of all calls whose
        # arguments do not fit the signature.
        variant = "?" if spelling is None else spelling
        if has_details or spelling is None:
            try:
                variant += self._details(values, fits=spelling is not None)
            except UsageError as error:
                if not self._has_warned:
                    self._has_warned = True
                    log.warning("some calls of %s run without the cache: %s", self.name, error)
                raise NoKey from None
        return stem + _digest(variant) if variant else stem

    def related(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[str, list[str] | None]:
        """The stem of a call, and all longer keys that begin with this stem. In place of the longer
        keys, return None if they cannot be computed, and have to be found by a listing."""
        values, spelling = self._read(args, kwargs)
        stem, has_details = self._stem(values, fits=spelling is not None)
        spellings = list(islice(self._parameters.spellings(), SPELLINGS_MAX + 1))
        if has_details or spelling is None or len(spellings) > SPELLINGS_MAX:
            return stem, None
        return stem, [stem + _digest(it) for it in spellings]

    def _read(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[dict[str, Any], str | None]:
        """The values that identify a call, by name, and the call's spelling. The spelling is None
        if the arguments do not fit the signature, which is allowed if a decorator adds some."""
        try:
            call = self._parameters.signature.bind(*args, **kwargs)
        except TypeError as error:
            raise_interrupt(error)
            if not self._parameters.are_guessed:
                raise TypeError(f"{self.name}(): {error}") from None
        else:
            call.apply_defaults()
            values = call.arguments
            if self._key is not None:
                values = {"": self._key(*call.args, **call.kwargs)}
            return values, self._parameters.spelling(args, kwargs)
        if self._key is None:
            by_position = {f"#{number}": it for number, it in enumerate(args, 1)}
            return by_position | {ascii(name): kwargs[name] for name in sorted(kwargs)}, None
        try:
            return {"": self._key(*args, **kwargs)}, ""
        except TypeError as error:
            raise_interrupt(error)
            raise TypeError(
                f"{self.name}(): {error}. key= gets the arguments of the call, without those that "
                "a decorator below cached() adds"
            ) from error

    def _stem(self, values: dict[str, Any], *, fits: bool) -> tuple[str, bool]:
        """The stem, and whether the call can have details. ``fits`` says whether the arguments fit
        the signature."""
        classes: list[type] = []
        forms = self._forms(values, classes, whole=False)
        if not fits:  # Positions cannot be matched to keywords, so drop the names.
            forms = sorted(form[len(name) :] for name, form in zip(values, forms, strict=True))
        # A nested function that refers to itself may depend on attributes that its factory has set
        # on it. ``state`` is their form.
        state = self._definition.state() if self._definition else ""
        stem = self.prefix + _digest(self._identity + state + ",".join(forms))
        return stem, bool(
            self._decorators
            or self._defaults
            or any(map(has_cached_properties, classes))
            or any(it.form or self._formless_members(it) for _, it in self._bindings(classes))
        )

    def _details(self, values: dict[str, Any], *, fits: bool) -> str:
        """The text that distinguishes a call from other calls with the same stem and spelling.
        Raises ``UsageError`` if a detail has no form."""
        classes: list[type] = []
        details = self._forms(values, classes, whole=True)
        # The stem has these forms already, unless cached properties have added to them, or the
        # stem has dropped their names.
        if fits and details == self._forms(values, [], whole=False):
            details = []
        # The defaults that are not among the arguments, and so not in the stem.
        other_defaults = {
            name: default
            for name, default in self._defaults.items()
            if name not in values or values[name] is not default
        }
        details += self._forms(other_defaults, classes, whole=True)
        for kind, bound in self._bindings(classes):
            if missing := self._formless_members(bound):
                raise UsageError(
                    f"classes called {kind.__qualname__} may differ in {min(missing)!r}, which "
                    "cannot be part of a cache key. Pass cached() a name= that differs whenever "
                    "that does"
                )
            if bound.form:
                details.append(kind.__qualname__ + bound.form)
        return self._decorators + (ascii(details) if details else "")

    def _formless_members(self, bound: bindings.Bindings) -> frozenset[str]:
        """The names of those members of a class that have no form, although the call may use them.
        The set is empty if the function has a ``name=``, which is trusted to identify them."""
        # ``missing`` are the members whose values have no form, and ``used`` the names that occur
        # in the code of the class's methods.
        return bound.missing & (bound.used | self._names) if self._definition else frozenset()

    def _bindings(self, classes: list[type]) -> list[tuple[type, bindings.Bindings]]:
        """What factories have bound in the function's own class, and in these classes."""
        owners = self._definition.owners() if self._definition else []
        return [(it, bindings.of_class(it)) for it in owners + classes]

    def _forms(self, values: dict[str, Any], classes: list[type], *, whole: bool) -> list[str]:
        """``name=form`` for each value. The classes that they name are added to ``classes``. With
        ``whole=True``, the forms include the values of cached properties."""
        forms = []
        for name, value in values.items():
            known = len(classes)
            try:
                form = canonical(value, classes, whole=whole)
                for kind in dict.fromkeys(classes[known:]):
                    # This raises if another class of the same name behaves differently.
                    self._classes.check(kind)
            except NoStableForm as error:
                form = self._default_form(name, value, error)
                forms.append(f"{name}={form}" if form else name)
            else:
                forms.append(f"{name}={form}" if self._key is None else form)
        return forms

    def _default_form(self, name: str, value: object, error: NoStableForm) -> str:
        """What a key holds for an argument that has no form; empty if the function's name implies
        the value. Raises ``UsageError`` unless the argument is a default value that the key can
        identify."""
        if self._key is not None:
            raise UsageError(
                f"the result of key= for {self.name} cannot be a cache key, because {error}: "
                "return text, numbers, or a tuple of them"
            ) from None
        parameter = self._parameters.signature.parameters.get(name)
        cure = (
            "a function that picks what identifies the result, as in "
            f"key=lambda {self._parameters if parameter else '*args, **kwargs'}: ..."
        )
        if parameter is None or value is not parameter.default:
            raise UsageError(
                f"the argument {repr(name) if parameter else name} of {self.name} cannot be part "
                f"of a cache key, because {error}. Pass cached() {cure}"
            ) from None
        form = self._definition.default_form(name, value) if self._definition else ""
        if form is None:
            raise UsageError(
                f"functions called {self.name} may differ in the default of {name!r}, which cannot "
                f"be part of a cache key, because {error}. Pass cached() a name= that differs "
                f"whenever this default does, or {cure}"
            ) from None
        return form


def _digest(text: str) -> str:
    return blake2b(text.encode(), digest_size=DIGEST_BYTES).hexdigest()
