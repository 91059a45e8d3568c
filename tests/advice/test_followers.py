"""Each message that names a command or a setting has its followers in ``followers.txt``."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.advice.messages import messages, package_sources
from tests.documents import ROOT

NO_ADVICE = "none: "
"""In place of a follower, before the reason why a text advises nothing."""


def listed() -> dict[str, list[str]]:
    """The followers of each message."""
    found = {}
    for block in Path(__file__).with_name("followers.txt").read_text().split("\n\n")[1:]:
        followers = re.findall(r"(?m)^ +(.+)", block)
        found |= dict.fromkeys(re.findall(r"(?m)^\S.*", block), followers)
    return found


def exists(follower: str) -> bool:
    name, _, test = follower.partition("::")
    file = ROOT / "tests" / name
    return test.startswith("test_") and file.is_file() and f"def {test}(" in file.read_text()


def test_each_message_has_a_follower():
    found, followers = messages(package_sources()), listed()
    assert {key: text for key, text in found.items() if not followers.get(key)} == {}
    assert followers.keys() - found.keys() == set(), "these messages are gone"


def test_each_follower_exists():
    tests = {it for each in listed().values() for it in each if not it.startswith(NO_ADVICE)}
    assert tests
    assert [it for it in tests if not exists(it)] == []


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ('f"{key} is too large: raise sibling_cap"', "sibling_cap"),
        ('f"sibling_cap is too small " f"for {key}"', "sibling_cap"),
        ('"it is full, so run `python -m dynamokv change-n`"', "change_n"),
        ('"it is up: call leave() on it"', "leave"),
        ('"nobody answers: correct the seeds"', "seeds"),
        ('"it is too light: set weight to 2"', "weight"),
        ('f"it is down; {recover_advice()}"', "recover"),
        ('"the seeds do not answer"', ""),
        ('"sibling_cap"', ""),
    ],
)
def test_a_message_is_known_by_its_place_and_by_what_it_names(text, names):
    source = f'def put():\n    """Mind the data_dir."""\n    raise Full({text})'
    assert [*messages({"a.py": source})] == [f"a.py put: {names}"] * bool(names)
