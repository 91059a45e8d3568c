"""Docstrings and comments cite only what the repository has."""

import re
from functools import cache

import pytest

from tests.test_tidy import ROOT, read_tree

FOLDERS = "dynamokv", "tests", "benchmarks", "examples"
OF_OTHERS = {"manage.py", "wsgi.py", "asgi.py"}
"""Files of applications."""

EXEMPT = "tests/test_docstrings.py", "tests/conformance/suites/"
"""These name missing files on purpose, or the test files of other libraries."""


@cache
def all_paths():
    return "".join(
        f"/{path.relative_to(ROOT)}\n"
        for folder in (*FOLDERS, "docs")
        for path in (ROOT / folder).rglob("*.*")
    ) + "".join(f"/{path.name}\n" for path in ROOT.iterdir())


def has_moved(dotted):
    """Whether a name like ``wire.polls`` skips the folder that its module is in."""
    package, name = dotted.removeprefix("dynamokv.").split(".")[:2]
    is_below = re.search(rf"/dynamokv/{package}/\S+/{name}(\.py|/)", all_paths())
    return is_below and not re.search(rf"/dynamokv/{package}/{name}(\.py|/)", all_paths())


def missing_in(text):
    files = set(re.findall(r"``(\w[\w/-]*\.(?:py|md))``", text)) - OF_OTHERS
    modules = re.findall(r"``((?:dynamokv\.)?(?:api|protocol|runtime|storage|wire)\.\w+)", text)
    return [
        *(name for name in files if f"/{name}\n" not in all_paths()),
        *filter(has_moved, modules),
        *re.findall(r"\bRow \d+|\(rows? \d+", text),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("folder", FOLDERS)
def test_no_docstring_cites_a_missing_file_module_or_list(folder):
    sources = [it for it in read_tree(folder) if not it.name.startswith(EXEMPT)]
    assert [f"{it.name}: {name}" for it in sources for name in missing_in(it.text)] == []


def test_each_kind_of_citation_is_found():
    text = "``ring/gone.py``, ``ring/planner.py``, ``wire.polls``, ``wire.schema``. Row 49."
    assert missing_in(text) == ["ring/gone.py", "wire.polls", "Row 49"]
