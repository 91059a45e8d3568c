"""The field's words: a component has a name.

A sentence about "whoever" or "somebody" hides which component acts. The package and its pages have
none.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import pytest

from tests.test_tidy import ROOT, read_tree

PRONOUNS: Final = re.compile(
    r"\b(whoever|whomever|whosever|somebody|nobody|anybody|everybody|that one)\b", re.IGNORECASE
)


def pronouns(folders: tuple[str, ...], pages: tuple[Path, ...] = ()) -> list[str]:
    """Each pronoun that stands for a component, with the file it is in."""
    texts = [(source.name, source.text) for folder in folders for source in read_tree(folder)]
    texts += [(page.relative_to(ROOT).as_posix(), page.read_text("utf-8")) for page in pages]
    return [f"{name}: {word}" for name, text in texts for word in PRONOUNS.findall(text)]


def test_the_package_and_its_pages_name_components() -> None:
    pages = (ROOT / "README.md", ROOT / "CONTRIBUTING.md", *(ROOT / "docs").rglob("*.md"))
    assert not pronouns(("dynamokv", "examples"), pages)


@pytest.mark.parametrize("text", ["Whoever asks", "waits for somebody", "of that one."])
def test_a_pronoun_is_found(text: str) -> None:
    assert PRONOUNS.search(text)
