"""Run tests and seeds with every error text of the core reworded: none may steer the protocol.

::

    python -m tests.rewording             # tests/protocol, and 50 seeds of the campaign
    python -m tests.rewording 0 PATH...   # this many seeds, and these arguments of pytest

Modules are changed as they are imported:

- In the core, each text gets signs in place of its vowels. Only the pinned texts of
  ``wire/previous_release.py`` stay.
- Where the core compares with a text, that side keeps the old wording, as if the other side came
  from another release. So even a shared constant does not hide a branch on a text.
- Tests read the old wording, so they can still check that an error names its cause and its cure.
"""

from __future__ import annotations

import ast
import faulthandler
import re
import sys
from importlib.machinery import SourceFileLoader

CORE = re.compile(r"dynamokv\.(causality|merkle|protocol|records|ring|wire\.messages|errors)\b")
SEEDS = 50

_SIGNS, _VOWELS = str.maketrans("aeiou", "~^!|$"), str.maketrans("~^!|$", "aeiou")
_TEXT = re.compile(r"[a-z] | [a-z]|^closing$")
_PLACEHOLDER = re.compile(r"(\{[^{}]*\})")
_SEARCHES = {"count", "endswith", "index", "partition", "split", "startswith"}
_EQUALITIES = ast.Eq, ast.NotEq, ast.In, ast.NotIn

WORDING_ONLY = {"RECOVER_ADVICE"}
"""The search for this only keeps a message from giving the same advice twice."""

NAMES = {"newcomer ", "exchanges of peers"}
"""These name something, as the keys of a ``TABLE`` do. They are no error texts."""


def reworded(text):
    parts = _PLACEHOLDER.split(text)
    parts[::2] = [it.translate(_SIGNS) for it in parts[::2]]
    return "".join(parts)


def restored(value):
    """The value with its texts in the old wording. Without such texts, it is the same object."""
    if isinstance(value, str):
        return value if (old := value.translate(_VOWELS)) == value else old
    if type(value) is dict:
        items = [*value.items()]
        return value if (old := restored(items)) is items else dict(old)
    if isinstance(value, tuple) or type(value) in (list, set):
        old = [*map(restored, value)]
        if any(new is not it for new, it in zip(old, value, strict=True)):
            return tuple(old) if isinstance(value, tuple) else type(value)(old)
    return value


def _restoring(node):
    return ast.copy_location(ast.Call(ast.Name("_restored", ast.Load()), [node], []), node)


def _is_literal(node):
    return isinstance(node, ast.Constant) and isinstance(node.value, str)


def _is_constant(node):
    if getattr(node, "attr", "") == "value":  # of an enum's member
        return _is_constant(node.value)
    name = getattr(node, "id", None) or getattr(node, "attr", "")
    return _is_literal(node) or (name.isupper() and name not in WORDING_ONLY)


def _has_equalities(node):
    return all(isinstance(it, _EQUALITIES) for it in node.ops)


class _InCore(ast.NodeTransformer):
    def visit_Expr(self, node):
        return node if _is_literal(node.value) else self.generic_visit(node)  # a docstring

    def visit_AnnAssign(self, node):
        if getattr(node.target, "id", "") == "TABLE" and isinstance(node.value, ast.Dict):
            node.value.values = [*map(self.visit, node.value.values)]
            return node
        return self.generic_visit(node)

    def visit_Constant(self, node):
        if _is_literal(node) and _TEXT.search(node.value) and node.value not in NAMES:
            node.value = reworded(node.value)
        return node

    def visit_Compare(self, node):
        self.generic_visit(node)
        # A ``use`` of ``eligibility.py`` is a tuple of named conditions, which no process sends.
        if _has_equalities(node) and getattr(node.comparators[0], "id", "") != "use":
            sides = node.left, *node.comparators
            node.left, *node.comparators = [_old(it) if _is_constant(it) else it for it in sides]
        return node

    def visit_Call(self, node):
        self.generic_visit(node)
        if getattr(node.func, "attr", "") in _SEARCHES:
            node.args = [_old(it) if _is_constant(it) else it for it in node.args]
        return node


def _old(node):
    """As ``_restoring``, but only for a text: other constants may be large tables."""
    call = _restoring(node)
    call.func.id = "_restored_text"
    return call


class _InTests(ast.NodeTransformer):
    """Restores what assertions look at, and what is compared with a literal."""

    is_in_assertion = False

    def visit_Assert(self, node):
        self.is_in_assertion = True
        self.generic_visit(node)
        self.is_in_assertion = False
        return node

    def visit_FunctionDef(self, node):
        self.is_in_assertion = node.name in ("count", "logged")  # helpers that search the log
        self.generic_visit(node)
        self.is_in_assertion = False
        return node

    def visit_Compare(self, node):
        self.generic_visit(node)
        sides = node.left, *node.comparators
        if _has_equalities(node) and (self.is_in_assertion or any(map(_is_literal, sides))):
            node.left, *node.comparators = map(_restoring, sides)
        return node

    def visit_Call(self, node):
        self.generic_visit(node)
        if not isinstance(node.func, ast.Attribute):
            return node
        if getattr(node.func.value, "id", "") == "re":
            node.args[1:2] = map(_restoring, node.args[1:2])
        elif node.func.attr in _SEARCHES and (
            self.is_in_assertion or any(map(_is_literal, node.args))
        ):
            node.func.value, node.args = _restoring(node.func.value), [*map(_argument, node.args)]
        return node


def _argument(node):
    return node if isinstance(node, ast.Starred) else _restoring(node)


def install():
    """Change all modules that are imported from now on. Their cached bytecode stays as it is."""
    assert "dynamokv" not in sys.modules
    run = SourceFileLoader.exec_module

    def exec_module(loader, module):
        name = module.__name__
        if not (CORE.match(name) or name.startswith("tests.")):
            return run(loader, module)
        tree = ast.parse(loader.get_data(loader.path), loader.path)
        tree = (_InCore if CORE.match(name) else _InTests)().visit(tree)
        module._restored = restored
        module._restored_text = lambda it: restored(it) if isinstance(it, str) else it
        code = compile(ast.fix_missing_locations(tree), loader.path, "exec", dont_inherit=True)
        return exec(code, vars(module))  # noqa: S102

    SourceFileLoader.exec_module = exec_module


def main(seeds=SEEDS, *arguments):
    install()
    import pytest
    from _pytest import raises

    from dynamokv.wire.messages import CLOSING

    assert reworded("closing") == CLOSING != "closing", "nothing is reworded"
    text_of = raises.stringify_exception  # what ``pytest.raises`` matches
    raises.stringify_exception = lambda *it, **how: restored(text_of(*it, **how))
    # pytest's own rewriting of assertions would bypass the loader.
    options = ["-q", "--assert=plain"]
    failed = pytest.main([*options, *(arguments or ["tests/protocol"])])
    if int(seeds):
        from tests.simulation.__main__ import main as simulate

        faulthandler.cancel_dump_traceback_later()  # the time limit of the last test
        failed |= simulate(["campaign", "--seeds", str(seeds), "--jobs", "1"])
    return failed


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
