"""The checker of stored indexes, on small histories with known anomalies."""

from math import inf

import pytest

from tests.simulation.campaign.checkers.stored_indexes import Event, IndexHistory, Lifetime, Query

X, Y, X_AGAIN, OTHER_X = ({"number": number, "v": it} for number, it in enumerate("xyxx"))
HAS_X = Event("a", X, 0, 1)
MAY_HAVE_Y = Event("a", Y, 2, inf)
READY = {"may_be_ready": 3, "is_ready": 4}


def first_finding(events, queries=(), expiries=(), **times):
    history = IndexHistory()
    for event in events:
        history.events[event.key].append(event)
    history.queries, history.expiries = [*queries], [*expiries]
    history.lifetimes[1] = Lifetime("i", lambda it: [it["v"]], **READY | times)
    return next(history.findings(), "").partition(":")[0]


QUERIES = {
    "right": ([HAS_X], [X], ""),
    "missed": ([HAS_X], [], "a query misses a"),
    "missed beside a write": ([HAS_X, Event("a", Y, 11, 30)], [], ""),
    "missed beside an equal write": ([HAS_X, Event("a", X_AGAIN, 11, 30)], [], "a query misses a"),
    "missed after an unknown write": ([HAS_X, MAY_HAVE_Y], [], ""),
    "missed, and still there": ([HAS_X, MAY_HAVE_Y, Event("a", X, 30, 31)], [], "a query misses a"),
    "missed after a refusal": ([HAS_X, Event("a", Y, 2, is_refused=True)], [], "a query misses a"),
    "expired": ([Event("a", X, 0, 1, expires=True)], [], ""),
    "replaced": ([HAS_X, Event("a", Y, 2, 3)], [X], "a query shows a value that a did not have"),
    "not yet written": ([Event("a", X, 30, 31)], [X], "a query shows a value that a did not have"),
    "another value": ([Event("a", Y, 0, 1)], [Y], "a query shows an item that does not match"),
    "refused, and read": (
        [Event("a", X, 0, is_refused=True), Event("a", X, 2, 3)],
        [X],
        "a has a value whose write was refused",
    ),
}


@pytest.mark.parametrize(("events", "found", "anomaly"), QUERIES.values(), ids=QUERIES)
def test_each_wrong_result_of_a_query_is_named(events, found, anomaly):
    query = Query("i", "x", 10, 20, [("a", it) for it in found])
    assert first_finding(events, [query]) == anomaly


def test_only_a_short_ttl_for_the_present_value_excuses_a_miss():
    query = Query("i", "x", 10, 20, [])
    assert first_finding([HAS_X], [query], [Event("a", None, 2, 3)]) == ""
    assert first_finding([HAS_X], [query], [Event("a", None, -2, -1)]) == "a query misses a"


@pytest.mark.parametrize("times", [{"may_be_ready": 21, "is_ready": 22}, {"is_dropped": 9}])
def test_a_query_needs_a_ready_index(times):
    query, times = Query("i", "x", 10, 20, []), times | {"may_be_dropped": 8}
    assert first_finding([], [query], **times) == "no index was ready for a query"


def test_a_value_is_unique_while_its_index_is_ready():
    both = [HAS_X, Event("b", OTHER_X, 10, 11)]
    assert first_finding(both, is_unique=True) == "a unique value is taken twice"
    assert first_finding(both, is_unique=True, may_be_dropped=9) == ""
    assert first_finding([*both, MAY_HAVE_Y], is_unique=True) == ""
