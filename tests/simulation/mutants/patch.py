"""A mutant: a safeguard that is taken out of the product while a campaign runs.

Rules:
    - A mutant is the smallest change of text that a programmer could have made by mistake.
    - The text to replace occurs exactly once in its function. So a mutant whose target was renamed
      or rewritten fails, and never silently does nothing.
    - The function's code object is replaced, so every reference to the function runs the mutant.
    - If no campaign can detect a mutant, because too many rare events must coincide, a test of the
      rule detects it instead (``shown_by``).
"""

from __future__ import annotations
import __future__

import ast
import inspect
import textwrap
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from types import CodeType, FunctionType
from typing import Any, TypeAlias

import pytest

Trial: TypeAlias = Callable[[int], tuple[str, list[str]]]


class Misfit(Exception):
    """A mutant does not fit the product as it is now."""


@dataclass(frozen=True, slots=True)
class Edit:
    """``before`` becomes ``after`` in the source of one function or property."""

    target: Callable[..., Any] | property
    before: str
    after: str

    def function(self) -> FunctionType:
        """What is to be changed."""
        found: object = self.target.fget if isinstance(self.target, property) else self.target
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
        found = [part for part in module.co_consts if isinstance(part, CodeType)]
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
        forget: Callable[[], object] = getattr(self.target, "cache_clear", lambda: None)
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
        rule: what the safeguard keeps true.
        trial: given a seed, what takes the place of a campaign, for what no history shows; it
            returns its figures, and what is wrong.
    """

    name: str
    rule: str
    edits: tuple[Edit, ...]
    trial: Trial | None = None

    @contextmanager
    def applied(self) -> Iterator[None]:
        """For a while the product is without it. Raises ``Misfit``."""
        changed = [edit.function() for edit in self.edits]
        if len(set(changed)) < len(changed):
            raise Misfit("of two edits of one function, only the last would take effect")
        with ExitStack() as stack:
            for edit in self.edits:
                stack.enter_context(edit.applied())
            yield


def shown_by(test: Callable[..., None], *arguments: Any) -> Callable[[int], tuple[str, list[str]]]:
    """A trial for ``Mutant``: the test, which is the same whatever the seed."""

    def once(_seed: int) -> tuple[str, list[str]]:
        try:
            test(*arguments)
        except (Exception, pytest.fail.Exception) as error:  # it may fail before an assertion
            return test.__name__, [f"{test.__name__}: {error!r}"]
        return test.__name__, []

    return once
