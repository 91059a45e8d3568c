"""The docstrings of fields, for ``help()``.

Editors and the API reference show the string that follows a field, but Python discards it. So it is
read from the source when a class's ``__doc__`` is used, and never at import. An installation
without source files shows only the class's own docstring.
"""

from __future__ import annotations

import ast
import inspect
from functools import cache
from itertools import pairwise


def with_field_docs[T](cls: type[T]) -> type[T]:
    """Make the docstring of a class end with those of its public fields, also inherited ones."""
    cls.__doc__ = _LazyDocstring(cls.__doc__ or "")
    return cls


@cache
def field_docs(cls: type) -> dict[str, str]:
    """The docstring of each public field that this class itself declares."""
    try:
        definition = ast.parse(inspect.getsource(cls)).body[0]
    except OSError, TypeError, SyntaxError:  # no source, or a file that was replaced
        return {}
    found = {}
    for pair in pairwise(ast.iter_child_nodes(definition)):
        match pair:
            case ast.AnnAssign(ast.Name(name)), ast.Expr(ast.Constant(str(text))):
                if not name.startswith("_"):
                    found[name] = inspect.cleandoc(text)
    return found


class _LazyDocstring(str):
    """A descriptor that builds the full docstring when ``__doc__`` is read. It is also a string
    with the class's own docstring, for tools that look into the class's ``__dict__``."""

    def __get__(self, instance: object, owner: type) -> str:
        entries = [
            f"\n    {name}: " + text.replace("\n", "\n        ")
            for cls in owner.__mro__
            if cls.__module__ == owner.__module__
            for name, text in field_docs(cls).items()
        ]
        own = inspect.cleandoc(self)
        return f"{own}\n\nAttributes:" + "\n".join(entries) if entries else own
