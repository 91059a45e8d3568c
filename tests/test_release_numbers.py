"""The manual describes today's product. Only the pages about older releases name a release.

A sentence such as "since 0.7.0, ..." is of no use to a new user, and nobody deletes it later. What
an upgrade needs belongs in the page on upgrading, the formats or the changelog.
"""

import ast
import re

from tests.test_changelog import RELEASES
from tests.test_docs import PAGES, ROOT, prose

RELEASE = re.compile(rf"(?<![\d.])(?:{'|'.join(re.escape(it) for it, _ in RELEASES)})(?!\.?\d)")

MAY_NAME_RELEASES = (
    "CHANGELOG.md",
    "docs/operate/upgrading.md",
    "docs/formats/",
    "docs/reference/performance.md",  # a measurement says which release it is of
)

PUBLIC_SOURCES = (
    "*.py",
    *(f"{it}/**/*.py" for it in ("api", "backup", "config", "contrib", "testing")),
)
"""The files below ``dynamokv/`` whose docstrings ``help()`` and the reference show to users."""


def public_docstrings(scope):
    """The docstrings of the classes, functions and fields whose names have no underscore first."""
    for node in scope.body:
        match node:
            case ast.ClassDef(name=name) | ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name):
                if not name.startswith("_"):
                    yield from public_docstrings(node)
            case ast.Expr(ast.Constant(str(text))) if not isinstance(scope, ast.Module):
                yield text


def test_no_page_names_a_release():
    """Fenced blocks may, because they show a command's real output, or the name of a wheel."""
    named = [
        f"{name}: {line}"
        for page in (*PAGES, *ROOT.glob("examples/*/README.md"))
        if not (name := page.relative_to(ROOT).as_posix()).startswith(MAY_NAME_RELEASES)
        for line in prose(page).splitlines()
        if RELEASE.search(line)
    ]
    assert named == []


def test_no_public_docstring_names_a_release():
    paths = [path for pattern in PUBLIC_SOURCES for path in (ROOT / "dynamokv").glob(pattern)]
    assert ROOT / "dynamokv" / "config" / "settings.py" in paths
    named = [
        f"{path.relative_to(ROOT)}: {docstring}"
        for path in paths
        if RELEASE.search(source := path.read_text("utf-8"))
        for docstring in public_docstrings(ast.parse(source))
        if RELEASE.search(docstring)
    ]
    assert named == []


def test_a_release_is_told_from_an_address_and_from_the_version_of_a_library():
    assert RELEASE.findall("Since 0.9.0. At 10.0.1.0, 0.1.0.7 or with 10.9.0") == ["0.9.0"]


def test_the_docstrings_of_fields_and_methods_are_public_but_not_those_of_private_names():
    source = '''
"""module"""
class Config:
    """class"""
    n: int
    """field"""
    async def load(self): """method"""
    def _parse(self): """private"""
'''
    assert [*public_docstrings(ast.parse(source))] == ["class", "field", "method"]
