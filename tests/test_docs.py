"""The documents are true as far as a machine can tell: code, links, files, names, settings."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import pytest

from docs import configuration_tables
from dynamokv.runtime.reports.metrics import WATCHED
from tests.documents import IN_PROCESSES, check_program, program, python_blocks

ROOT: Final = Path(__file__).resolve().parents[1]
PAGES: Final = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])
NAMES: Final = [str(page.relative_to(ROOT)) for page in PAGES]

LINK: Final = re.compile(r"(?<!!)\[[^\]]*\]\(([^)\s]+)\)")
SOURCE_FILE: Final = re.compile(r"`(dynamokv/[^`]*)`")
NAME: Final = re.compile(r"`(?:\w+\.)?(\w+)`")


def prose(page: Path) -> str:
    """The page without its fenced blocks."""
    return re.sub(r"^```.*?^```$", "", page.read_text("utf-8"), flags=re.DOTALL | re.MULTILINE)


def anchors(page: Path) -> set[str]:
    headings = re.findall(r"^#+ (.*)$", prose(page), flags=re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_there_is_something_to_look_at() -> None:
    assert {"README.md", "docs/README.md", "docs/reference/configuration.md"} <= set(NAMES)


@pytest.mark.sampled
@pytest.mark.parametrize("name", NAMES)
def test_links_lead_somewhere(name: str) -> None:
    page = ROOT / name
    for target in LINK.findall(prose(page)):
        if "://" in target:
            continue
        path, _, anchor = target.partition("#")
        found = (page.parent / path).resolve() if path else page
        assert found.exists(), f"{name} links to {target}"
        assert ROOT in (found, *found.parents), f"{name} links out of the checkout: {target}"
        assert not anchor or anchor in anchors(found), f"{name}: {target} has no such heading"


@pytest.mark.sampled
@pytest.mark.parametrize("name", NAMES)
def test_files_that_are_named_exist(name: str) -> None:
    for path in SOURCE_FILE.findall(prose(ROOT / name)):
        assert (ROOT / path).exists(), f"{name} speaks of {path}"


def broken_tables(text: str) -> list[str]:
    """The first line of each paragraph that has rows of a table, but is not just one table.

    A table needs a blank line on both sides, and a header as wide as the dashes below it.
    """
    broken = []
    for paragraph in re.split(r"\n\s*\n", re.sub(r"(?m)^<!--.*-->$", "", text)):
        lines = [line.strip() for line in paragraph.strip().splitlines()]
        rows = [line for line in lines if line.startswith("|")]
        has_dashes = len(rows) > 1 and re.fullmatch(r"(\| *:?-+:? *)+\|", rows[1])
        if rows and not (rows == lines and has_dashes and rows[0].count("|") == rows[1].count("|")):
            broken.append(lines[0])
    return broken


def test_no_table_renders_as_text() -> None:
    """A paragraph within a table turned the rows below it into running text with bars."""
    pages = [*PAGES, *ROOT.glob("examples/*/README.md"), ROOT / "benchmarks" / "README.md"]
    assert not [(page, line) for page in pages for line in broken_tables(prose(page))]


@pytest.mark.parametrize(
    "text",
    [
        "| a |\n|---|\n| 1 |\n\nA remark.\n| 2 |",
        "| a |\n|---|\n| 1 |\n\n| 2 |\n| 3 |",
        "A remark.\n| a |\n|---|\n| 1 |",
        "| a | b |\n|---|\n| 1 | 2 |",
    ],
    ids=["cut by a paragraph", "cut by a blank line", "within a paragraph", "too few dashes"],
)
def test_a_broken_table_is_noticed(text: str) -> None:
    assert len(broken_tables(text)) == 1


def test_links_to_docstrings_say_what_to_look_up() -> None:
    """In a checkout, the API's pages lack the docstrings. So a link to one leads to a section, or
    its text is a name for ``help()``."""
    whole_page = re.compile(r"\[([^\]]*)\]\([^)]*\bapi/[a-z]+\.md\)")
    texts = [text for page in PAGES for text in whole_page.findall(prose(page))]
    assert texts
    assert not [text for text in texts if not re.fullmatch(r"`[\w.]+`", text)]


def test_every_page_can_be_found() -> None:
    """docs/README.md leads to each, or to a page in the same folder that lists it."""
    start = ROOT / "docs" / "README.md"
    linked = {(start.parent / target).resolve() for target in LINK.findall(prose(start))}
    for page in PAGES:
        if page.parent.name not in ("adr", "api") and page not in (
            start,
            ROOT / "CHANGELOG.md",
        ):
            assert page in linked, f"docs/README.md does not lead to {page.relative_to(ROOT)}"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["architecture.md", "protocol.md"])
def test_pages_name_what_is_in_the_code(name: str) -> None:
    """A page that follows the code must not speak of functions that were renamed."""
    code = "\n".join(path.read_text("utf-8") for path in (ROOT / "dynamokv").rglob("*.py"))
    words = set(re.findall(r"\w+", code))
    named = set(NAME.findall(prose(ROOT / "docs" / "internals" / name)))
    assert len(named) > 10
    assert not named - words


def test_counters_that_operators_watch_are_explained() -> None:
    pages = (ROOT / "docs" / "reference" / name for name in ("metrics.md", "api/member.md"))
    text = "".join(page.read_text("utf-8") for page in pages)
    assert not [name for name in WATCHED if f"`{name}`" not in text]


RUNNABLE: Final = [
    str(page.relative_to(ROOT))
    for page in (ROOT / "docs").rglob("*.md")
    if "```python" in page.read_text("utf-8")
]


@pytest.mark.slow
@pytest.mark.parametrize("name", RUNNABLE)
def test_code_in_the_pages_runs(name: str, tmp_path: Path) -> None:
    blocks = list(python_blocks((ROOT / name).read_text("utf-8")))
    blocks = [it for it in blocks if not it.mark.startswith("recipe: ")]  # tests/recipe runs those
    assert {block.mark for block in blocks} <= {"", IN_PROCESSES}
    blocks = [block for block in blocks if not block.mark]
    # The name of a page may be that of a package which its code imports.
    check_program(program(blocks), f"page_{Path(name).stem}", tmp_path)


def test_the_configuration_page_is_up_to_date() -> None:
    text = configuration_tables.PAGE.read_text("utf-8")
    made = configuration_tables.page(text)
    assert "| `durability` | `fsync` |" in made
    assert made == text, "run: python docs/configuration_tables.py"
