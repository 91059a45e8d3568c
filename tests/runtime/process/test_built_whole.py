"""A runtime gets its parts in its constructor, so its own file shows all that its fields can be."""

import ast
import re
from pathlib import Path

import pytest

import dynamokv

PACKAGE = Path(dynamokv.__file__).parent
USUAL_NAMES = {"runtime", "member", "worker", "running"}


def last_name(node):
    """``runtime`` for ``runtime``, ``self._runtime`` and ``session.runtime()``."""
    node = node.func if isinstance(node, ast.Call) else node
    return getattr(node, "id", getattr(node, "attr", "")).lstrip("_")


def assignments(tree):
    """The lines that set an attribute of a runtime, which is known by its name or its type."""
    names, targets = set(USUAL_NAMES), []
    for node in ast.walk(tree):
        match node:
            case ast.arg(annotation=ast.expr() as hint) if "Runtime" in ast.unparse(hint):
                names.add(node.arg)
            case ast.Assign(value=ast.Call() as call) if last_name(call).endswith("Runtime"):
                names.update(map(last_name, node.targets))
            case ast.Attribute(value=target, ctx=ast.Store()):
                targets.append(target)
            case ast.Call(args=[target, _, _]) if last_name(node) in ("setattr", "set"):
                targets.append(target)
    return [target.lineno for target in targets if last_name(target) in names]


def setters(tree):
    """The lines on which a public method of a runtime keeps an argument in a field."""
    return [
        node.lineno
        for owner in tree.body
        if isinstance(owner, ast.ClassDef) and owner.name.endswith("Runtime")
        for method in owner.body
        if isinstance(method, ast.FunctionDef | ast.AsyncFunctionDef) and method.name[0] != "_"
        for node in ast.walk(method)
        if isinstance(node, ast.Assign) and re.match(r"\(?self\.\w+[ ,]", ast.unparse(node))
        if {ast.unparse(value) for value in getattr(node.value, "elts", [node.value])}
        & {it.arg for it in method.args.args + method.args.kwonlyargs}
    ]


def offences(text):
    tree = ast.parse(text)
    return assignments(tree) + setters(tree)


@pytest.mark.slow
def test_no_file_assigns_the_fields_of_a_runtime():
    texts = {str(it.relative_to(PACKAGE)): it.read_text("utf-8") for it in PACKAGE.rglob("*.py")}
    knows_one = re.compile(r"Runtime\b|\.running\(\)|open_(node|client|shared)\(").search
    checked = {name: offences(text) for name, text in texts.items() if knows_one(text)}
    found = {name: lines for name, lines in checked.items() if lines}
    print(f"files that assign a runtime's fields from outside: {len(found)}")  # noqa: T201
    assert len(checked) > 20
    assert not found, "pass these to the constructor"


@pytest.mark.parametrize(
    "text",
    [
        "runtime.table, other = table, 1",
        "self._member.closed |= True",
        "session.running().table = None",
        "client = ClientRuntime(); client.table = None",
        "setattr(worker, 'host', host)",
        "def rejoin(lost: MemberRuntime): lost.before_close = None",
        "class ClientRuntime:\n def use(self, table): self.table = table",
    ],
)
def test_each_way_to_assign_is_found(text):
    assert offences(text)
