"""The kind ``catalogs``: its checkers on small histories, and a few of its seeds."""

from collections import Counter

import pytest

from tests.simulation.catalogs import deploys
from tests.simulation.catalogs.checker import Promises, Query, View
from tests.simulation.catalogs.ledger import Ledger
from tests.simulation.catalogs.run import RARE_STATES, CatalogRun

ADA = {"email": "a", "nick": "a", "city": "x"}
BOB = {"email": "b", "nick": "b", "city": "x"}
ITEMS = {"ada": ADA, "bob": BOB}
TWINS = {"ada": ADA, "bob": ADA}
WHOLE, PART, REFUSED = (Query("city", "x", it) for it in ([*ITEMS.items()], [("ada", ADA)], None))
READY, BUILDING = {"city": "ready"}, {"city": "building"}

VIEWS = {
    "exact": ("ready", View(ITEMS, READY, [WHOLE]), ""),
    "a part": ("ready", View(ITEMS, READY, [PART]), "a query of a ready index is wrong"),
    "an old value": ("ready", View(TWINS, READY, [WHOLE]), "a query of a ready index is wrong"),
    "a part in a build": (
        "",
        View(ITEMS, BUILDING, [PART]),
        "a query of a building index is wrong",
    ),
    "refused in a build": ("", View(ITEMS, BUILDING, [REFUSED]), ""),
    "refused when ready": (
        "ready",
        View(ITEMS, READY, [REFUSED]),
        "a created index does not answer",
    ),
    "a part after a loss": ("stored", View(ITEMS, {}, [PART]), "a query of a lost index is wrong"),
    "building again": ("ready", View(ITEMS, BUILDING), "a created index is not ready"),
    "a part after a drop": (
        "stored dropped",
        View(ITEMS, {}, [PART]),
        "a query of a dropped index is wrong",
    ),
    "back": ("dropped", View(ITEMS, BUILDING), "a dropped index is back"),
    "entries": ("dropped", View(ITEMS, {}, [], ["city"]), "a dropped index has entries"),
    "duplicates": ("", View(TWINS, {"email": "ready"}), "a ready unique index has duplicates"),
    "duplicates in a build": ("", View(TWINS, {"email": "building"}), ""),
}


@pytest.mark.parametrize(("known_as", "view", "anomaly"), VIEWS.values(), ids=VIEWS)
def test_each_wrong_view_is_named(known_as, view, anomaly):
    promises = Promises(**{it: {"city"} for it in known_as.split()})
    assert next(promises.of_view(view), "").partition(":")[0] == anomaly


def test_a_write_is_refused_only_for_a_taken_value_or_before_the_cure():
    assert not [*Promises().of_violation("eve", ADA, ITEMS)]
    assert [*Promises().of_violation("ada", ADA, ITEMS)]
    assert [*Promises(dropped={"email", "nick"}).of_violation("eve", ADA, ITEMS)]
    assert not [*Promises(needs_cure=True).of_refusal(ValueError())]
    assert [*Promises().of_refusal(ValueError())]


OLD = {"mark": 1, "serial": "a"}
NEW = {"mark": 2, "serial": "b", "site": "Oslo"}
LEDGER = Ledger({"serial": None, "site": "Rome"}, {"old": OLD, "new": NEW})


def first(findings):
    return next(findings, "").partition(":")[0]


@pytest.mark.parametrize(
    ("found", "anomaly"),
    [
        ({"old": OLD | {"site": "Rome"}, "new": NEW}, ""),
        ({"old": OLD, "new": {"mark": 2, "serial": "b"}}, ""),  # as an older class reads them
        ({"old": OLD, "new": NEW | {"site": "Rome"}}, "a field is lost"),
        ({"old": OLD, "new": NEW | {"mark": 1}}, "a write is undone"),
        ({"old": OLD}, "keys are missing or are back"),
    ],
)
def test_each_wrong_item_is_named(found, anomaly):
    assert first(LEDGER.of_items(found)) == anomaly


def test_a_query_must_have_the_items_that_match_by_a_default():
    assert not first(LEDGER.of_query("site", "Rome", [("old", OLD)]))
    assert first(LEDGER.of_query("site", "Rome", []))
    assert first(LEDGER.of_query("site", "Rome", [("old", OLD)] * 2))


@pytest.mark.parametrize(("key", "is_taken"), [("old", False), ("new", True)])
def test_a_typed_write_is_refused_exactly_if_its_value_is_taken(key, is_taken):
    assert not first(LEDGER.of_write(key, OLD, is_refused=is_taken))
    assert first(LEDGER.of_write(key, OLD, is_refused=not is_taken))


RUNS = {CatalogRun: RARE_STATES, deploys.DeployRun: deploys.RARE_STATES}


@pytest.mark.slow
@pytest.mark.parametrize("start", RUNS)
def test_indexes_meet_each_event_and_stay_exact(start):
    happened = Counter()
    for seed in range(40):
        run = start(seed)
        assert not run.play(), "\n".join([f"seed {seed}", *run.story])
        happened += run.happened
        if all(happened[it] for it in RUNS[start]):
            return
    pytest.fail(f"these never happened: {[it for it in RUNS[start] if not happened[it]]}")


@pytest.mark.slow
@pytest.mark.parametrize("start", RUNS)
def test_a_seed_is_one_run(start):
    one, other = start(2), start(2)
    assert (one.play(), one.story) == (other.play(), other.story)


@pytest.mark.slow
def test_a_shared_commit_after_the_drop_of_the_last_index_adds_no_entries():
    """In this seed, only the first write of a batch learns of the drop before the commit."""
    run = CatalogRun(121)
    assert not run.play(), "\n".join(run.story)
    assert run.happened["drops"]
