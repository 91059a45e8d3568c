"""Safeguards that are taken out are missed; ``make mutants`` shows it for all of them."""

from __future__ import annotations

import io
import json
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.quorum import Quorum, Verdict
from dynamokv.types import NodeId
from tests.simulation.campaign.faults import FAMILIES
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.outcome import Outcome
from tests.simulation.campaign.plan import draw, draw_for_leases
from tests.simulation.campaign.run import play
from tests.simulation.mutants import run
from tests.simulation.mutants.__main__ import main
from tests.simulation.mutants.atomic_at_distance import ATOMIC_AT_DISTANCE
from tests.simulation.mutants.collecting import INDEX
from tests.simulation.mutants.directories import DIRECTORIES
from tests.simulation.mutants.eviction import EVICTION, bounded_run
from tests.simulation.mutants.full_disks import FULL_DISKS
from tests.simulation.mutants.growth import GROWTH
from tests.simulation.mutants.hand_over import HAND_OVER
from tests.simulation.mutants.health import HEALTH
from tests.simulation.mutants.leads import LEADS, Lead
from tests.simulation.mutants.nearby import NEARBY
from tests.simulation.mutants.patch import Edit, Misfit, Mutant, shown_by
from tests.simulation.mutants.protocol import PROTOCOL
from tests.simulation.mutants.regions import QUICK_IN_REGIONS
from tests.simulation.mutants.removals import REMOVALS
from tests.simulation.mutants.retries import RETRIES
from tests.simulation.mutants.ring import RING
from tests.simulation.mutants.ring_level import RING_LEVEL
from tests.simulation.mutants.run import (
    KINDS,
    LOCAL_READS,
    MUTANTS,
    Effort,
    hunt,
    hunt_all,
    try_seed,
)
from tests.simulation.mutants.short_plans import CONDITIONS, USERS
from tests.simulation.mutants.storage import STORAGE
from tests.simulation.mutants.unseen import REDUNDANT, UNSEEN

QUICK = {
    "join drops what the other side lacks": 10,
    "the newer record wins": 10,
    "time goes back with the wall clock": 10,
    "a read trusts its own copy": 10,
    "reads repair nothing": 0,
    "tickets are never dropped": 10,
    "writes build on what is durable only": 10,
    "the oldest log is not replayed": 10,
    "the older row wins a merge": 10,
    "nobody objects to an accusation": 10,
}
"""Found by this seed, or one of the next. A seed that finds several is played only once with all
safeguards."""

QUICK_SEEDS = 5

ONE, OTHER = NodeId(b"1" * 16), NodeId(b"2" * 16)
COUNTS_TWICE = MUTANTS["an ack that comes twice counts twice"]


def test_there_are_enough_of_both_kinds() -> None:
    assert len(MUTANTS) == sum(map(len, KINDS)), "two mutants have one name"
    assert not set(REDUNDANT) & set(UNSEEN)
    assert MUTANTS.keys() >= REDUNDANT.keys() | UNSEEN.keys()
    hunted = MUTANTS.keys() - REDUNDANT.keys() - UNSEEN.keys()
    kinds = [sum(mutant.name in hunted for mutant in kind) for kind in (PROTOCOL, STORAGE)]
    assert min(kinds) >= 15


@pytest.mark.parametrize("mutant", MUTANTS.values(), ids=MUTANTS)
def test_it_fits_the_product(mutant: Mutant) -> None:
    codes = [edit.function().__code__ for edit in mutant.edits]
    with mutant.applied():
        changed = [edit.function().__code__ for edit in mutant.edits]
    assert mutant.edits
    assert all(now is not before for now, before in zip(changed, codes, strict=True))
    assert [edit.function().__code__ for edit in mutant.edits] == codes, "it did not go away"


def test_a_mutant_is_there_for_a_while() -> None:
    def verdict() -> Verdict:
        quorum = Quorum([ONE, OTHER], 2)
        add = quorum.add
        add(ONE)
        add(ONE)
        return quorum.verdict

    def interrupted() -> None:
        with COUNTS_TWICE.applied():
            assert verdict() is Verdict.WON
            raise KeyboardInterrupt

    assert verdict() is Verdict.PENDING
    with pytest.raises(KeyboardInterrupt):
        interrupted()
    assert verdict() is Verdict.PENDING


def test_a_function_is_edited_once() -> None:
    """A second edit would start from the original, and undo the first."""
    target = Quorum.__dict__["verdict"]
    edits = (Edit(target, "return _PENDING", "return _LOST"), Edit(target, "is not", "is"))
    with pytest.raises(Misfit, match="only the last"), Mutant("twice", "nothing", edits).applied():
        pass


def test_properties_can_be_edited() -> None:
    target = Quorum.__dict__["verdict"]
    mutant = Mutant("lost", "nothing", (Edit(target, "return _PENDING", "return _LOST"),))

    def verdict() -> Verdict:
        return Quorum([ONE, OTHER], 1).verdict

    with mutant.applied():
        assert verdict() is Verdict.LOST
    assert verdict() is Verdict.PENDING


@pytest.mark.parametrize(
    ("before", "after", "why"),
    [
        ("if self._unanimous() or nobody:", "if False:", "0 times"),
        ("return", "pass", "2 times"),
        ("self.done = True", "self.done = (", "was never closed"),
        ("if self._unanimous():", "if (self._unanimous()):", "is the same"),
    ],
)
def test_a_mutant_that_does_not_fit_says_so(before: str, after: str, why: str) -> None:
    with pytest.raises(Misfit, match=why), Edit(GetOp._repair, before, after).applied():
        pytest.fail("it was put in place")


@pytest.mark.slow
@pytest.mark.parametrize("name", QUICK)
def test_quick_ones_are_found(name: str) -> None:
    out = io.StringIO()
    effort = Effort(first=QUICK[name], seeds=QUICK_SEEDS, whole=True)
    assert hunt_all([name], effort, out) == 0, out.getvalue()
    assert "1 of 1 mutants found" in out.getvalue()


def test_each_mutant_without_a_trial_has_a_lead() -> None:
    hunted = MUTANTS.keys() - REDUNDANT.keys() - UNSEEN.keys()
    assert hunted >= LEADS.keys() >= {name for name in hunted if MUTANTS[name].trial is None}
    needs = {need for lead in LEADS.values() for need in lead.needs}
    assert needs <= {*FAMILIES, *USERS, *CONDITIONS}


@pytest.mark.sampled
@pytest.mark.unmeasured
@pytest.mark.parametrize("name", LEADS)
def test_a_rule_of_the_campaign_is_missed_by_its_test(name: str) -> None:
    hunted = hunt(name, Effort(seeds=0, short_runs=0))
    assert hunted.rule == "test", hunted.finding


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_short_run_finds_a_mutant_before_its_test_is_asked() -> None:
    hunted = hunt("join keeps what the other side replaced", Effort())
    assert hunted.rule in {rule.value for rule in Rule}


@pytest.mark.sampled
@pytest.mark.parametrize("name", [mutant.name for mutant in (*RING, *RING_LEVEL) if mutant.trial])
def test_a_rule_of_the_ring_is_missed_by_its_test(name: str) -> None:
    rule, _, fails_anyway = try_seed(name, 0)
    assert (rule, fails_anyway) == ("trial", False)


@pytest.mark.parametrize("name", [mutant.name for mutant in INDEX])
def test_a_rule_of_the_expiry_index_is_missed_by_its_test(name: str) -> None:
    rule, _, fails_anyway = try_seed(name, 0)
    assert (rule, fails_anyway) == ("trial", False)


@pytest.mark.slow
@pytest.mark.parametrize("name", [mutant.name for mutant in LOCAL_READS if mutant.trial])
def test_a_rule_of_read_leases_is_missed_by_its_scenario(name: str) -> None:
    rule, _, fails_anyway = try_seed(name, 0)
    assert (rule, fails_anyway) == ("trial", False)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "a write keeps the copy",
        "a put on the short path waits for no holder",
        "an atomic read waits for no holder",
        "the table of an earlier run stays open",
    ],
)
def test_the_short_runs_of_leases_find_a_mutant(name: str) -> None:
    """Many seeds find each of these, so none is pinned."""
    with MUTANTS[name].applied():
        found = next(plan for plan in map(draw_for_leases, range(60)) if play(plan).findings)
    assert play(found).findings == []


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize(
    "mutant",
    [*REMOVALS, *HAND_OVER, *HEALTH, *GROWTH, *DIRECTORIES, *FULL_DISKS, *RETRIES, *NEARBY],
    ids=lambda mutant: mutant.name,
)
def test_a_rule_of_routine_operations_is_missed_by_its_scenario(mutant: Mutant) -> None:
    """The scenarios are tests themselves, so they are known to pass without a mutant."""
    assert mutant.trial is not None
    with mutant.applied():
        assert mutant.trial(0)[1]


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("mutant", ATOMIC_AT_DISTANCE, ids=lambda mutant: mutant.name)
def test_a_rule_of_distant_atomic_keys_is_missed_by_its_test(mutant: Mutant) -> None:
    assert mutant.trial is not None
    with mutant.applied():
        assert mutant.trial(0)[1]


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("mutant", QUICK_IN_REGIONS, ids=lambda mutant: mutant.name)
def test_a_rule_of_regions_is_missed_by_its_test(mutant: Mutant) -> None:
    assert mutant.trial is not None
    with mutant.applied():
        assert mutant.trial(0)[1]


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("mutant", EVICTION, ids=lambda mutant: mutant.name)
def test_a_rule_of_eviction_is_missed(mutant: Mutant) -> None:
    """Many seeds find each mutant of the bounded runs, so none is pinned."""
    assert mutant.trial is not None
    with mutant.applied():
        seeds = range(30 if mutant.trial is bounded_run else 1)
        assert any(mutant.trial(seed)[1] for seed in seeds)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "name",
    [
        "a watch reads an atomic key only once",
        "an own write leaves the copy in use",
        "a set is the union of its siblings",
    ],
)
def test_each_application_finds_a_mutant(name: str) -> None:
    mutant = MUTANTS[name]
    assert mutant.trial is not None
    with mutant.applied():
        assert any(mutant.trial(seed)[1] for seed in range(QUICK_SEEDS))


def pending() -> None:
    assert Quorum([ONE, OTHER], 1).verdict is Verdict.PENDING


def failing() -> None:
    pytest.fail("with or without a mutant")


def add_mutant(
    monkeypatch: pytest.MonkeyPatch, name: str, after: str, test: Callable[[], None] = pending
) -> None:
    """One whose quorums run ``after`` when they are pending, with the test as its trial."""
    edit = Edit(Quorum.__dict__["verdict"], "return _PENDING", after)
    monkeypatch.setitem(MUTANTS, name, Mutant(name, "its rule", (edit,), shown_by(test)))


def told(*names: str, journal: Path | None = None) -> tuple[int, str]:
    out = io.StringIO()
    return hunt_all(names, Effort(seeds=2, short_runs=2), out, journal=journal), out.getvalue()


@pytest.mark.slow
def test_a_survivor_of_whole_seeds_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    harmless = Mutant("harmless", "nothing", (Edit(Quorum.failures, "[:8]", "[:9]"),))
    monkeypatch.setitem(MUTANTS, harmless.name, harmless)
    monkeypatch.setattr(run, "draw", partial(draw, seconds=0.5))
    out = io.StringIO()
    assert hunt_all([harmless.name], Effort(seeds=1, whole=True), out) == 1
    assert "harmless survives 1 seeds: nothing" in out.getvalue()
    assert "did not count" not in out.getvalue()


def test_a_mutant_that_only_its_test_finds_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    add_mutant(monkeypatch, "lost", "return _LOST")
    monkeypatch.setitem(MUTANTS, "lost", replace(MUTANTS["lost"], trial=None))
    monkeypatch.setitem(LEADS, "lost", Lead(shown_by(pending), seed=7))
    monkeypatch.setattr(run, "play", Outcome)
    code, text = told("lost")
    assert code == 0
    assert "lost: found by its test, and not by the seeds [7, 0]" in text


def test_a_run_that_fails_anyway_finds_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    add_mutant(monkeypatch, "lost", "return _LOST", failing)
    code, text = told("lost")
    assert code == 1
    assert "2 runs did not count" in text


@pytest.mark.parametrize(("seconds", "is_only_slow"), [(0.01, False), (0.04, True)])
def test_an_endless_run_counts_if_it_is_quick_without_the_mutant(
    monkeypatch: pytest.MonkeyPatch, seconds: float, is_only_slow: bool
) -> None:
    """A mutant made a simulated user spin, and the hunt never ended."""
    add_mutant(monkeypatch, "spins", "while True: id(self)")
    monkeypatch.setattr(run, "LIMIT_SECONDS", 0.05)
    monkeypatch.setattr(run, "_without_mutant", lambda _: (False, seconds))
    rule, _, is_dirty = try_seed("spins", 0)
    assert (rule, is_dirty) == ("hung", is_only_slow)


def test_a_mutant_with_an_undefined_name_is_not_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """One used a variable that had moved below its line, and so failed in every run."""
    add_mutant(monkeypatch, "stale", "return _RENAMED")
    code, text = told("stale")
    assert code == 1
    assert "stale no longer fits the product" in text


def test_a_hunt_resumes_with_those_that_have_not_fallen(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    add_mutant(monkeypatch, "lost", "return _LOST")
    add_mutant(monkeypatch, "harmless", "return Verdict.PENDING")
    journal = tmp_path / "journal"
    for _ in range(2):
        code, text = told("lost", "harmless", journal=journal)
        assert code == 1
        assert "harmless survives 2 seeds: its rule" in text
        assert "1 of 2 mutants found" in text
    names = [json.loads(line)["name"] for line in journal.read_text("utf-8").splitlines()]
    assert names == ["lost", "harmless", "harmless"]


def test_the_list_has_all_of_them(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--list"]) == 0
    listed = capsys.readouterr().out
    assert all(f"{mutant.name}\n    {mutant.rule}\n" in listed for mutant in MUTANTS.values())
    assert listed.count("not found today") == len(REDUNDANT) + len(UNSEEN)
    with pytest.raises(SystemExit, match="2"):
        main(["no such thing"])
    assert "no such mutant" in capsys.readouterr().err
