"""The hunt for mutants, shown on toys of this file. No test quotes the product."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.documents import ROOT
from tests.simulation.kinds import KINDS, Kind, Result
from tests.simulation.mutants import __main__ as command
from tests.simulation.mutants.__main__ import MUTANTS
from tests.simulation.mutants.hunt import hunt
from tests.simulation.mutants.patch import Edit, Misfit, Mutant


class Toy:
    @property
    def majority(self) -> int:
        return 4 // 2 + 1

    def first[T](self, items: list[T]) -> T:
        return items[0]


def mutant(before="+ 1", after="", target="Toy.majority", found_by="toy") -> Mutant:
    return Mutant(f"{before} is {after}", Edit(f"{__name__}:{target}", before, after), found_by)


@pytest.fixture(autouse=True)
def _toy_kinds(monkeypatch):
    def run(seed: int) -> Result:
        return Result(["two leaders"] if seed == 2 and Toy().majority < 3 else [], Counter())

    monkeypatch.setitem(KINDS, "toy", Kind(run))
    monkeypatch.setitem(KINDS, "broken", Kind(lambda _: Result(["always"], Counter())))


def test_seeds_are_played_until_one_finds_the_mutant_and_then_it_is_gone():
    assert hunt(mutant()) == (True, "seed 2 of toy: two leaders")
    assert Toy().majority == 3


def test_a_generic_function_can_be_changed():
    with mutant("[0]", "[1]", "Toy.first").edit.applied():
        assert Toy().first("ab") == "b"


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"after": "+ 2"}, "survives"),
        ({"found_by": "broken"}, "survives"),
        ({"target": "Toy.renamed"}, "is gone"),
        ({"before": "- 1"}, "0 times"),
        ({"before": "/"}, "2 times"),
        ({"after": "+ ("}, "never closed"),
        ({"after": "+ (1)"}, "is the same"),
        ({"after": "+ renamed"}, "NameError"),
        ({"after": "+ self.renamed"}, "AttributeError"),
    ],
)
def test_a_mutant_that_shows_nothing_is_not_found(changes, why):
    is_found, detail = hunt(mutant(**changes))
    assert not is_found
    assert why in detail


def test_a_stale_mutant_fails_by_name_and_the_others_are_played(monkeypatch, capsys):
    monkeypatch.setattr(command, "MUTANTS", (mutant("- 1", "- 2"), mutant()))
    assert command.main(["--jobs", "1"]) == 1
    out = capsys.readouterr().out
    assert "FAILED  - 1 is - 2: it is stale" in out
    assert "1 of 2 mutants found" in out
    assert command.main(["--jobs", "1", mutant().name]) == 0
    with pytest.raises(SystemExit, match="2"):
        command.main(["no such thing"])


def test_mutants_are_selected_by_the_folder_of_their_tests(monkeypatch, capsys):
    monkeypatch.setattr(command, "MUTANTS", (mutant(), mutant("- 1", found_by="api/test_a.py")))
    for selection in (["--only", "simulation", "--except"], ["--only", "--except", "api"]):
        assert command.main(["--jobs", "1", *selection]) == 0
        assert "1 of 1 mutants found" in capsys.readouterr().out
    with pytest.raises(SystemExit, match="2"):
        command.main(["--only", "misspelt"])


@pytest.mark.slow
def test_each_mutant_fits_its_function_and_names_what_finds_it():
    """So a change of the product shows a stale mutant at once, and not only in ``make mutants``."""
    stale = []
    for mutant in MUTANTS:
        try:
            mutant.edit.code()
        except Misfit as error:
            stale.append(f"{mutant.name}: {error}")
        file, *tests = mutant.found_by.partition("[")[0].split("::")
        if tests and tests[-1] not in (ROOT / "tests" / file).read_text():
            stale.append(f"{mutant.name}: {mutant.found_by} is gone")
    assert not stale, "\n".join(stale)
