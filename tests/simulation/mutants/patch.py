"""A mutant: a safeguard that is taken out of the product for a while.

Rules:
    - A mutant is the smallest change of text that a programmer could have made by mistake.
    - The text to replace occurs exactly once in its function. So a mutant whose target was renamed
      or rewritten fails, and never silently does nothing.
    - Targets and tests are named, not imported, so one stale mutant does not stop the others.
    - The function's code object is replaced, so every reference to the function runs the mutant.
"""

from __future__ import annotations
import __future__

import ast
import inspect
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pkgutil import resolve_name
from types import CodeType, FunctionType


def _inner_code(code: CodeType) -> list[CodeType]:
    return [part for part in code.co_consts if isinstance(part, CodeType)]


class Misfit(Exception):
    """A mutant does not fit the product as it is now."""


@dataclass(frozen=True, slots=True)
class Edit:
    """``before`` becomes ``after`` in the function or property ``module:Class.name``."""

    target: str
    before: str
    after: str

    def function(self) -> FunctionType:
        """What is to be changed."""
        try:
            found = resolve_name(self.target)
        except (ImportError, AttributeError) as error:
            raise Misfit(f"{self.target} is gone: {error}") from error
        found = getattr(found, "fget", found)
        found = getattr(found, "__func__", found)
        found = getattr(found, "__wrapped__", found)
        if not isinstance(found, FunctionType):
            raise Misfit(f"{self.target!r} is not a function")
        return found

    def code(self) -> CodeType:
        """The changed code.

        Raises:
            Misfit: the text is not there exactly once, or what comes of it is no such function.
        """
        function = self.function()
        lines, first_line = inspect.getsourcelines(function)
        source = textwrap.dedent("".join(lines))
        count = source.count(self.before)
        if count != 1:
            raise Misfit(f"{function.__qualname__} has {self.before!r} {count} times")
        changed = source.replace(self.before, self.after)
        try:
            tree = ast.parse(changed)
        except SyntaxError as error:
            raise Misfit(f"{function.__qualname__}: {error}") from error
        if ast.dump(tree) == ast.dump(ast.parse(source)):
            raise Misfit(f"{function.__qualname__} is the same with {self.after!r}")
        # Tracebacks of a mutant name the lines of the file.
        ast.increment_lineno(tree, first_line - 1)
        flags = __future__.annotations.compiler_flag
        module = compile(tree, function.__code__.co_filename, "exec", flags, dont_inherit=True)
        found = _inner_code(module)
        if function.__type_params__:  # they have a scope of their own, around the function
            found = [code for scope in found for code in _inner_code(scope)]
        named = [code for code in found if code.co_name == function.__name__]
        if len(named) != 1 or named[0].co_freevars != function.__code__.co_freevars:
            raise Misfit(f"{function.__qualname__} does not stand alone")
        return named[0]

    @contextmanager
    def applied(self) -> Iterator[None]:
        """For a while the function is the changed one."""
        function, changed = self.function(), self.code()
        original = function.__code__
        function.__code__ = changed
        # What it answered before it was changed is not what it would answer now, and vice versa.
        forget = getattr(resolve_name(self.target), "cache_clear", lambda: None)
        forget()
        try:
            yield
        finally:
            function.__code__ = original
            forget()


@dataclass(frozen=True, slots=True)
class Mutant:
    """One safeguard less.

    Attributes:
        name: what the mutant does.
        found_by: a kind of simulation, or a test as pytest names it in ``tests/``.
    """

    name: str
    edit: Edit
    found_by: str
