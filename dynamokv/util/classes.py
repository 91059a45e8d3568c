"""Fast definition of named tuple classes, to keep ``import dynamokv`` quick.

``typing.NamedTuple`` compiles a constructor for each class, and the text of each annotation. Here
all classes share this code. ``python -m benchmarks stdlib`` measures the gain.

Rules:
    - Type checkers and users of the classes see no difference.
    - A module that defines named tuples postpones its annotations (``from __future__``). Otherwise,
      the fields are not known yet when the class is created.
    - An unknown version of Python gets ``typing.NamedTuple``.
"""

from __future__ import annotations

from collections.abc import Callable
from types import MethodType
from typing import TYPE_CHECKING

from dynamokv.version import IS_KNOWN_PYTHON

if TYPE_CHECKING or not IS_KNOWN_PYTHON:
    from typing import NamedTuple as NamedTuple
else:
    from collections import namedtuple
    from functools import cache
    from types import FunctionType

    @cache
    def _pattern(size):
        """A ``namedtuple`` class with this number of fields, whose code the others reuse."""
        return namedtuple("Pattern", [f"f{at}" for at in range(size)])

    class _Fields(tuple):
        """The methods that do not depend on the fields."""

        __slots__ = ()

        @classmethod
        def _make(cls, values):
            made = tuple.__new__(cls, values)
            if len(made) != len(cls._fields):
                raise TypeError(f"Expected {len(cls._fields)} arguments, got {len(made)}")
            return made

        def _replace(self, /, **changes):
            made = tuple.__new__(type(self), map(changes.pop, self._fields, self))
            if changes:
                raise TypeError(f"Got unexpected field names: {list(changes)!r}")
            return made

        __replace__ = _replace  # for ``copy.replace``

        def _asdict(self):
            return dict(zip(self._fields, self, strict=True))

        def __repr__(self):
            shown = ", ".join(map("{}={!r}".format, self._fields, self))
            return f"{type(self).__name__}({shown})"

        def __getnewargs__(self):
            return tuple(self)

    class _Maker(type):
        """The metaclass of ``NamedTuple``. It turns a subclass into a tuple class, by reusing the
        code of the ``_pattern`` class with the same number of fields. The new class gets the
        pattern's field getters, and a copy of its constructor with renamed arguments."""

        def __new__(cls, name, bases, namespace):
            assert "__annotate_func__" not in namespace, "see the rules of this file"
            names = tuple(namespace.get("__annotations__", ()))
            defaults = {field: namespace.pop(field) for field in names if field in namespace}
            assert tuple(defaults) == names[len(names) - len(defaults) :], "a gap in the defaults"
            pattern = _pattern(len(names))
            make = pattern.__new__
            code = make.__code__.replace(
                co_name="__new__",
                co_qualname=f"{namespace['__qualname__']}.__new__",
                co_varnames=("_cls", *names),
            )
            ours = {
                **dict(zip(names, map(vars(pattern).get, pattern._fields), strict=True)),
                "__slots__": (),
                "__match_args__": names,
                "__new__": FunctionType(code, make.__globals__, None, tuple(defaults.values())),
                "_fields": names,
                "_field_defaults": defaults,
            }
            return type(name, (_Fields,), ours | namespace)

    NamedTuple = type.__new__(_Maker, "NamedTuple", (), {})

if TYPE_CHECKING:
    AnyNamedTuple = NamedTuple
else:
    AnyNamedTuple = tuple  # ``typing.NamedTuple`` is a function, which no union accepts


def constructor[**P, T](cls: Callable[P, T]) -> Callable[P, T]:
    """A function that builds this named tuple, with the same checks as a call of the class, in
    about half the time. Calling a class is slower because it leaves the interpreter's loop, and
    packs the keywords into a dict. Use this function for the messages and effects that every get
    and put creates."""
    return MethodType(cls.__new__, cls)
