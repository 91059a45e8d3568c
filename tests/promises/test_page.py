"""Each promise of ``docs/promises.md`` names a checker, and each of those names is true."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from tests.documents import ROOT
from tests.nemesis.workloads import WORKLOADS
from tests.simulation.campaign.findings import Rule
from tests.simulation.mutants.promises import PROMISES

PAGE: Final = (ROOT / "docs" / "promises.md").read_text("utf-8")
HERE: Final = Path(__file__).parent

TEST: Final = re.compile(r"\[([\w ]+)\]\(\.\./tests/([\w/]+\.py)\)")
"""A link to a file of tests. Its text is the name of one, in words."""


@cache
def reported_rules() -> set[str]:
    """A rule that no module of the campaign reports would check nothing."""
    files = (ROOT / "tests" / "simulation" / "campaign").rglob("*.py")
    named = {it for file in files for it in re.findall(r"\bRule\.(\w+)", file.read_text("utf-8"))}
    return named & Rule.__members__.keys()


@cache
def functions_of(file: str) -> list[str]:
    path = ROOT / "tests" / file
    text = path.read_text("utf-8") if path.exists() else ""
    return re.findall(r"(?m)^(?:async )?def (test_\w+)", text)


def name_of(words: str) -> str:
    return "test_" + words.replace(" ", "_")


def is_a_test(text: str) -> bool:
    link = TEST.fullmatch(text)
    return link is not None and name_of(link[1]) in functions_of(link[2])


def faults_of(page: str) -> Iterator[str]:
    """What is wrong with the page. Each item of a list below a heading is a promise."""
    sections, _, table = page.partition("\n## ")[2].partition("\n## What checks each promise")
    promises = [it.lstrip("*").partition(".")[0] for it in re.findall(r"(?m)^- (.*)", sections)]
    rows = [[it.strip() for it in row.split("|")] for row in re.findall(r"(?m)^\|(.*)\|$", table)]
    numbers = [row[0] for row in rows[2:]]
    if promises != numbers or len({*numbers}) < len(numbers):
        yield f"promises and rows differ: {sorted({*promises} ^ {*numbers}) or 'in their order'}"
    for number, rules, workloads, tests in rows[2:]:
        if not (rules or workloads or tests):
            yield f"{number} has no checker"
        for name in filter(None, rules.replace("`", "").split(", ")):
            if name not in reported_rules():
                yield f"{number}: the simulation reports no rule {name}"
        for name in filter(None, workloads.replace("`", "").split(", ")):
            if name not in WORKLOADS:
                yield f"{number}: the nemesis has no workload {name}"
        for link in filter(None, tests.split("; ")):
            if not is_a_test(link):
                yield f"{number}: there is no test {link}"


def test_each_promise_names_a_checker_that_exists():
    assert "\n- **D1. " in PAGE
    assert [*faults_of(PAGE)] == []


@pytest.mark.parametrize(
    ("before", "after", "fault"),
    [
        ("`STALLS`", "`HANGS`", "no rule HANGS"),
        ("`registers`", "`cells`", "no workload cells"),
        ("[damage to every file]", "[damage to any file]", "no test [damage to any file]"),
        ("chaos/test_bank.py", "chaos/test_banks.py", "no test [a bank"),
        ("| `BACKUPS` |", "| |", "has no checker"),
        ("\n## Order\n", "\n- **D99. Nothing is ever lost.**\n\n## Order\n", "D99"),
        ("\n## Order\n", "\n- Nothing is ever lost.\n\n## Order\n", "Nothing is ever lost"),
    ],
)
def test_a_wrong_name_and_an_unchecked_promise_are_noticed(before, after, fault):
    [found] = {*faults_of(PAGE.replace(before, after))} - {*faults_of(PAGE)}
    assert fault in found


def test_each_test_of_this_folder_is_on_the_page_and_has_a_mutant():
    files = [f"promises/{it.name}" for it in HERE.glob("test_*.py") if it != Path(__file__)]
    tests = {f"{file}::{name}" for file in files for name in functions_of(file)}
    named = {f"{file}::{name_of(words)}" for words, file in TEST.findall(PAGE)}
    assert tests
    assert tests - named == set()
    assert tests == {it.found_by for it in PROMISES}
