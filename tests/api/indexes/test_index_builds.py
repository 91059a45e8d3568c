"""Creating and dropping stored indexes."""

import asyncio
from copy import deepcopy

import pytest

from dynamokv import Index, IndexNotReady, UniqueViolation, UsageError
from dynamokv.testing import Ring
from tests.support.indexed import put_as_declared

CITY = Index("city", field="city")
EMAIL = Index("email", field="email", unique=True)
USERS = {f"u{at}": {"city": "Rome", "email": f"{at}@x"} for at in range(24)}


class Died(BaseException):
    """Ends a call without any cleanup."""


def die(_):
    raise Died


@pytest.fixture
def ring():
    with Ring(3, partitions=8) as ring:
        yield ring


def filled(store, name="users", **more):
    users = store.atomic(name)
    users.batch_put(USERS | more).raise_for_errors()
    return users


def in_rome(users):
    return {it.key for it in users.query("city", "Rome")}


def states(users):
    return {it.name: it.state for it in users.indexes()}


def test_an_index_is_built_listed_and_dropped(store, key):
    users, reports, counts = filled(store, key), [], []
    users.ordered("guests").put("eve", {"city": "Rome"}, ttl=1000)
    assert users.create_index(CITY, progress=reports.append) == (25, 25, 0, []) == reports[-1]
    assert (states(users), in_rome(users)) == ({"city": "ready"}, {*USERS, "eve"})
    assert users.check_index("city") == (25, 0, 0, [])
    assert users.create_index(Index("city", field="city")) == (0, 0, 0, [])
    with pytest.raises(UsageError, match="another index"):
        users.create_index(Index("city", field="town"))
    assert (users.drop_index("city", progress=counts.append), counts[-1]) == (True, 25)
    assert (users.drop_index("city"), users.indexes()) == (False, [])
    assert users.create_index(CITY) == (25, 25, 0, [])
    assert not [it for it in store.atomic("dynamokv.builds") if key in it]


def test_a_declared_index_keeps_its_entries_and_loses_stale_ones(store, key):
    by_function = Index("city", lambda user: user["city"])
    filled(store, key)
    users = store.atomic(key)
    put_as_declared(store, key, by_function, USERS)
    store.atomic(key).put("u0", {"city": "Oslo"})
    assert users.create_index(CITY) == (24, 1, 1, [])


def test_odd_items_keep_an_index_unfinished(simulated, key, monkeypatch, small_steps):
    """An index was ready without an item of 101 tags, and its queries missed that."""
    monkeypatch.setattr("dynamokv.api.indexes.index_checks.LEFT_OUT_MAX", 2)
    odd = {name: {"city": {}} for name in "abc"}
    users = filled(simulated[0], key, **odd)
    for _ in range(2):
        with pytest.raises(IndexNotReady, match="3 of the items"):
            users.create_index(CITY)
    report = users.check_index("city")
    assert (report.items, report.left_out_count, len(report.left_out)) == (27, 3, 2)
    assert all(name in odd and repr(name) in why for (_, name), why in report.left_out.items())
    assert "left_out_count=3" in repr(deepcopy(report))
    with pytest.raises(IndexNotReady):
        in_rome(users)
    users.batch_put({name: {"city": "Rome"} for name in odd})
    users.create_index(CITY)
    assert in_rome(users) == {*USERS, *odd}


def test_a_repair_keeps_the_entries_for_which_its_function_fails(store, key):
    filled(store, key).create_index(Index("city", lambda user: user["city"]))
    broken = store.atomic(key, indexes=[Index("city", lambda user: user["town"])])
    report = broken.check_index("city", repair=True)
    assert (report.stale, report.left_out_count) == (0, 24)


def test_any_caller_goes_on_where_one_has_died(ring, small_steps):
    reports = []

    def die_at_third(report):
        reports.append(report)
        if len(reports) == 3:
            raise Died

    with pytest.raises(Died):
        filled(ring[0]).create_index(CITY, progress=die_at_third)
    users, done = ring.client().atomic("users"), reports[1].items
    assert (states(users), done > 0) == ({"city": "building"}, True)
    users.create_index(CITY, progress=reports.append)
    assert min(it.items for it in reports[3:]) == done
    assert (reports[-1].items, in_rome(users)) == (24, {*USERS})


def test_of_many_callers_one_builds(ring, small_steps):
    filled(ring[0])
    seen = []
    index = Index("city", lambda user: seen.append(user) or user["city"])

    async def start_all():
        buckets = [it.asyncio.atomic("users") for it in (*ring, ring.client())]
        await asyncio.gather(*[it.create_index(index) for it in buckets])

    asyncio.run(start_all())
    # Each caller also compares its function with a sample, which has all items here.
    assert (len(seen), states(ring[0].atomic("users"))) == (24 + 4 * 24, {"city": "ready"})


def test_an_absent_owner_delays_the_end(ring):
    users = filled(ring[0])
    ring.crash(2)
    with pytest.raises(IndexNotReady, match="needs all owners"):
        users.create_index(CITY, timeout=5)
    assert states(users) == {"city": "building"}
    ring.restart(2)
    assert users.create_index(CITY).items == 24


def test_a_drop_is_finished_by_the_next_creation(store, key):
    users = filled(store, key)
    users.create_index(CITY)
    with pytest.raises(Died):
        users.drop_index("city", progress=die)
    with pytest.raises(UsageError, match="being dropped"):
        users.check_index("city")
    users.create_index(Index("city", field="email"))
    assert users.check_index("city") == (24, 0, 0, [])


@pytest.mark.parametrize(
    ("call", "named"),
    [
        (lambda kv: kv.atomic("b").create_index("city"), "takes an Index"),
        (lambda kv: kv.atomic("b").create_index(CITY, timeout=-1), "timeout"),
        (lambda kv: kv.atomic("b").create_index(CITY, progress=True), "progress"),
        (lambda kv: kv.atomic("b").create_index(CITY, progress=asyncio.sleep), "progress"),
        (lambda kv: kv.atomic("b", evict=True).create_index(CITY), "evict"),
        (lambda kv: kv.atomic("dynamokv.indexes").create_index(CITY), "reserved"),
        (lambda kv: kv.atomic("b").ordered("p").create_index(CITY), "ordered"),
        (lambda kv: kv.atomic("b").ordered("p").drop_index("city"), "ordered"),
        (lambda kv: kv.atomic("b").drop_index(CITY), "name"),
        (lambda kv: kv.transact(lambda tx: tx[kv.atomic("b")].create_index(CITY)), "transaction"),
        (lambda kv: kv.transact(lambda tx: tx[kv.atomic("b")].indexes()), "transaction"),
    ],
)
def test_mistakes_are_refused(simulated, call, named):
    with pytest.raises(UsageError, match=named):
        call(simulated[0])
    assert simulated[0].atomic("b").indexes() == []


def test_duplicates_leave_a_unique_index_unfinished(store, key):
    users = filled(store, key, twin=USERS["u3"])
    with pytest.raises(UniqueViolation, match="twin") as raised:
        users.create_index(EMAIL)
    [(_, duplicate)] = deepcopy(raised.value).duplicates
    assert ({duplicate, raised.value.key}, states(users)) == ({"u3", "twin"}, {"email": "building"})
